"""Share groups (KIP-932): membership, acquiring and acknowledging records, and start offsets."""
from dataclasses import replace

from tests.rig.wire.batches import Batch, Record
from tests.rig.wire.codec import Message

from ..draw import TOPICS, Draw
from ..steps import Ref, Step, values
from . import offsets, records
from .offsets import GROUP, group
from .resources import GROUPS
from .topics import create_both

# Member ids of share sessions are UUIDs in base64.
MEMBERS = {"s1": "AAAAAAAAAAAAAAAAAAAAEQ", "s2": "AAAAAAAAAAAAAAAAAAAAIg"}
TOPIC = TOPICS[0]
KAFKAS_DEFAULTS = {"share.auto.offset.reset": "latest", "share.isolation.level": "read_uncommitted"}
ACCEPT, RELEASE, REJECT, RENEW = range(1, 5)


def sequence(draw: Draw) -> list[Step]:
    """One member has an assignment, as several are right for two. Both fetch, which takes none."""
    body = {"GroupId": GROUP, "MemberId": MEMBERS["s1"], "SubscribedTopicNames": [TOPIC]}
    join = replace(draw.exact("ShareGroupHeartbeat", body, "s1"), until=lambda response: bool(values(response, "Partitions")))
    opening = [draw.exact("ShareFetch", fetch_body(draw, member, 0, []), member) for member in MEMBERS]
    # Kafka leaves a partition out of the response until it has loaded the partition's state.
    opening[0] = replace(opening[0], until=lambda response: bool(values(response, "Partitions")))
    settings = [{"Name": name, "Value": value, "ConfigOperation": 0} for name, value in KAFKAS_DEFAULTS.items()]
    configure = draw.exact("IncrementalAlterConfigs", {"Resources": [{"ResourceType": GROUPS, "ResourceName": GROUP, "Configs": settings}]})
    return [configure, create_both(draw), join, *opening,
            *draw.mix(20, {produce: 5, fetch: 6, acknowledge: 4, heartbeat: 1, describe: 1, describe_offsets: 2, offsets.commit: 1}),
            heartbeat(draw, leaving=True),
            *draw.mix(5, {alter_offsets: 2, delete_offsets: 1, describe_offsets: 3, offsets.delete_groups: 1, offsets.list_groups: 1})]


def produce(draw: Draw) -> Step:
    return records.write(draw, TOPIC, 0, Batch((Record(b"k", b"v", 0),) * draw.pick(1, 2, 3)))


def heartbeat(draw: Draw, leaving: bool = False) -> Step:
    return draw.step("ShareGroupHeartbeat", {"GroupId": group(draw), "MemberId": offsets.member_id(draw, "s1"), "RackId": None,
                                             "MemberEpoch": -1 if leaving else draw.mostly(Ref("epoch", "s1"), 100, -2)}, "s1")


def acknowledgements(draw: Draw, *usual: int) -> list[Message]:
    first, count = draw.pick(0, 0, 1, 2, 3, 5), draw.pick(1, 1, 2)
    kinds = [draw.mostly(draw.pick(*usual), 0, RENEW, 5) for _ in range(draw.mostly(draw.pick(1, count), 3))]
    return [{"FirstOffset": first, "LastOffset": first + draw.mostly(count - 1, -1), "AcknowledgeTypes": kinds}]


def session_body(member: str, epoch: object, acknowledged: list[Message]) -> Message:
    return {"GroupId": GROUP, "MemberId": MEMBERS[member], "ShareSessionEpoch": epoch,
            "Topics": [{"TopicId": Ref("id", TOPIC), "Partitions": [{"PartitionIndex": 0, "AcknowledgementBatches": acknowledged}]}]}


def session_epoch(draw: Draw, member: str) -> object:
    return draw.mostly(Ref("session epoch", member), Ref("session epoch", member, 1), 0, -1)


def fetch_body(draw: Draw, member: str, epoch: object, acknowledged: list[Message]) -> Message:
    return {**session_body(member, epoch, acknowledged), "MaxWaitMs": 40, "MinBytes": 1, "MaxBytes": 1 << 20,
            "MaxRecords": draw.pick(500, 500, 1, 2), "BatchSize": 500, "ShareAcquireMode": draw.pick(0, 1)}


def fetch(draw: Draw) -> Step:
    member = draw.pick("s1", *MEMBERS)
    # Whether a fetch gets the records that it releases is a race in Kafka.
    acknowledged = acknowledgements(draw, ACCEPT, REJECT) if draw.chance(0.3) else []
    return draw.step("ShareFetch", fetch_body(draw, member, session_epoch(draw, member), acknowledged), member)


def acknowledge(draw: Draw) -> Step:
    member = draw.pick("s1", *MEMBERS)
    body = session_body(member, session_epoch(draw, member), acknowledgements(draw, ACCEPT, RELEASE, RELEASE, REJECT))
    return draw.step("ShareAcknowledge", {**body, "IsRenewAck": draw.mostly(False, True)}, member)


def describe(draw: Draw) -> Step:
    return offsets.describe(draw, "ShareGroupDescribe")


def describe_offsets(draw: Draw) -> Step:
    """Kafka never answers for a partition that does not exist."""
    topics = draw.pick(None, [{"TopicName": draw.topic(), "Partitions": [draw.pick(0, 1)]}])
    return draw.exact("DescribeShareGroupOffsets", {"Groups": [{"GroupId": group(draw), "Topics": topics}]})


def alter_offsets(draw: Draw) -> Step:
    partition = {"PartitionIndex": draw.partition(), "StartOffset": draw.pick(0, 1)}
    return draw.step("AlterShareGroupOffsets", {"GroupId": group(draw), "Topics": [{"TopicName": draw.topic(), "Partitions": [partition]}]})


def delete_offsets(draw: Draw) -> Step:
    return draw.step("DeleteShareGroupOffsets", {"GroupId": group(draw), "Topics": [{"TopicName": draw.topic()}]})
