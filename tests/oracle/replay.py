"""Sends a sequence to both brokers, step by step, and collects where they differ."""
import itertools
import time
from collections import Counter
from contextlib import closing
from dataclasses import dataclass, field, replace

from tests.rig.wire.codec import Message, schemas
from tests.rig.wire.connection import SILENT, Connection

from . import known
from .compare import ERRORS, NOW_MS, Difference, differences, visible
from .session import BARRIER_TOPIC, Session, wait
from .steps import Step, values

# A group may hold these until its other members have sent theirs.
PARKING = {"JoinGroup", "SyncGroup"}
BACKGROUND_S = 3


@dataclass
class Outcome:
    """`unexplained` are the differences of the step that ended the replay; `listed` counts the others by their rule."""

    sent: list[Step] = field(default_factory=list)
    listed: Counter[str] = field(default_factory=Counter)
    unexplained: list[Difference] = field(default_factory=list)
    diverged: bool = False


@dataclass(frozen=True)
class Parked:
    """A request that neither broker has answered yet, with its connection to each."""

    step: Step
    connections: list[Connection]


class Pair:
    """A Kafka and a Semel, in this order wherever there are two of something."""

    def __init__(self, kafka: str, semel: str) -> None:
        self.addresses = (kafka, semel)
        self.numbers = itertools.count(1)
        self.versions = common_versions([advertised(address) for address in self.addresses])
        for address in self.addresses:
            prepare(address)

    def replay(self, steps: list[Step], pause_s: float = 0.0, trace: bool = False) -> Outcome:
        number, origin_ms = next(self.numbers), time.time_ns() // 1_000_000 - NOW_MS
        replay = Replay([Session(address, number, origin_ms) for address in self.addresses], pause_s, trace)
        try:
            for step in steps:
                replay.take(step)
                if replay.outcome.diverged:
                    break
        finally:
            replay.close()
        return replay.outcome


def advertised(address: str) -> dict[int, range]:
    with closing(Connection(address)) as connection:
        return {api["ApiKey"]: range(api["MinVersion"], api["MaxVersion"] + 1) for api in connection.call("ApiVersions", 0, {})["ApiKeys"]}


def common_versions(brokers: list[dict[int, range]]) -> dict[str, range]:
    """By the request's name. Produce is advertised from version 0, and served from the first that has a schema."""
    common = {}
    for name, request in schemas().items():
        if name.endswith("Request") and all(request.key in broker for broker in brokers):
            ranges = [request.versions, *(broker[request.key] for broker in brokers)]
            common[name.removesuffix("Request")] = range(max(one.start for one in ranges), min(one.stop for one in ranges))
    return common


def prepare(address: str) -> None:
    """Creates the barrier's topic, and has every coordinator loaded."""
    connection = Connection(address)
    connection.call("CreateTopics", 7, {"Topics": [{"Name": BARRIER_TOPIC, "NumPartitions": 1, "ReplicationFactor": 1}]})
    keys = [{"Key": "group", "KeyType": 0}, {"Key": "transaction", "KeyType": 1}]

    def loaded() -> bool:
        found = [connection.call("FindCoordinator", 3, key) for key in keys]
        return not any(response["ErrorCode"] for response in [
            *found, connection.call("ListGroups", 4, {}), connection.call("ListTransactions", 0, {}),
            connection.call("InitProducerId", 4, {"TransactionalId": None})])

    if not wait(loaded, 60):
        raise TimeoutError(f"the coordinators at {address} do not load")
    connection.close()


class Replay:
    """`pause_s` passes after each step, for work in the background that no condition shows."""

    def __init__(self, sessions: list[Session], pause_s: float, trace: bool) -> None:
        self.sessions, self.pause_s, self.trace = sessions, pause_s, trace
        self.parked: list[Parked] = []
        self.outcome = Outcome()
        self.last: list[Message] = []

    def take(self, step: Step) -> None:
        if step.api in PARKING and any(parked.step.actor == step.actor for parked in self.parked):
            return  # A member waits for the response before it sends another.
        self.outcome.sent.append(step)
        if step.api in PARKING:
            self.park(step)
        elif until := step.until:
            wait(lambda: until(self.call(step)[0]), BACKGROUND_S)
            wait(lambda: not self.unexplained(step, self.last) or not self.unexplained(step, self.call(step)), BACKGROUND_S / 2)
            self.judge(step, self.last)
        elif is_read(step):
            wait(lambda: not self.unexplained(step, self.call(step)), 0.2 + 10 * self.pause_s)
            self.judge(step, self.last)
        else:
            self.judge(step, self.call(step))
        time.sleep(self.pause_s)
        self.collect()

    def call(self, step: Step) -> list[Message]:
        self.last = [visible(session, step, session.call(step)) for session in self.sessions]
        return self.last

    def park(self, step: Step) -> None:
        connections = [Connection(session.address) for session in self.sessions]
        for session, connection in zip(self.sessions, connections, strict=True):
            connection.send(step.api, step.version, session.resolve(step.body), step.actor)
        self.parked.append(Parked(step, connections))
        wait(lambda: any(connection.answered() for connection in connections), 0.03)

    def collect(self) -> None:
        """When one broker has answered a parked request, the other must too."""
        while not self.outcome.diverged and (due := next((p for p in self.parked if any(c.answered() for c in p.connections)), None)):
            self.parked.remove(due)
            responses = []
            for session, connection in zip(self.sessions, due.connections, strict=True):
                response = connection.receive() if wait(connection.answered, 1) else SILENT
                connection.close()
                session.learn(due.step, {}, response)
                responses.append(visible(session, due.step, response))
            self.judge(due.step, responses)

    def unexplained(self, step: Step, responses: list[Message]) -> list[Difference]:
        return [found for found in differences(step, *responses) if not known.rule_for(found, self.outcome.sent)]

    def judge(self, step: Step, responses: list[Message]) -> None:
        answered = replace(step, failed=any(error != "NONE" for error in values(responses[0], *ERRORS)), answer=responses[0])
        self.outcome.sent = [answered if sent is step else sent for sent in self.outcome.sent]
        if row := known.ending(answered, self.outcome.sent):
            self.outcome.listed[row] += 1
            self.outcome.diverged = True
        if self.trace:
            print(f"{step}\n    Kafka {responses[0]}\n    Semel {'the same' if responses[0] == responses[1] else responses[1]}")
        for found in differences(step, *responses):
            if listed := known.rule_for(found, self.outcome.sent):
                title, rule = listed
                self.outcome.listed[title] += 1
                self.outcome.diverged |= rule.diverges
            else:
                self.outcome.unexplained.append(found)
                self.outcome.diverged = True

    def close(self) -> None:
        for connection in (connection for parked in self.parked for connection in parked.connections):
            connection.close()
        for session in self.sessions:
            session.close()


def is_read(step: Step) -> bool:
    """Whether it can be repeated without an effect."""
    if step.api == "Fetch":
        return bool(step.body.get("SessionEpoch", -1) == -1 and not step.body.get("SessionId"))
    return step.api.startswith(("Describe", "List")) or step.api.endswith("Describe") or step.api in ("OffsetFetch", "OffsetForLeaderEpoch")
