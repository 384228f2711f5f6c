"""The differences in tests/oracle/README.md. A rule gives the APIs, the field or the two errors, and a condition on the request."""
import re
from collections.abc import Callable
from dataclasses import dataclass

from tests.rig import ROOT

from .areas.resources import CLIENT_METRICS
from .areas.settings import APPEND, SUBTRACT
from .compare import ABSENT, Difference
from .conditions import (
    Condition,
    acknowledges_range_again,
    adds_nothing,
    after,
    at,
    both,
    changes_transactional_id,
    copartitions_missing_topic,
    distinct,
    edits_with_spaces,
    either,
    ended_without_write,
    flawed,
    follows_unwritten_batch,
    has,
    has_batch,
    has_earlier_generation,
    has_empty_member_id,
    has_left,
    has_only_errors,
    has_previous_epoch,
    has_replaced_static_member,
    has_unknown_acks,
    is_beside_unknown_magic,
    is_full,
    is_invalid,
    is_refused_by_emptied_group,
    is_same_value,
    is_stored_already,
    is_too_new,
    joins_under_new_instance_id,
    lacks_member_id,
    names_no_topic,
    pages_past_share_state,
    reads_no_topic,
    rebalances_converted_group,
    repeats,
    repeats_marker,
    repeats_quota_entity,
    revokes_again,
    sides,
    turns_static,
    updates,
    was_only_offsets,
)
from .draw import TOPICS
from .steps import OWN, Ref, Step, values

MANUAL = ROOT / "tests/oracle/README.md"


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


SETS = "CreateTopics|AlterConfigs|IncrementalAlterConfigs"
SHOWS = "CreateTopics|DescribeConfigs"
SETTING = r"\w+\.Configs"
COMMITS = "OffsetCommit|TxnOffsetCommit"
ACL_CODES = ("ResourceType", "ResourceTypeFilter", "ResourcePatternType", "PatternTypeFilter", "Operation", "PermissionType")
OFFSETS = r".*\.(BaseOffset|HighWatermark|LastStableOffset|Records|Offset)"
ANY = r"[\w ]+"
ERROR = r"(?!NONE)\w+"
UNSUPPORTED_SETTINGS = r"(internal|remote|local)\..*|\w+\.assignor\.offload\.enable"
HIDDEN_SETTINGS = (r"semel\..*|internal\.segment\.bytes"
                   r"|streams\.(acceptable\.recovery\.lag|num\.warmup\.replicas|task\.offset\.interval\.ms)")

# By the first cell of their row in the manual.
RULES: dict[str, list[Rule]] = {
    "ApiVersions": [
        Rule("ApiVersions", "ApiKeys", both(lambda found, _: found.semel == ABSENT, at("38|39|40|41|83|84|85|86|87|93|94"))),
        Rule("ApiVersions", "ApiKeys", both(lambda found, _: found.kafka == ABSENT, at("71|72"))),
        Rule("ApiVersions", r"(Supported|Finalized)Features(\.\w+)?", at(r"(metadata|kraft|share)\.version")),
    ],
    "DescribeQuorum": [
        Rule("DescribeQuorum", r"Topics\.Partitions\.(LeaderId|LeaderEpoch|HighWatermark|CurrentVoters\.\w+|Observers)|Nodes\..*"),
    ],
    "Quorum changes": [
        Rule("RemoveRaftVoter", "UNSUPPORTED_VERSION/VOTER_NOT_FOUND"),
        Rule("UpdateFeatures", "NONE/INVALID_UPDATE_VERSION", updates("kraft.version", 0)),
        Rule("UpdateFeatures", "INVALID_UPDATE_VERSION/NONE", updates("kraft.version", 1)),
    ],
    "Topic listings": [
        Rule("Metadata|DescribeTopicPartitions|ListConfigResources", "Topics|ConfigResources", at("__share_group_state")),
        Rule("DescribeTopicPartitions", r"Topics(\.Partitions)?|NextCursor(\.\w+)?", pages_past_share_state),
    ],
    "Heartbeat interval": [
        Rule(".*GroupHeartbeat", "HeartbeatIntervalMs", lambda found, _: bool(100 <= found.semel < found.kafka)),
    ],
    "Setting listings": [
        Rule(SHOWS, SETTING, both(lambda found, _: found.kafka == ABSENT, at(HIDDEN_SETTINGS))),
        Rule(SHOWS, SETTING + r"\.(ReadOnly|Synonyms)", at(UNSUPPORTED_SETTINGS)),
        Rule(SHOWS, SETTING + r"\.(ConfigSource|Synonyms(\.Value)?)", at(r"min\.insync\.replicas")),
    ],
    "Setting values": [
        Rule(SETS, "INVALID_CONFIG/NONE", has("Value", "2_000_000", "7d", "1GB", "ZSTD", "Compact", "logappendtime", "delete,", "0:0,"),
             diverges=True),
        Rule(SETS, "NONE/INVALID_CONFIG", has("Value", "NaN"), diverges=True),
        Rule(SHOWS, SETTING + r"(\.Synonyms)?\.Value", is_same_value),
        Rule("DescribeConfigs", SETTING + r"(\.Synonyms)?\.Value", edits_with_spaces, diverges=True),
        Rule(SETS, "INVALID_CONFIG/NONE", has("Value", "client_id=a=b", "Earliest", "READ_COMMITTED", "warn"), diverges=True),
        Rule("IncrementalAlterConfigs", "INVALID_CONFIG/NONE", both(has("ConfigOperation", APPEND), lambda found, _: any(
            value is not None and (not value or " " in value) for value in values(found.step.body, "Value"))), diverges=True),
    ],
    "Group settings": [
        Rule("DescribeConfigs", SETTING + r"(\.Synonyms)?\.Value", both(
            at(r"share\.(auto\.offset\.reset|isolation\.level)|errors\.deadletterqueue\.copy\.record\.enable"),
            either(sides("latest", "earliest"), either(sides("read_uncommitted", "read_committed"), sides("false", "true"))))),
        Rule("DescribeConfigs", SETTING + r"\.Synonyms\.Value", both(sides("1000", "0"), at(r"\w+\.assignment\.interval\.ms"))),
        Rule("DescribeConfigs", SETTING + r"\.ConfigSource", both(sides(4, 5), at(r"\w+\.assignor\.offload\.enable"))),
    ],
    "Dead-letter topic name": [
        Rule("AlterConfigs|IncrementalAlterConfigs", "NONE/INVALID_CONFIG", both(
            has("Name", "errors.deadletterqueue.topic.name"), has("Value", f"{OWN}a", "dlq.no name")), diverges=True),
    ],
    "Append or subtract on a client metrics subscription": [
        Rule("IncrementalAlterConfigs", "INVALID_CONFIG/NONE",
             both(has("ResourceType", CLIENT_METRICS), has("ConfigOperation", APPEND, SUBTRACT)), diverges=True),
    ],
    "Regular expressions": [
        Rule("ConsumerGroupHeartbeat", "INVALID_REGULAR_EXPRESSION/NONE", lambda found, _: bool(re.search(
            r"\\u0061|\(\?x\)|\\p\{Lower\}|\{1001\}|[*+?{}][*+]|\{\?|[*+?}]\{\d", found.step.body.get("SubscribedTopicRegex") or "")),
             diverges=True),
    ],
    "Feature used with an older request version": [
        Rule("ListOffsets", f"UNSUPPORTED_VERSION/{ANY}", is_too_new),
        Rule("Produce", f"UNSUPPORTED_COMPRESSION_TYPE/{ANY}", has_batch(lambda batch: batch.codec == "zstd", before=7), diverges=True),
        Rule("Produce", "connection closed/NONE", both(has("Acks", 0), has_batch(lambda batch: batch.codec == "zstd", before=7)),
             diverges=True),
        Rule("Fetch", f"UNSUPPORTED_COMPRESSION_TYPE/{ANY}", lambda found, _: found.step.version < 10, diverges=True),
        Rule("Metadata", rf"Brokers|ControllerId|Topics|ClusterAuthorizedOperations|INVALID_REQUEST/{ANY}", either(
            has("Name", None, before=12),
            lambda found, _: found.step.version < 12 and any(isinstance(one, Ref) for one in values(found.step.body, "TopicId")))),
        Rule("OffsetCommit", f"UNSUPPORTED_VERSION/{ANY}", lambda found, _: found.step.version < 9 and found.step.actor == "w1",
             diverges=True),
    ],
    "CreatePartitions with an empty assignment list": [
        Rule("CreatePartitions", "INVALID_REPLICA_ASSIGNMENT/NONE", has("Assignments", []), diverges=True),
    ],
    "Request that causes an exception in Kafka": [
        Rule("(Create|Describe|Delete)Acls", "connection closed/(NONE|INVALID_REQUEST)", lambda found, _: any(
            number in (-1, 0, 100) for number in values(found.step.body, *ACL_CODES)), diverges=True),
        Rule("CreateAcls", "UNKNOWN_SERVER_ERROR/(NONE|INVALID_REQUEST)", lambda found, _: any(
            one["ResourceType"] == 1 or one["ResourcePatternType"] in (1, 2) or 1 in (one["Operation"], one["PermissionType"])
            for one in found.step.body["Creations"]), diverges=True),
        Rule("DescribeTopicPartitions", f"UNKNOWN_SERVER_ERROR/{ANY}|Topics|NextCursor", has("Name", "")),
        Rule("IncrementalAlterConfigs", "UNKNOWN_SERVER_ERROR/INVALID_REQUEST", has("ConfigOperation", -1, 100)),
        Rule("Fetch", f"UNKNOWN_SERVER_ERROR/{ANY}", either(has("PartitionMaxBytes", -1), has("MaxBytes", -1)), diverges=True),
        Rule("Fetch|ListOffsets", f"(UNKNOWN_SERVER_ERROR|connection closed)/{ANY}", has("IsolationLevel", -1, 100), diverges=True),
        Rule("JoinGroup", f"(UNKNOWN_SERVER_ERROR|no response)/{ANY}", turns_static, diverges=True),
        Rule("Produce", "UNKNOWN_SERVER_ERROR/(UNSUPPORTED_COMPRESSION_TYPE|CORRUPT_MESSAGE)", flawed("unknown codec", "not compressed")),
        Rule("ShareFetch", f"UNKNOWN_SERVER_ERROR/{ANY}", has("ShareAcquireMode", -1, 100), diverges=True),
        Rule("AlterShareGroupOffsets", "UNKNOWN_SERVER_ERROR/NONE", has("PartitionIndex", -1), diverges=True),
        Rule("DeleteGroups|DeleteShareGroupOffsets", "UNKNOWN_SERVER_ERROR/NONE",
             after("AlterShareGroupOffsets", lambda step: step.failed), diverges=True),
        Rule("WriteTxnMarkers", f"UNKNOWN_SERVER_ERROR/{ERROR}", lambda found, _: values(found.step.body, "ProducerEpoch")[0].delta < 0),
        Rule("StreamsGroupHeartbeat", "UNKNOWN_SERVER_ERROR/(STREAMS_INVALID_TOPOLOGY|NONE)", repeats, diverges=True),
        Rule("StreamsGroupHeartbeat", "UNKNOWN_SERVER_ERROR/STREAMS_INVALID_TOPOLOGY", copartitions_missing_topic, diverges=True),
        Rule("ShareFetch", "UNKNOWN_SERVER_ERROR/NONE", either(has("MaxBytes", -1), repeats), diverges=True),
        Rule("ShareFetch|ShareAcknowledge", f"UNKNOWN_SERVER_ERROR/{ANY}", has("FirstOffset", -1), diverges=True),
        Rule("ShareFetch|ShareAcknowledge", f"UNKNOWN_SERVER_ERROR/{ANY}", acknowledges_range_again, diverges=True),
        Rule("StreamsGroupHeartbeat", "UNKNOWN_SERVER_ERROR/NONE", has("Epoch", -1), diverges=True),
        Rule("StreamsGroupHeartbeat", "UNKNOWN_SERVER_ERROR/STREAMS_INVALID_TOPOLOGY", has("Partitions", -1), diverges=True),
        Rule("ShareFetch", "Responses", both(
            has("MaxBytes", -1), lambda found, _: found.semel == ABSENT and has_only_errors(found.responses[0])), diverges=True),
    ],
    "Metadata for a topic with neither name nor id": [
        Rule("Metadata", "Brokers|ControllerId|Topics|ClusterAuthorizedOperations|UNKNOWN_SERVER_ERROR/NONE", names_no_topic,
             diverges=True),
    ],
    "Request that gets no response from Kafka": [
        Rule("AddPartitionsToTxn", "no response/NONE", has("Transactions", [])),
        Rule("WriteTxnMarkers", "no response/NONE", lambda found, _: any(
            len(indexes) > 1 for indexes in values(found.step.body, "PartitionIndexes")) or repeats(found, _), diverges=True),
    ],
    "Request with two errors": [
        Rule("JoinGroup", "INCONSISTENT_GROUP_PROTOCOL/UNKNOWN_MEMBER_ID", after("ConsumerGroupHeartbeat", bool)),
        Rule("Produce", "(INVALID_PRODUCER_(ID_MAPPING|EPOCH)|TRANSACTION_ABORTABLE|INVALID_TXN_STATE)/INVALID_REQUIRED_ACKS"),
        Rule("Produce", "(INVALID_PRODUCER_EPOCH|OUT_OF_ORDER_SEQUENCE_NUMBER)/INVALID_(RECORD|TIMESTAMP)", has_batch(is_invalid)),
        Rule("ConsumerGroupHeartbeat", "(UNKNOWN_MEMBER_ID|GROUP_ID_NOT_FOUND|FENCED_INSTANCE_ID)/INVALID_REQUEST", lacks_member_id),
        Rule("Produce", "OUT_OF_ORDER_SEQUENCE_NUMBER/INVALID_TXN_STATE",
             both(follows_unwritten_batch, has_batch(lambda batch: not batch.transactional))),
        Rule("JoinGroup", "INCONSISTENT_GROUP_PROTOCOL/UNKNOWN_MEMBER_ID", either(has("Protocols", []), has("ProtocolType", ""))),
        Rule("JoinGroup", "UNKNOWN_MEMBER_ID/INCONSISTENT_GROUP_PROTOCOL",
             both(has("Metadata", b""), after("ConsumerGroupHeartbeat", bool))),
    ],
    "Malformed batch": [
        Rule("Produce", f"{ANY}/INVALID_RECORD", flawed("offset gap", "trailing bytes", "record length", "delete horizon"), diverges=True),
        Rule("Produce", f"{ANY}/INVALID_TIMESTAMP", flawed("log append time"), diverges=True),
        Rule("Produce", f"CORRUPT_MESSAGE/{ANY}", is_beside_unknown_magic, diverges=True),
    ],
    "Header key that is not valid UTF-8": [
        Rule("Fetch", r".*\.KeyValueHeaders", lambda found, _: bool(found.kafka == found.semel.replace(b"\x02\xff", b"\x06\xef\xbf\xbd"))),
    ],
    "Duplicate partition or entity in a request": [
        Rule("ListOffsets", f"INVALID_REQUEST/{ANY}", repeats),
        Rule("Produce", r"Responses\.PartitionResponses(\.BaseOffset)?", repeats, diverges=True),
        Rule("AlterUserScramCredentials", f"DUPLICATE_RESOURCE/{ANY}", lambda found, _: not distinct(found, "Name"), diverges=True),
        Rule("DescribeClientQuotas", "INVALID_REQUEST/NONE", lambda found, _: not distinct(found, "EntityType")),
        Rule("StreamsGroupHeartbeat", "NONE/STREAMS_INVALID_TOPOLOGY", repeats, diverges=True),
        Rule("AlterClientQuotas", "NONE/INVALID_REQUEST", lambda found, _: not distinct(found, "EntityType"), diverges=True),
        Rule("ShareFetch|ShareAcknowledge", "(NONE|INVALID_RECORD_STATE)/INVALID_REQUEST", lambda found, _: any(
            len(batches) > 1 for batches in values(found.step.body, "AcknowledgementBatches")), diverges=True),
        Rule("UpdateFeatures", "(NONE|INVALID_UPDATE_VERSION)/INVALID_REQUEST", repeats),
        Rule("ShareFetch|ShareAcknowledge", "NONE/INVALID_RECORD_STATE", repeats, diverges=True),
        Rule("StreamsGroupDescribe", r"Groups\.Topology\.Subtopologies\.RepartitionSinkTopics",
             lambda found, _: bool(found.kafka * 2 == found.semel)),
        Rule("LeaveGroup", "Members", both(
            repeats, lambda found, _: found.kafka == ABSENT and found.semel["ErrorCode"] == "UNKNOWN_MEMBER_ID")),
    ],
    "ShareFetch finds only transaction markers": [
        Rule("ShareFetch", r"Responses(\.Partitions(\.(Records|AcquiredRecords))?)?",
             both(lambda found, _: bool(found.semel == ABSENT), after("EndTxn", lambda step: not step.failed)), diverges=True),
    ],
    "ShareFetch reaches `MaxRecords`": [
        Rule("ShareFetch", r"Responses\.Partitions\.(Records|AcquiredRecords)", lambda found, _: found.semel == ABSENT
             and found.step.body.get("ShareAcquireMode") != 1 and is_full(found.responses[1], found.step.body), diverges=True),
    ],
    "`LastFetchedEpoch` in a consumer's Fetch": [
        Rule("Fetch",
             r"NONE/OFFSET_OUT_OF_RANGE|OFFSET_OUT_OF_RANGE/NONE|Responses\.Partitions\.(DivergingEpoch\.\w+|Records|AbortedTransactions)",
             has("LastFetchedEpoch", 0, 1, 100), diverges=True),
        Rule("Fetch", r"Responses(\.Partitions)?", both(has("LastFetchedEpoch", 0, 1, 100), lambda found, _: found.semel == ABSENT and (
            "OFFSET_OUT_OF_RANGE" in values(found.kafka, "ErrorCode") or any(values(found.kafka, "DivergingEpoch")))), diverges=True),
        Rule("Fetch", "NONE/OFFSET_OUT_OF_RANGE|OFFSET_OUT_OF_RANGE/NONE", lambda found, sent: "SessionId" in found.step.body and any(
            "SessionId" in step.body and max(values(step.body, "LastFetchedEpoch"), default=-1) >= 0 for step in sent), diverges=True),
    ],
    "Commit after an abort, with the previous producer epoch": [
        Rule("EndTxn", "INVALID_TXN_STATE/PRODUCER_FENCED", lambda found, _: found.step.version >= 5 and found.step.body["Committed"]),
    ],
    "Static member retries its join": [
        Rule("ConsumerGroupHeartbeat", "UNRELEASED_INSTANCE_ID/NONE", lambda found, sent: any(
            step.api == found.step.api and step.body.get("MemberId") == found.step.body["MemberId"] for step in sent[:-1]), diverges=True),
    ],
    "Epochs in KIP-848 groups": [
        Rule("ConsumerGroupHeartbeat", r"MemberEpoch|assignment(\.Partitions)?", rebalances_converted_group, diverges=True),
        Rule("ConsumerGroupHeartbeat", "MemberEpoch", revokes_again, diverges=True),
    ],
    "Member rejoins with a new instance id": [
        Rule("ConsumerGroupHeartbeat", "assignment",
             lambda found, sent: found.kafka == ABSENT and joins_under_new_instance_id(found.step, sent), diverges=True),
    ],
    "Another client replaces a static member": [
        Rule("DescribeGroups", r"Groups\.Members\.ClientId", has_replaced_static_member),
    ],
    "Static member's id is newer than the stored member id": [
        Rule("JoinGroup|SyncGroup|Heartbeat", "FENCED_INSTANCE_ID/UNKNOWN_MEMBER_ID", has("GroupInstanceId", "static-c1", "static-m1")),
    ],
    "Heartbeat with the previous member epoch": [
        Rule("ConsumerGroupHeartbeat", "FENCED_MEMBER_EPOCH/NONE", has_previous_epoch, diverges=True),
    ],
    "Group returns to the classic protocol during a rebalance": [
        Rule("DescribeGroups", r"Groups\.Members\.MemberAssignment\.AssignedPartitions(\.Partitions)?", both(
            after("ConsumerGroupHeartbeat", lambda step: not step.failed),
            lambda found, _: "Stable" not in values(found.responses[1], "GroupState"))),
    ],
    "Classic member of a KIP-848 group commits with an earlier generation": [
        Rule("OffsetCommit", "NONE/ILLEGAL_GENERATION", both(has_earlier_generation, after("ConsumerGroupHeartbeat", bool)), diverges=True),
    ],
    "Member leaves while its SyncGroup is pending": [Rule("SyncGroup", "no response/UNKNOWN_MEMBER_ID", has_left)],
    "OffsetFetch with an empty member id and no epoch": [
        Rule("OffsetFetch", "UNKNOWN_MEMBER_ID/NONE", has_empty_member_id),
    ],
    "OffsetDelete during a rebalance": [
        Rule("OffsetDelete", "NONE/GROUP_SUBSCRIBED_TO_TOPIC|GROUP_SUBSCRIBED_TO_TOPIC/NONE", after("JoinGroup", lambda step: any(
            data == b"" or data.body["Topics"] != list(TOPICS) for data in values(step.body, "Metadata"))), diverges=True),
        Rule("OffsetDelete", "GROUP_SUBSCRIBED_TO_TOPIC/NONE", after("LeaveGroup", lambda step: not step.failed), diverges=True),
    ],
    "Batch retried outside its transaction": [
        Rule("Produce", "(TRANSACTION_ABORTABLE|INVALID_TXN_STATE|INVALID_PRODUCER_(EPOCH|ID_MAPPING))/NONE", is_stored_already),
    ],
    "Retried batch from an aborted transaction": [
        Rule("Produce", "[A-Z_]+/OUT_OF_ORDER_SEQUENCE_NUMBER", both(is_stored_already, after("EndTxn", lambda step: not step.failed)),
             diverges=True),
    ],
    "Producer's first batch in a partition has a sequence above 0": [
        Rule("Produce", "[A-Z_]+/NOT_ENOUGH_REPLICAS", lambda found, _: "is unknown to this partition" in str(found.responses[1]),
             diverges=True),
    ],
    "Transaction starts with a retried or rejected batch": [
        Rule("Produce", "OUT_OF_ORDER_SEQUENCE_NUMBER/NONE", follows_unwritten_batch, diverges=True),
    ],
    "Transaction adds a partition but does not write to it": [
        Rule("Produce|Fetch|ListOffsets", OFFSETS, ended_without_write, diverges=True),
        Rule("DescribeProducers", r".*\.LastTimestamp", ended_without_write, diverges=True),
    ],
    "Offsets under another transactional id": [
        Rule("TxnOffsetCommit", "NONE/INVALID_PRODUCER_ID_MAPPING", changes_transactional_id, diverges=True),
    ],
    "ListTransactions with a duration filter": [
        Rule("ListTransactions", "TransactionStates",
             lambda found, _: found.semel == ABSENT and found.step.body.get("DurationFilter", -1) >= 0
             and found.kafka["TransactionState"] != "Ongoing"),
    ],
    "Group with no members and no offsets": [
        Rule("OffsetDelete|DeleteGroups|DescribeGroups", "NONE/GROUP_ID_NOT_FOUND", was_only_offsets),
        Rule("DescribeGroups", r"Groups\.GroupState", both(sides("Empty", "Dead"), was_only_offsets)),
        Rule("ListGroups", "Groups", lambda found, _: found.semel == ABSENT and not found.kafka["ProtocolType"]),
        Rule(COMMITS, "UNKNOWN_MEMBER_ID/(ILLEGAL_GENERATION|GROUP_ID_NOT_FOUND)", was_only_offsets),
    ],
    "Append time of a retried batch": [
        Rule("Produce", r".*\.LogAppendTimeMs", both(
            lambda found, _: bool(found.semel == -1 and found.kafka != "now"), has_batch(lambda batch: bool(batch.producer)))),
    ],
    "Deleting nonexistent share offsets": [
        Rule("DeleteShareGroupOffsets", "UNKNOWN_TOPIC_OR_PARTITION/NONE", at("|".join(TOPICS))),
    ],
    "Subtopology with no source topic, or a negative partition count": [
        Rule("StreamsGroupHeartbeat", "NONE/STREAMS_INVALID_TOPOLOGY", either(reads_no_topic, has("Partitions", -1)), diverges=True),
    ],
    "Duplicate transaction marker": [Rule("Produce|Fetch|ListOffsets", OFFSETS, repeats_marker, diverges=True)],
    "Share group start offsets": [
        Rule("DescribeShareGroupOffsets", r"Groups\.Topics\.Partitions\.(StartOffset|Lag)", lambda found, _: found.kafka == -1),
        Rule("DescribeShareGroupOffsets", r"Groups\.Topics\.Partitions\.StartOffset",
             lambda found, _: bool(0 <= found.kafka < found.semel)),
        Rule("DescribeShareGroupOffsets", r"Groups\.Topics\.Partitions",
             lambda found, _: found.semel == ABSENT and found.kafka["StartOffset"] == -1),
    ],
}


# Requests that both brokers answer alike and that leave different states, by their rows. Each ends its sequence.
LAST_STEPS: dict[str, Callable[[Step, list[Step]], bool]] = {
    "AddPartitionsToTxn without partitions": adds_nothing,
    "Rejected JoinGroup for an empty KIP-848 group": is_refused_by_emptied_group,
    "Duplicate partition or entity in a request": repeats_quota_entity,
    "Member rejoins with a new instance id": joins_under_new_instance_id,
    "Transactional batch with an invalid `acks` value": has_unknown_acks,
}
ROWS = {*RULES, *LAST_STEPS}


def ending(step: Step, sent: list[Step]) -> str | None:
    """The row by which this step, which is answered, is the last of its sequence."""
    return next((title for title, holds in LAST_STEPS.items() if holds(step, sent)), None)


def rule_for(found: Difference, sent: list[Step]) -> tuple[str, Rule] | None:
    return next(((title, rule) for title, rules in RULES.items() for rule in rules if rule.matches(found, sent)), None)


def unlike_manual() -> list[str]:
    """The rows that have no rules, and the rules that have no row."""
    return sorted(set(re.findall(r"(?m)^\| (?!Case \|)([^|]+?) \|", MANUAL.read_text())) ^ ROWS)
