"""What must hold of a difference, and of the steps before it, for a rule of `known` to explain it."""
import itertools
import re
from collections.abc import Callable
from typing import Any

from tests.rig.wire.batches import Batch
from tests.rig.wire.codec import NO_ID, Message

from .areas.settings import APPEND, SUBTRACT
from .compare import ABSENT, Difference
from .session import HEARTBEATS, topic_of
from .steps import Ref, Step, structures, values

# Of a difference and the steps so far, of which it is usually in the last.
Condition = Callable[[Difference, list[Step]], bool]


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


def either(one: Condition, other: Condition) -> Condition:
    return lambda found, sent: one(found, sent) or other(found, sent)


def repeats(found: Difference, _: list[Step]) -> bool:
    """The request has an element twice in one array."""
    arrays = values(found.step.body, "Topics", "TopicData", "PartitionData", "Partitions", "TopicNames", "Configs", "Resources", "Users",
                    "Groups", "Transactions", "Entries", "Markers", "Members", "SourceTopics", "Subtopologies",
                    "StateChangelogTopics", "RepartitionSourceTopics", "AcknowledgementBatches", "FeatureUpdates")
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


def is_kafka_ahead(found: Difference) -> bool:
    """It has a batch that Semel lacks, or a higher offset."""
    return bool(found.semel == ABSENT or (isinstance(found.kafka, int) and found.kafka > found.semel))


def ended_without_write(found: Difference, sent: list[Step]) -> bool:
    """Kafka is ahead, and a transaction of the older protocol has had a partition to which it added no record."""
    added: set[tuple[str, str, int]] = set()
    for step in (step for step in sent if not step.failed):
        if step.api == "AddPartitionsToTxn":
            topics = (topic for topics in values(step.body, "Topics", "V3AndBelowTopics") for topic in topics)
            added |= {(step.actor, topic["Name"], partition) for topic in topics for partition in topic["Partitions"]}
        elif step.api == "Produce" and all(batch.transactional and batch.sequence == 0 for batch in values(step.body, "Records")):
            added -= {(step.actor, topic_of(topic), data["Index"]) for topic in step.body["TopicData"] for data in topic["PartitionData"]}
        elif step.api == "Produce" and step.version >= 12 and any(batch.sequence < 0 for batch in values(step.body, "Records")):
            added |= {(step.actor, topic_of(topic), data["Index"]) for topic in step.body["TopicData"] for data in topic["PartitionData"]}
        elif step.api == "EndTxn" and step.version < 5 and any(actor == step.actor for actor, _, _ in added):
            return is_kafka_ahead(found) or bool(found.kafka == "now")
    return False


def is_too_new(found: Difference, _: list[Step]) -> bool:
    first_versions = {-3: 7, -4: 8, -5: 9, -6: 11}
    return any(found.step.version < first_versions.get(time, 0) for time in values(found.step.body, "Timestamp"))


def is_same_value(found: Difference, _: list[Step]) -> bool:
    def read(text: str) -> object:
        try:
            return float(text.removesuffix("d"))
        except ValueError:
            return list(dict.fromkeys(part.strip().lower() for part in text.split(",") if part.strip()))

    return isinstance(found.kafka, str) and isinstance(found.semel, str) and read(found.kafka) == read(found.semel)


def updates(feature: str, level: int) -> Condition:
    return lambda found, _: any((one["Feature"], one["MaxVersionLevel"]) == (feature, level) for one in found.step.body["FeatureUpdates"])


def edits_with_spaces(found: Difference, sent: list[Step]) -> bool:
    """The setting that differs has had entries with spaces around them appended or subtracted."""
    edits = (edit for step in sent if step.api == "IncrementalAlterConfigs" for edits in values(step.body, "Configs") for edit in edits)
    return any(edit.get("ConfigOperation") in (APPEND, SUBTRACT) and " " in (edit["Value"] or "") and edit["Name"] in found.at
               for edit in edits)


def place(step: Step) -> list[tuple[str, int]]:
    """The first partition of a Produce."""
    return [(topic_of(topic), data["Index"]) for topic in step.body["TopicData"] for data in topic["PartitionData"]][:1]


def follows_unwritten_batch(found: Difference, sent: list[Step]) -> bool:
    """The batch is the next or its epoch's first, after a transactional one for that partition that was repeated or refused."""
    earlier = [(step.failed, batch) for step in sent[:-1] if step.api == "Produce" and step.actor == found.step.actor
               and place(step) == place(found.step) for batch in values(step.body, "Records")]
    is_first_of_epoch = all(failed and batch.epoch > 0 for failed, batch in earlier)
    return (is_first_of_epoch or all(batch.sequence == 0 for batch in values(found.step.body, "Records"))) and any(
        batch.transactional and (failed or batch.sequence < 0) for failed, batch in earlier)


def accepted(found: Difference, sent: list[Step]) -> list[Step]:
    """The earlier requests of this kind and actor that Kafka has taken."""
    return [step for step in sent[:-1] if (step.api, step.actor) == (found.step.api, found.step.actor) and step.answer and not step.failed]


def revokes_again(found: Difference, sent: list[Step]) -> bool:
    """The member reports its partitions, and Kafka takes more of them away within its epoch."""
    def count(response: Message) -> int:
        return sum(map(len, values(response, "Partitions")))

    last = next((step.answer for step in reversed(accepted(found, sent))), None) or {}
    return (found.step.body.get("TopicPartitions") is not None and found.semel - 1 == found.kafka == last.get("MemberEpoch")
            and count(found.responses[0]) < count(last))


def joins_under_new_instance_id(step: Step, sent: list[Step]) -> bool:
    if step.api != "ConsumerGroupHeartbeat" or step.failed or step.body.get("MemberEpoch") != 0:
        return False
    joins = [one.body for one in sent[:-1] if one.api == step.api and not one.failed and one.body["MemberId"] == step.body["MemberId"]]
    return bool(joins) and step.body.get("InstanceId") not in (None, joins[-1].get("InstanceId"))


def adds_nothing(step: Step, _: list[Step]) -> bool:
    """It may have been refused too: a response without partitions has no error."""
    return (step.api == "AddPartitionsToTxn" and step.body.get("Transactions") != []
            and not any(values(step.body, "VerifyOnly", "Partitions")))


def is_refused_by_emptied_group(step: Step, sent: list[Step]) -> bool:
    if step.api != "JoinGroup" or values(step.answer or {}, "ErrorCode")[0] not in ("UNKNOWN_MEMBER_ID", "INCONSISTENT_GROUP_PROTOCOL"):
        return False
    members = [one for one in sent if one.api in ("JoinGroup", "ConsumerGroupHeartbeat") and not one.failed]
    return bool(members) and members[-1].body.get("MemberEpoch") == -1


def has_left(found: Difference, sent: list[Step]) -> bool:
    """A LeaveGroup has come while the request waited."""
    later = itertools.dropwhile(lambda step: step.body is not found.step.body, sent)
    return any(step.api == "LeaveGroup" and not step.failed for step in later)


def turns_static(_: Difference, sent: list[Step]) -> bool:
    """A member that was given its id as a dynamic one has joined with an instance id."""
    given = set[str]()
    for step in (step for step in sent if step.api == "JoinGroup"):
        if step.actor in given and step.body.get("GroupInstanceId") is not None:
            return True
        if (step.answer or {}).get("ErrorCode") == "MEMBER_ID_REQUIRED":
            given.add(step.actor)
    return False


def has_empty_member_id(found: Difference, sent: list[Step]) -> bool:
    """That of a member that has not joined is empty too."""
    joined = {step.actor for step in sent if step.api in ("JoinGroup", *HEARTBEATS) and not step.failed}
    return any(one == "" or (isinstance(one, Ref) and one.of not in joined) for one in values(found.step.body, "MemberId"))


def has_previous_epoch(found: Difference, _: list[Step]) -> bool:
    body = found.step.body
    previous = (Ref("previous epoch", found.step.actor), Ref("epoch", found.step.actor, -1))
    return body.get("MemberEpoch") in previous and body.get("TopicPartitions") is not None


def changes_transactional_id(found: Difference, sent: list[Step]) -> bool:
    """The producer got its producer id for another transactional id than the one in this request."""
    inits = [step for step in sent if step.api == "InitProducerId" and step.actor == found.step.actor and not step.failed]
    return bool(inits) and bool(inits[-1].body["TransactionalId"] != found.step.body["TransactionalId"])


def names_no_topic(found: Difference, _: list[Step]) -> bool:
    return any(topic.get("Name") is None and topic.get("TopicId", NO_ID) == NO_ID for topic in found.step.body.get("Topics") or [])


def copartitions_missing_topic(found: Difference, _: list[Step]) -> bool:
    return any(at >= len(part.get(kind, [])) for part in structures(found.step.body) for group in part.get("CopartitionGroups", [])
               for kind in ("SourceTopics", "RepartitionSourceTopics") for at in group[kind])


def is_full(response: Message, request: Message) -> bool:
    """A share fetch has as many records as it asked for."""
    return bool(0 < request["MaxRecords"] <= sum(map(len, values(response, "AcquiredRecords"))))


def is_stored_already(found: Difference, sent: list[Step]) -> bool:
    """The broker that accepts the batch gives it the offset of an earlier one of its producer in that partition."""
    accepting = found.responses[0 if found.kafka == "NONE" else 1]
    earlier = (step for step in accepted(found, sent) if place(step) == place(found.step))
    offsets = [offset for step in earlier for offset in values(step.answer or {}, "BaseOffset")]
    return (all(batch.transactional for batch in values(found.step.body, "Records"))
            and all(offset in offsets for offset in values(accepting, "BaseOffset")))


def is_beside_unknown_magic(found: Difference, _: list[Step]) -> bool:
    """The batch of another topic has an unknown magic byte."""
    flaws = {topic_of(topic): batch.flaw for topic in found.step.body["TopicData"] for batch in values(topic, "Records")}
    return flaws.get(found.at[0].removeprefix("id of ")) != "magic 3" and "magic 3" in flaws.values()


def has_unknown_acks(step: Step, _: list[Step]) -> bool:
    """Of a transactional batch that adds its partition by itself."""
    return (step.api == "Produce" and step.version >= 12 and step.body["Acks"] not in (-1, 0, 1)
            and any(batch and batch.transactional for batch in values(step.body, "Records")))


def has_only_errors(response: Message) -> bool:
    """Of a share fetch."""
    return not any(values(response, "AcquiredRecords")) and set(values(response, "ErrorCode")) != {"NONE"}


def repeats_quota_entity(step: Step, _: list[Step]) -> bool:
    """Kafka refuses it and applies it."""
    return step.api == "AlterClientQuotas" and len(step.body["Entries"]) > 1


def has_earlier_generation(found: Difference, _: list[Step]) -> bool:
    actor = found.step.actor
    return found.step.body["GenerationIdOrMemberEpoch"] in (Ref("epoch", actor, -1), Ref("previous epoch", actor))


def pages_past_share_state(found: Difference, _: list[Step]) -> bool:
    """Kafka's page is full, and one of its places or its cursor has the topic that Semel lacks."""
    kafka = found.responses[0]
    return bool(kafka.get("NextCursor")) and "__share_group_state" in values(kafka, "Name", "TopicName")


def reads_no_topic(found: Difference, _: list[Step]) -> bool:
    parts = (part for parts in values(found.step.body, "Subtopologies") for part in parts)
    return any(not part.get("SourceTopics") and not part.get("RepartitionSourceTopics") for part in parts)


def repeats_marker(found: Difference, sent: list[Step]) -> bool:
    """Kafka is ahead, and WriteTxnMarkers has twice ended a transaction of one producer in this partition."""
    markers = (marker for step in sent if step.api == "WriteTxnMarkers" for marker in step.body["Markers"])
    where = [key.removeprefix("id of ") for key in found.at[:2]]
    producers = [marker["ProducerId"] for marker in markers for topic in marker["Topics"] for index in topic["PartitionIndexes"]
                 if [topic["Name"], str(index)] == where]
    return is_kafka_ahead(found) and any(producers.count(one) > 1 for one in producers)


def rebalances_converted_group(found: Difference, sent: list[Step]) -> bool:
    """Only Semel raises the epoch for a join that adds no subscription. The oracle's classic leaders leave partitions unassigned."""
    body, (kafka, semel) = found.step.body, found.responses
    instances = [step.body.get("GroupInstanceId") for step in sent if step.api == "JoinGroup" and not step.failed]
    replaces = body.get("InstanceId") is not None and body["InstanceId"] in instances
    return (bool(instances) and body.get("MemberEpoch") == 0 and semel["MemberEpoch"] > kafka["MemberEpoch"]
            and (replaces or not body.get("SubscribedTopicNames")))


def acknowledgements(step: Step) -> list[Message]:
    return [batch for batches in values(step.body, "AcknowledgementBatches") for batch in batches]


def acknowledges_range_again(found: Difference, sent: list[Step]) -> bool:
    """The first of several offsets was acknowledged before."""
    def ranges(step: Step) -> list[range]:
        return [range(batch["FirstOffset"], batch["LastOffset"] + 1) for batch in acknowledgements(step)]

    earlier = [one for step in sent[:-1] for one in ranges(step)]
    return any(len(own) > 1 and any(own.start in one for one in earlier) for own in ranges(found.step))


def has_replaced_static_member(found: Difference, sent: list[Step]) -> bool:
    """The client that Semel shows has joined under the instance id of the member that differs, which may be empty."""
    instances = (step.body.get("GroupInstanceId") for step in sent if step.api == "JoinGroup" and step.actor == found.semel)
    return any(one is not None and f"{one or found.semel}-*" in found.at for one in instances)
