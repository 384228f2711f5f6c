"""One replay on one broker: what that broker has chosen so far, and waiting for what it does in the background."""
import itertools
import struct
import uuid
from functools import partial
from typing import Any

from tests.rig.wait import wait_for
from tests.rig.wire import batches
from tests.rig.wire.codec import NO_ID, Message, schema
from tests.rig.wire.connection import Connection
from tests.rig.wire.errors import code

from .steps import OWN, Embedded, Ref, Step, structures, values

# Errors after which a client repeats the request, which has had no effect.
RETRIED = {code(name) for name in ("COORDINATOR_LOAD_IN_PROGRESS", "COORDINATOR_NOT_AVAILABLE", "NOT_COORDINATOR",
                                   "CONCURRENT_TRANSACTIONS")}
CHANGE_METADATA = {"CreateTopics", "DeleteTopics", "CreatePartitions", "AlterConfigs", "IncrementalAlterConfigs", "CreateAcls",
                   "DeleteAcls",
                   "AlterClientQuotas", "AlterUserScramCredentials", "AlterPartitionReassignments", "ElectLeaders"}
HEARTBEATS = {"ConsumerGroupHeartbeat", "ShareGroupHeartbeat", "StreamsGroupHeartbeat"}
TASKS = ("ActiveTasks", "StandbyTasks", "WarmupTasks")
BARRIER_TOPIC = "barrier"
BARRIER_VALUES = itertools.count(1_000_000)
wait = partial(wait_for, pause_s=0.001, pause_max_s=0.05)


class Session:
    """`number` makes the names of this replay its own; `origin_ms` is where the times of its records count from."""

    def __init__(self, address: str, number: int, origin_ms: int) -> None:
        self.address, self.number, self.origin_ms = address, number, origin_ms
        self.prefix = f"q{number:06}-"
        self.connection = Connection(address)
        self.latest: dict[tuple[str, str], Any] = {}
        self.sequences: dict[tuple[int, int, str, int], int] = {}
        # The ids that this broker chose, and what they are called when responses are compared.
        self.labels: dict[object, str] = {}

    def call(self, step: Step) -> Message:
        """Sends the step, and returns when its effects are visible."""
        request = self.resolve(step.body)
        response: Message = {}

        def accepted() -> bool:
            nonlocal response
            response = self.connection.call(step.api, step.version, request, step.actor or "oracle")
            return not RETRIED.intersection(values(response, "ErrorCode", "PartitionErrorCode"))

        wait(accepted, 0.5)
        self.learn(step, request, response)
        if step.api in CHANGE_METADATA or step.api == "StreamsGroupHeartbeat" or creates_topics(step):
            self.await_metadata()
        elif step.api in ("EndTxn", "InitProducerId") and request.get("TransactionalId"):
            self.await_markers(request["TransactionalId"])
        return response

    def resolve(self, value: Any, topic: str = "", partition: int = 0) -> Any:
        match value:
            case dict():
                topic, partition = topic_of(value) or topic, value.get("Index", partition)
                return {name: self.resolve(field, topic, partition) for name, field in value.items()}
            case list():
                return [self.resolve(element, topic, partition) for element in value]
            case str():
                return value.replace(OWN, self.prefix)
            case Ref():
                found = self.look_up(value.what, value.of)
                return found + value.delta if value.delta else found
            case Embedded():
                return struct.pack(">h", value.version) + schema(value.schema).encode(self.resolve(value.body), value.version)
            case batches.Batch():
                return batches.encode(value, self.origin_ms, *self.producer_of(value, topic, partition))
        return value

    def look_up(self, what: str, of: str) -> Any:
        """What the broker last said; before that, something that it does not know."""
        unknown = {"id": uuid.uuid5(NO_ID, self.prefix + of), "producer id": 10**12 + self.number * 1000 + sum(of.encode()),
                   "member id": "", "time": self.origin_ms, "assignment": [], **{tasks: [] for tasks in TASKS}}
        return self.latest.get((what, of), unknown.get(what, 0))

    def producer_of(self, batch: batches.Batch, topic: str, partition: int) -> tuple[int, int, int]:
        if not batch.producer:
            return -1, -1, -1
        producer_id, epoch = self.look_up("producer id", batch.producer), max(0, self.look_up("epoch", batch.producer) + batch.epoch)
        return producer_id, epoch, max(0, self.sequences.get((producer_id, epoch, topic, partition), 0) + batch.sequence)

    def learn(self, step: Step, request: Message, response: Message) -> None:
        actor, error = step.actor, response.get("ErrorCode", 0)
        if step.api == "JoinGroup" and error in (0, code("MEMBER_ID_REQUIRED")):
            self.latest["member id", actor] = response["MemberId"]
            # In a KIP-848 group Kafka's ids don't begin with the client's.
            self.labels.setdefault(response["MemberId"], f"{step.body.get('GroupInstanceId') or actor}-*")
        if error:
            return
        if step.api in ("InitProducerId", "EndTxn") and response.get("ProducerId", -1) >= 0:
            self.labels.setdefault(response["ProducerId"], f"producer {sum(isinstance(known, int) for known in self.labels)}")
            self.latest["producer id", actor], self.latest["epoch", actor] = response["ProducerId"], response["ProducerEpoch"]
        elif step.api == "Produce":
            self.learn_sequences(step, response)
        elif step.api == "JoinGroup":
            self.latest["epoch", actor] = response["GenerationId"]
        elif step.api in HEARTBEATS:
            self.learn_membership(actor, request, response)
        elif step.api == "Fetch" and "SessionId" in response:
            self.latest["session", ""] = response["SessionId"]
            self.latest["session epoch", ""] = request["SessionEpoch"] + 1 if response["SessionId"] else 0
        elif step.api in ("ShareFetch", "ShareAcknowledge"):
            self.latest["session epoch", actor] = request["ShareSessionEpoch"] + 1

    def learn_sequences(self, step: Step, response: Message) -> None:
        failed = any(values(response, "ErrorCode"))
        for topic in [] if failed else step.body["TopicData"]:
            for partition in topic["PartitionData"]:
                if (batch := partition["Records"]) and batch.producer and batch.sequence >= 0:
                    producer_id, epoch, sequence = self.producer_of(batch, topic_of(topic), partition["Index"])
                    self.sequences[producer_id, epoch, topic_of(topic), partition["Index"]] = sequence + len(batch.records)

    def learn_membership(self, actor: str, request: Message, response: Message) -> None:
        if not request["MemberId"]:
            self.labels[response["MemberId"]] = f"id of {actor}"
        self.latest["member id", actor] = response["MemberId"] or request["MemberId"]
        if response["MemberEpoch"] != self.look_up("epoch", actor):
            self.latest["previous epoch", actor] = self.look_up("epoch", actor)
        self.latest["epoch", actor] = max(response["MemberEpoch"], 0)
        if request.get("MemberEpoch", 0) <= 0:
            self.latest.update({(held, actor): [] for held in ("assignment", *TASKS)})
        if response.get("Assignment") is not None:
            self.latest["assignment", actor] = response["Assignment"]["TopicPartitions"]
        self.latest.update({(tasks, actor): response[tasks] for tasks in TASKS if response.get(tasks) is not None})

    def await_metadata(self) -> None:
        """Kafka answers a change before its broker has it, and shows it before it has acted on it. But it acts on changes in order."""
        for _ in range(2):
            self.pass_barrier()
        for topic in self.own_topics():
            name = topic["Name"].replace(self.prefix, OWN)
            self.latest["id", name] = topic["TopicId"]
            self.labels.setdefault(topic["TopicId"], f"id of {name}")

    def pass_barrier(self) -> None:
        value, topic = str(next(BARRIER_VALUES)), {"ResourceType": 2, "ResourceName": BARRIER_TOPIC}
        self.connection.call("AlterConfigs", 2, {"Resources": [{**topic, "Configs": [{"Name": "retention.ms", "Value": value}]}]})
        describe = {"Resources": [{**topic, "ConfigurationKeys": ["retention.ms"]}]}
        if not wait(lambda: value in values(self.connection.call("DescribeConfigs", 4, describe), "Value"), 30):
            raise TimeoutError(f"the broker at {self.address} does not show a changed setting")

    def await_markers(self, transactional_id: str) -> None:
        def written() -> bool:
            response = self.connection.call("DescribeTransactions", 0, {"TransactionalIds": [transactional_id]})
            return not any(state.startswith("Prepare") for state in values(response, "TransactionState"))

        wait(written, 5)

    def own_topics(self) -> list[Message]:
        return [topic for topic in self.connection.call("Metadata", 12, {"Topics": None})["Topics"] if self.prefix in topic["Name"]]

    def close(self) -> None:
        """Deletes the topics. Groups and transactional ids stay until the broker is replaced."""
        if names := [topic["Name"] for topic in self.own_topics()]:
            self.connection.call("DeleteTopics", 5, {"TopicNames": names, "TimeoutMs": 30_000})
        self.connection.close()


def topic_of(structure: Message) -> str:
    reference = structure.get("TopicId")
    return reference.of if isinstance(reference, Ref) else str(structure.get("Name", ""))


def creates_topics(step: Step) -> bool:
    return step.api == "Metadata" and step.body.get("AllowAutoTopicCreation", True) and len(list(structures(step.body))) > 1
