"""What of two responses is compared, and where they differ."""
import re
import uuid
from collections import Counter
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Any

from tests.rig.wire import batches
from tests.rig.wire.codec import Malformed, Message, Reader, schema
from tests.rig.wire.errors import NAMES

from .session import HEARTBEATS, TASKS, Session
from .steps import OWN, Step, structures, values

ABSENT = "(absent)"
ERRORS = ("ErrorCode", "PartitionErrorCode")
# Text for people, what belongs to the installation, and a hint that means something only after a change of leaders.
UNCOMPARED = {"ThrottleTimeMs", "ErrorMessage", "BatchIndexErrorMessage", "AcknowledgeErrorMessage", "StatusDetail", "Documentation",
              "Port", "ClusterId", "LogDir", "TotalBytes", "UsableBytes", "FinalizedFeaturesEpoch", "CurrentLeader"}
EPOCHS = ("MemberEpoch", "GroupEpoch", "AssignmentEpoch")
TIMES = {"Timestamp", "MaxTimestamp", "LastTimestamp", "LogAppendTimeMs", "TransactionStartTimeMs"}
EMBEDDED = {"Metadata": "ConsumerProtocolSubscription", "MemberMetadata": "ConsumerProtocolSubscription",
            "Assignment": "ConsumerProtocolAssignment", "MemberAssignment": "ConsumerProtocolAssignment"}
# The fields that tell the elements of an array apart. Their order has no meaning in Kafka's protocol.
KEYS = ("Name", "Topic", "TopicName", "TopicId", "Index", "Partition", "PartitionIndex", "PartitionId", "GroupId", "MemberId", "Key",
        "TransactionalId", "ResourceName", "User", "ApiKey", "BaseOffset", "Offset", "FirstOffset",
        "SubtopologyId", "StatusCode", "ProducerId")
PARTITION_LISTS = ("Partitions", "PartitionResponses", "PartitionResult", "ResultsByPartition")
OF_OTHER_REPLAY = re.compile(r"q\d{6}-")
RANDOM_SUFFIX = re.compile(r"-[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$")
# Records are drawn at least a minute away from the time of the replay, which is this long after the origin.
NOW_MS = 3_600_000


@dataclass(frozen=True)
class Difference:
    """One field in the responses to `step`. `at` has the keys of the array elements on the way to it."""

    step: Step
    path: str
    at: tuple[str, ...]
    kafka: Any
    semel: Any
    responses: tuple[Message, ...] = ()

    def kind(self) -> str:
        """Differences of one kind count as one. Errors are told apart by their codes, other fields by their place."""
        if self.path.endswith("ErrorCode"):
            return f"{self.step.api} {self.path}: Kafka {self.kafka}, Semel {self.semel}"
        lacking = "Kafka" if self.kafka == ABSENT else "Semel" if self.semel == ABSENT else ""
        return f"{self.step.api} {self.path}{f': {lacking} lacks it' if lacking else ''}"

    def __str__(self) -> str:
        return f"{self.path} {list(self.at)}: Kafka {self.kafka!r}, Semel {self.semel!r}"


def visible(session: Session, step: Step, response: Message) -> Message:
    """The response with labels in place of all that a broker is free to choose."""
    if step.api in HEARTBEATS and not response["ErrorCode"]:
        # A broker may repeat an assignment or leave it out: what counts is the one that the member has afterwards.
        held = TASKS if step.api == "StreamsGroupHeartbeat" else ("assignment",)
        response = {**response, "Assignment": None, **{name: session.look_up(name, step.actor) for name in held}}
    if step.api in HEARTBEATS and step.body.get("MemberEpoch", 0) in (-1, -2):
        # A member that has left reads no more than this.
        response = {name: response.get(name) for name in ("ErrorCode", "MemberEpoch")}
    shown: Message = normal(session, "", response)
    for part in structures(shown):
        if part.get("AbortedTransactions"):
            part["AbortedTransactions"] = aborted_among_records(part)
        elif "AbortedTransactions" in part and not part["Records"]:  # Null and an empty list say the same of no records.
            part["AbortedTransactions"] = []
        if part.get("IsInternal"):  # These outlast the sequences, and a broker that has stalled elects their leaders again.
            part["Partitions"] = [{**partition, "LeaderEpoch": None} for partition in part["Partitions"]]
    if step.until or step.api.startswith(("ShareGroup", "StreamsGroup")):
        # Kafka raises these as its work in the background ends, so their values depend on when it was asked.
        for structure in structures(shown):
            structure.update({name: min(structure[name], 1) for name in EPOCHS if structure.get(name)})
    return shown


def aborted_among_records(partition: Message) -> list[Message]:
    """A broker may also name transactions that begin after the records that it returns."""
    end = max((batch["BaseOffset"] + batch["LastOffsetDelta"] for batch in partition["Records"] or []), default=-1)
    return [aborted for aborted in partition["AbortedTransactions"] if aborted["FirstOffset"] <= end]


def normal(session: Session, name: str, value: Any) -> Any:
    match value:
        case dict():
            return {field: normal(session, field, inner) for field, inner in value.items() if field not in UNCOMPARED}
        case list() if name == "AcquiredRecords":  # Where a run of offsets is split is free.
            return [{"Offset": offset, "DeliveryCount": run["DeliveryCount"]}
                    for run in value for offset in range(run["FirstOffset"], run["LastOffset"] + 1)]
        case list() if name == "Markers":  # One without partitions may be left out.
            return [normal(session, "", marker) for marker in value if any(values(marker, "Partitions"))]
        case list():
            return [normal(session, name, element) for element in value]
        case bytes() if name == "Records":
            return normal(session, name, batches.decode(value))
        case bytes() if name in EMBEDDED:
            with suppress(Malformed):
                reader = Reader(value)
                version = reader.number("h")
                return normal(session, name, {"Version": version, **schema(EMBEDDED[name]).decode(reader, version)})
        case uuid.UUID():
            return session.labels.get(value, "some id" if value.int else "no id")
        case "" if name == "ProtocolName":  # Both stand for none.
            return None
        case str():
            return session.labels.get(value) or RANDOM_SUFFIX.sub("-*", value.replace(session.prefix, OWN))
        case int() if name.endswith("ErrorCode"):
            return NAMES.get(value, value)
        case int() if name == "ProducerId":
            return session.labels.get(value, value)
        case int() if name == "SessionId":
            return value != 0
        case int() if name in TIMES and value > 0:
            return "now" if 0 <= value - session.origin_ms - NOW_MS < 60_000 else f"origin {value - session.origin_ms:+}"
    return value


def differences(step: Step, kafka: Message, semel: Message) -> list[Difference]:
    return [replace(found, responses=(kafka, semel)) for found in within(step, kafka, semel, "", ())]


def within(step: Step, kafka: Any, semel: Any, path: str, at: tuple[str, ...]) -> Iterator[Difference]:
    if isinstance(kafka, dict) and isinstance(semel, dict):
        errors = [next((side[name] for name in ERRORS if name in side), "NONE") for side in (kafka, semel)]
        if errors[0] != errors[1]:
            yield Difference(step, f"{path}.ErrorCode".lstrip("."), at, errors[0], errors[1])
        elif errors[0] == "NONE":  # Beside an error the other fields mean nothing.
            for name in {**kafka, **semel}:
                yield from within(step, kafka.get(name, ABSENT), semel.get(name, ABSENT), f"{path}.{name}".lstrip("."), at)
    elif isinstance(kafka, list) and isinstance(semel, list) and any(isinstance(element, dict) for element in kafka + semel):
        kafka, semel = keyed(kafka), keyed(semel)
        for key in {**kafka, **semel}:
            yield from within(step, kafka.get(key, ABSENT), semel.get(key, ABSENT), path, (*at, key))
    elif ordered(kafka) != ordered(semel):
        yield Difference(step, path, at, kafka, semel)


def keyed(elements: list[Message]) -> dict[str, Message]:
    """Without what other replays have left in the broker. An answer that is given twice counts once."""
    found, seen = dict[str, Message](), Counter[str]()
    for element in sorted(regrouped(elements), key=lambda element: repr(ordered(element))):
        key = key_of(element)
        is_repeated = (key or "Entity" in element) and element in found.values()
        if not OF_OTHER_REPLAY.search(key + str(element.get("Entity"))) and not is_repeated:
            seen[key] += 1
            found[key if seen[key] == 1 else f"{key} #{seen[key]}"] = element
    return found


def key_of(element: Message) -> str:
    if "Source" in element:  # A setting's synonyms may have one name.
        return f"{element['Name']} from {element['Source']}"
    return next((str(element[name]) for name in KEYS if element.get(name) is not None), "")


def regrouped(elements: list[Message]) -> Iterator[Message]:
    """Each topic once, with all its partitions, and none without partitions: a broker may group them as it likes."""
    topics: dict[str, Message] = {}
    for element in elements:
        name = next((name for name in PARTITION_LISTS if isinstance(element.get(name), list)), None)
        if name is None or "ErrorCode" in element:
            yield element
        elif element[name]:
            topics.setdefault(key_of(element), {**element, name: []})[name] += element[name]
    yield from topics.values()


def ordered(value: Any) -> Any:
    if isinstance(value, list):
        return sorted(map(ordered, value), key=repr)
    return {name: ordered(inner) for name, inner in value.items()} if isinstance(value, dict) else value
