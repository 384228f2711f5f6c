"""The differences that docs/kafka.md lists. Each rule names the requests, the field or the two errors, and what must be in the request."""
import re
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from .batches import Batch
from .compare import ABSENT, Difference
from .draw import TOPICS
from .session import topic_of
from .steps import OWN, Step, values

MANUAL = Path(__file__).resolve().parents[2] / "docs/kafka.md"
HEADING = "## Differences in single requests"

# Of a difference and the steps so far, of which it is usually in the last.
Condition = Callable[[Difference, list[Step]], bool]


@dataclass(frozen=True)
class Rule:
    """`apis` and `pattern` are regular expressions; the second is for a field's path, or for "KAFKA'S ERROR/SEMEL'S ERROR".

    If it `diverges`, the brokers' states differ from there on, and the sequence ends.
    """

    apis: str
    pattern: str
    when: Condition = lambda found, sent: True
    diverges: bool = False

    def matches(self, found: Difference, sent: list[Step]) -> bool:
        what = f"{found.kafka}/{found.semel}" if found.path.endswith("ErrorCode") else found.path
        return bool(re.fullmatch(self.apis, found.step.api) and re.fullmatch(self.pattern, what)) and self.when(found, sent)


def has(name: str, *any_of: Any, before: int = 99) -> Condition:
    """The request has a field with one of these values, and a version below `before`."""
    return lambda found, _: found.step.version < before and any(value in any_of for value in values(found.step.body, name))


def has_batch(holds: Callable[[Batch], bool], before: int = 99) -> Condition:
    return lambda found, _: found.step.version < before and any(map(holds, values(found.step.body, "Records")))


def flawed(*flaws: str) -> Condition:
    return has_batch(lambda batch: batch.flaw in flaws)


def at(pattern: str) -> Condition:
    """The difference is in the array element with such a key."""
    return lambda found, _: any(re.fullmatch(pattern, key) for key in found.at)


def after(api: str, holds: Callable[[Step], bool]) -> Condition:
    return lambda _, sent: any(step.api == api and holds(step) for step in sent)


def sides(kafka: Any, semel: Any) -> Condition:
    return lambda found, _: (found.kafka, found.semel) == (kafka, semel)


def both(one: Condition, other: Condition) -> Condition:
    return lambda found, sent: one(found, sent) and other(found, sent)


def repeats(found: Difference, _: list[Step]) -> bool:
    """The request has an element twice in one array."""
    arrays = values(found.step.body, "Topics", "TopicData", "PartitionData", "Partitions", "TopicNames", "Configs", "Resources", "Users",
                    "Groups", "Transactions", "Entries", "Markers", "Members", "Protocols", "SourceTopics", "Subtopologies")
    return any(isinstance(array, list) and len(array) > 1 and array[0] == array[-1] for array in arrays)


def distinct(found: Difference, *names: str) -> bool:
    named = values(found.step.body, *names)
    return len(named) == len(set(named))


def was_only_offsets(_: Difference, sent: list[Step]) -> bool:
    """A refused join may have made the group, or a commit that had no valid offset, was aborted, or whose offsets were deleted."""
    commits = any(step.api in ("OffsetCommit", "TxnOffsetCommit") for step in sent[:-1])
    return commits or any(step.api == "JoinGroup" and step.failed for step in sent)


def is_invalid(batch: Batch) -> bool:
    return bool(batch.flaw) or any(record.key is None or abs(record.time or 0) > 3_600_000 for record in batch.records)


def lacks_member_id(found: Difference, sent: list[Step]) -> bool:
    has_joined = any(step.api == found.step.api and step.actor == found.step.actor and not step.failed for step in sent[:-1])
    return found.step.version == 0 and (found.step.body["MemberId"] == "" or not has_joined)


def ended_without_write(found: Difference, sent: list[Step]) -> bool:
    """Kafka is ahead, and a transaction of the older protocol has had a partition to which it added no record."""
    added: set[tuple[str, str, int]] = set()
    for step in (step for step in sent if not step.failed):
        if step.api == "AddPartitionsToTxn":
            topics = (topic for topics in values(step.body, "Topics", "V3AndBelowTopics") for topic in topics)
            added |= {(step.actor, topic["Name"], partition) for topic in topics for partition in topic["Partitions"]}
        elif step.api == "Produce" and all(batch.transactional and batch.sequence == 0 for batch in values(step.body, "Records")):
            added -= {(step.actor, topic_of(topic), data["Index"]) for topic in step.body["TopicData"] for data in topic["PartitionData"]}
        elif step.api == "EndTxn" and step.version < 5 and any(actor == step.actor for actor, _, _ in added):
            return found.semel == ABSENT or (isinstance(found.kafka, int) and found.kafka > found.semel)
    return False


def joins_unusually(step: Step) -> bool:
    takes_over = step.body.get("InstanceId") == "static-c1"
    return bool(step.body.get("ServerAssignor") or step.body.get("SubscribedTopicNames") == [] or takes_over)


def is_too_new(found: Difference, _: list[Step]) -> bool:
    first_versions = {-3: 7, -4: 8, -5: 9, -6: 11}
    return any(found.step.version < first_versions.get(time, 0) for time in values(found.step.body, "Timestamp"))


def is_same_value(found: Difference, _: list[Step]) -> bool:
    def read(text: str) -> object:
        try:
            return float(text)
        except ValueError:
            return [part.strip().lower() for part in text.split(",") if part.strip()]

    return isinstance(found.kafka, str) and isinstance(found.semel, str) and read(found.kafka) == read(found.semel)


SETS = "CreateTopics|AlterConfigs|IncrementalAlterConfigs"
SHOWS = "CreateTopics|DescribeConfigs"
SETTING = r"\w+\.Configs"
COMMITS = "OffsetCommit|TxnOffsetCommit"
ACL_CODES = ("ResourceType", "ResourceTypeFilter", "ResourcePatternType", "PatternTypeFilter", "Operation", "PermissionType")
ANY = r"[\w ]+"
UNSUPPORTED_SETTINGS = r"(internal|remote|local|errors)\..*"

# By the first cell of their row in the manual.
RULES: dict[str, list[Rule]] = {
    # By design
    "ApiVersions": [
        Rule("ApiVersions", "ApiKeys", both(lambda found, _: found.semel == ABSENT, at("38|39|40|41|83|84|85|86|87|93|94"))),
        Rule("ApiVersions", "ApiKeys", both(lambda found, _: found.kafka == ABSENT, at("71|72"))),
        Rule("ApiVersions", r"(Supported|Finalized)Features(\.\w+)?", at(r"(metadata|kraft|share)\.version")),
    ],
    "DescribeQuorum": [
        Rule("DescribeQuorum", r"Topics\.Partitions\.(LeaderId|LeaderEpoch|HighWatermark|CurrentVoters\.\w+|Observers)|Nodes\..*"),
    ],
    "lists of topics": [Rule("Metadata|DescribeTopicPartitions|ListConfigResources", "Topics|ConfigResources", at("__share_group_state"))],
    "heartbeat intervals": [
        Rule(".*GroupHeartbeat", "HeartbeatIntervalMs", lambda found, _: bool(100 <= found.semel < found.kafka)),
    ],
    "lists of settings": [
        Rule(SHOWS, SETTING, both(lambda found, _: found.kafka == ABSENT, at(r"semel\..*|internal\.segment\.bytes"))),
        Rule(SHOWS, SETTING + r"\.(ReadOnly|Synonyms)", at(UNSUPPORTED_SETTINGS)),
        Rule(SHOWS, SETTING + r"\.(ConfigSource|Synonyms(\.Source|\.Value)?)", at(r"min\.insync\.replicas")),
        Rule("DescribeConfigs", SETTING + r"\.Synonyms", lambda found, _: found.kafka == ABSENT and found.semel["Source"] == 5),
    ],
    "values of settings": [
        Rule(SETS, "INVALID_CONFIG/NONE", has("Value", "2_000_000", "7d", "1GB", "ZSTD", "Compact", "logappendtime", "delete,", "0:0,"),
             diverges=True),
        Rule(SETS, "NONE/INVALID_CONFIG", has("Value", "NaN"), diverges=True),
        Rule(SHOWS, SETTING + r"(\.Synonyms)?\.Value", is_same_value),
    ],
    "settings of tiered storage": [
        Rule(SETS, "NONE/INVALID_CONFIG", has("Name", "local.retention.ms", "remote.storage.enable"), diverges=True),
    ],
    "regular expressions": [
        Rule("ConsumerGroupHeartbeat", "INVALID_REGULAR_EXPRESSION/NONE", lambda found, _: bool(re.search(
            r"\\u0061|\(\?x\)|\\p\{Lower\}|\{1001\}|[*+?}][*+]|[*+?}]\{\d", found.step.body.get("SubscribedTopicRegex") or "")),
             diverges=True),
    ],
    "features in too old a version": [
        Rule("ListOffsets", f"UNSUPPORTED_VERSION/{ANY}", is_too_new),
        Rule("Produce", f"UNSUPPORTED_COMPRESSION_TYPE/{ANY}", has_batch(lambda batch: batch.codec == "zstd", before=7), diverges=True),
        Rule("Produce", "connection closed/NONE", both(has("Acks", 0), has_batch(lambda batch: batch.codec == "zstd", before=7)),
             diverges=True),
        Rule("Fetch", f"UNSUPPORTED_COMPRESSION_TYPE/{ANY}", lambda found, _: found.step.version < 10, diverges=True),
        Rule("Metadata", rf"Brokers|ControllerId|Topics|ClusterAuthorizedOperations|INVALID_REQUEST/{ANY}", has("Name", None, before=12)),
        Rule("OffsetCommit", f"UNSUPPORTED_VERSION/{ANY}", lambda found, _: found.step.version < 9 and found.step.actor == "w1",
             diverges=True),
    ],
    "requests that make Kafka throw": [
        Rule("(Create|Describe|Delete)Acls", "connection closed/(NONE|INVALID_REQUEST)", lambda found, _: any(
            number in (-1, 0, 100) for number in values(found.step.body, *ACL_CODES)), diverges=True),
        Rule("CreateAcls", "UNKNOWN_SERVER_ERROR/(NONE|INVALID_REQUEST)", lambda found, _: any(
            one["ResourceType"] == 1 or one["ResourcePatternType"] in (1, 2) or 1 in (one["Operation"], one["PermissionType"])
            for one in found.step.body["Creations"]), diverges=True),
        Rule("DescribeTopicPartitions", f"UNKNOWN_SERVER_ERROR/{ANY}|Topics|NextCursor", has("Name", "")),
        Rule("IncrementalAlterConfigs", "UNKNOWN_SERVER_ERROR/INVALID_REQUEST", has("ConfigOperation", -1, 100)),
        Rule("Fetch", f"UNKNOWN_SERVER_ERROR/{ANY}", has("PartitionMaxBytes", -1), diverges=True),
        Rule("Fetch|ListOffsets", f"(UNKNOWN_SERVER_ERROR|connection closed)/{ANY}", has("IsolationLevel", -1, 100), diverges=True),
        Rule("JoinGroup", f"UNKNOWN_SERVER_ERROR/{ANY}", lambda found, _: found.step.body.get("GroupInstanceId") is not None,
             diverges=True),
        Rule("Produce", "UNKNOWN_SERVER_ERROR/(UNSUPPORTED_COMPRESSION_TYPE|CORRUPT_MESSAGE)", flawed("unknown codec", "not compressed")),
        Rule("ShareFetch", f"UNKNOWN_SERVER_ERROR/{ANY}", has("ShareAcquireMode", -1, 100), diverges=True),
        Rule("AlterShareGroupOffsets", "UNKNOWN_SERVER_ERROR/NONE", has("PartitionIndex", -1)),
    ],
    "requests with two errors": [
        Rule("CreateTopics", "TOPIC_ALREADY_EXISTS/INVALID_(PARTITIONS|REPLICATION_FACTOR|REQUEST|CONFIG)"),
        Rule("JoinGroup", "INCONSISTENT_GROUP_PROTOCOL/UNKNOWN_MEMBER_ID", after("ConsumerGroupHeartbeat", bool)),
        Rule("Produce", "INVALID_PRODUCER_(ID_MAPPING|EPOCH)/INVALID_REQUIRED_ACKS"),
        Rule("Produce", "(INVALID_PRODUCER_EPOCH|OUT_OF_ORDER_SEQUENCE_NUMBER)/INVALID_(RECORD|TIMESTAMP)", has_batch(is_invalid)),
        Rule("ConsumerGroupHeartbeat", "(UNKNOWN_MEMBER_ID|GROUP_ID_NOT_FOUND|FENCED_INSTANCE_ID)/INVALID_REQUEST", lacks_member_id),
    ],
    "malformed batches": [
        Rule("Produce", f"{ANY}/INVALID_RECORD", flawed("offset gap", "trailing bytes", "record length", "delete horizon"), diverges=True),
        Rule("Produce", f"{ANY}/INVALID_TIMESTAMP", flawed("max timestamp", "log append time"), diverges=True),
        Rule("Produce", "CORRUPT_MESSAGE/INVALID_RECORD", flawed("magic 3", "magic 1")),
        Rule("Produce", "INVALID_RECORD/CORRUPT_MESSAGE", flawed("cut short")),
    ],
    "header keys that are no UTF-8": [
        Rule("Fetch", r".*\.KeyValueHeaders", lambda found, _: bool(found.kafka == found.semel.replace(b"\x02\xff", b"\x06\xef\xbf\xbd"))),
    ],
    "a partition or an entity twice in one request": [
        Rule("ListOffsets", f"INVALID_REQUEST/{ANY}", repeats),
        Rule("Produce", r"Responses\.PartitionResponses(\.BaseOffset)?", repeats, diverges=True),
        Rule("AlterUserScramCredentials", f"DUPLICATE_RESOURCE/{ANY}", lambda found, _: not distinct(found, "Name"), diverges=True),
        Rule("DescribeClientQuotas", "INVALID_REQUEST/NONE", lambda found, _: not distinct(found, "EntityType")),
        Rule("StreamsGroupHeartbeat", "NONE/STREAMS_INVALID_TOPOLOGY", repeats, diverges=True),
        Rule("AlterClientQuotas", "NONE/INVALID_REQUEST", lambda found, _: not distinct(found, "EntityType"), diverges=True),
    ],
    "a fetch session without partitions": [
        Rule("Fetch", "SessionId", both(sides(True, False), lambda found, _: not values(found.step.body, "Partition")),
             diverges=True),
    ],
    "`LastFetchedEpoch` in a consumer's Fetch": [
        Rule("Fetch",
             r"NONE/OFFSET_OUT_OF_RANGE|OFFSET_OUT_OF_RANGE/NONE|Responses\.Partitions\.(DivergingEpoch\.\w+|Records|AbortedTransactions)",
             has("LastFetchedEpoch", 0, 1, 100), diverges=True),
    ],
    "a commit after an abort, under the epoch before it": [
        Rule("EndTxn", "INVALID_TXN_STATE/PRODUCER_FENCED", lambda found, _: found.step.version >= 5 and found.step.body["Committed"]),
    ],
    "a static member repeats its join": [
        Rule("ConsumerGroupHeartbeat", "UNRELEASED_INSTANCE_ID/NONE", lambda found, sent: any(
            step.api == found.step.api and step.body.get("MemberId") == found.step.body["MemberId"] for step in sent[:-1]), diverges=True),
    ],
    "epochs of KIP-848 groups": [
        Rule("ConsumerGroupHeartbeat|ConsumerGroupDescribe|JoinGroup",
             r"(Groups\.)?(Members\.)?(Member|Group|Assignment)Epoch|GenerationId",
             both(lambda found, _: bool(found.semel > found.kafka), after("ConsumerGroupHeartbeat", joins_unusually)), diverges=True),
        Rule("ConsumerGroupHeartbeat", r"assignment(\.Partitions)?", has("InstanceId", "static-c1"), diverges=True),
        Rule("ConsumerGroupDescribe", r"Groups\.AssignmentEpoch", lambda found, _: values(found.responses[1], "GroupState") == ["Empty"]),
    ],
    "a static member with an id that is newer than the group knows": [
        Rule("JoinGroup|SyncGroup|Heartbeat", "FENCED_INSTANCE_ID/UNKNOWN_MEMBER_ID", has("GroupInstanceId", "static-c1", "static-m1")),
    ],
    "a waiting SyncGroup whose member leaves": [Rule("SyncGroup", "no response/UNKNOWN_MEMBER_ID",
                                                     lambda _, sent: sent[-1].api == "LeaveGroup")],
    "OffsetDelete during a rebalance": [
        Rule("OffsetDelete", "NONE/GROUP_SUBSCRIBED_TO_TOPIC", after("JoinGroup", lambda step: any(
            data == b"" or data.body["Topics"] != list(TOPICS) for data in values(step.body, "Metadata"))), diverges=True),
    ],
    "a transaction that begins with a repeated batch": [
        Rule("Produce", "OUT_OF_ORDER_SEQUENCE_NUMBER/NONE", both(lambda found, _: bool(found.step.body["TransactionalId"]), after(
            "Produce", lambda step: any(batch.sequence < 0 for batch in values(step.body, "Records")))), diverges=True),
    ],
    "a transaction that adds a partition and writes nothing to it": [
        Rule("Produce|Fetch|ListOffsets", r".*\.(BaseOffset|HighWatermark|LastStableOffset|Records|Offset)", ended_without_write,
             diverges=True),
    ],
    "ListTransactions by duration": [
        Rule("ListTransactions", "TransactionStates",
             lambda found, _: found.semel == ABSENT and found.step.body.get("DurationFilter", -1) >= 0
             and found.kafka["TransactionState"] != "Ongoing"),
    ],
    "a group without members and offsets": [
        Rule("OffsetDelete|DeleteGroups|DescribeGroups", "NONE/GROUP_ID_NOT_FOUND", was_only_offsets),
        Rule("DescribeGroups", r"Groups\.GroupState", both(sides("Empty", "Dead"), was_only_offsets)),
        Rule("ListGroups", "Groups", lambda found, _: found.semel == ABSENT and not found.kafka["ProtocolType"]),
        Rule(COMMITS, "UNKNOWN_MEMBER_ID/(ILLEGAL_GENERATION|GROUP_ID_NOT_FOUND)", was_only_offsets),
    ],
    "DescribeGroups during a rebalance": [
        Rule("DescribeGroups", r"Groups\.Members\.MemberAssignment",
             lambda found, _: found.semel == b"" and found.responses[1]["Groups"][0][
            "GroupState"].endswith("Rebalance")),
    ],
    # Faults
    "fields beside the answer": [
        Rule("CreateTopics", r"Topics\.TopicId", both(sides("some id", "no id"), has("validateOnly", True))),
        Rule("Produce", r".*\.LogAppendTimeMs", both(lambda found, _: bool(found.semel == -1 and found.kafka != "now"), after(
            "Produce", lambda step: any(batch.sequence < 0 for batch in values(step.body, "Records"))))),
        Rule("ShareAcknowledge", "Responses", has("AcknowledgementBatches", [])),
        Rule("DescribeGroups", r"Groups\.AuthorizedOperations", lambda found, _: found.step.version < 6 and found.semel == -2**31),
    ],
    "ListGroups": [Rule("ListGroups", "Groups",
                        lambda found, _: found.semel == ABSENT and " STABLE " in found.step.body.get("StatesFilter", []))],
    "a classic member of a KIP-848 group": [
        Rule("SyncGroup|Heartbeat", "(UNKNOWN_MEMBER_ID|FENCED_INSTANCE_ID)/(NONE|REBALANCE_IN_PROGRESS|ILLEGAL_GENERATION)", both(
            lambda found, _: found.step.body.get("GroupInstanceId") is not None, after("ConsumerGroupHeartbeat", bool)), diverges=True),
    ],
    "a member that unsubscribes while it gives up partitions": [
        Rule("ConsumerGroupHeartbeat", "assignment",
             lambda found, _: found.kafka == ABSENT and found.step.body.get("SubscribedTopicNames") not in (
            None, list(TOPICS)), diverges=True),
    ],
    "values that Kafka refuses": [
        Rule("CreatePartitions", "INVALID_REPLICA_ASSIGNMENT/NONE", has("Assignments", []), diverges=True),
        Rule("AlterClientQuotas", "INVALID_REQUEST/NONE", has("Value", 1e19), diverges=True),
    ],
    "error codes": [
        Rule("OffsetCommit", "GROUP_ID_NOT_FOUND/ILLEGAL_GENERATION", after("ShareGroupHeartbeat", bool)),
        Rule("StreamsGroupHeartbeat", "INVALID_REQUEST/STREAMS_INVALID_TOPOLOGY", has("SourceTopicRegex", [f"{OWN}.*"])),
        Rule("ShareFetch|ShareAcknowledge", "INVALID_REQUEST/INVALID_RECORD_STATE"),
        Rule("AddPartitionsToTxn", "TRANSACTION_ABORTABLE/INVALID_TXN_STATE", has("VerifyOnly", True, before=5)),
        Rule("DescribeClientQuotas", "UNSUPPORTED_VERSION/INVALID_REQUEST",
             lambda found, _: not set(values(found.step.body, "EntityType")) <= {
            "user", "client-id"}),
        Rule("TxnOffsetCommit", "GROUP_ID_NOT_FOUND/ILLEGAL_GENERATION", lambda found, _: found.step.version >= 6),
        Rule("DeleteShareGroupOffsets", "UNKNOWN_TOPIC_OR_PARTITION/NONE"),
    ],
    "a share group's start offsets": [
        Rule("DescribeShareGroupOffsets", r"Groups\.Topics\.Partitions\.(StartOffset|Lag)", lambda found, _: found.kafka == -1),
        Rule("DescribeShareGroupOffsets", r"Groups\.Topics\.Partitions\.StartOffset",
             lambda found, _: bool(0 <= found.kafka < found.semel)),
        Rule("DescribeShareGroupOffsets", r"Groups\.Topics\.Partitions\.(StartOffset|Lag)",
             both(lambda found, _: found.semel == -1, after("AlterShareGroupOffsets", lambda step: 0 in values(step.body, "StartOffset")))),
        Rule("DescribeShareGroupOffsets", r"Groups\.Topics\.Partitions",
             lambda found, _: found.semel == ABSENT and found.kafka["StartOffset"] == -1),
    ],
}


def rule_for(found: Difference, sent: list[Step]) -> tuple[str, Rule] | None:
    return next(((title, rule) for title, rules in RULES.items() for rule in rules if rule.matches(found, sent)), None)


def unlike_manual() -> list[str]:
    """The rows that have no rules, and the rules that have no row."""
    section = MANUAL.read_text().partition(HEADING)[2].partition("\n## ")[0]
    return sorted(set(re.findall(r"(?m)^\| ([^|]+?) \|", section)) ^ set(RULES))
