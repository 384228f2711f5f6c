"""Committed offsets, and the admin calls that all kinds of groups have."""
from tests.rig.wire.codec import Message

from ..draw import TOPICS, Draw, named
from ..steps import OWN, Ref, Step

GROUP = f"{OWN}g"


def group(draw: Draw) -> str:
    return str(draw.mostly(GROUP, GROUP, f"{OWN}other", f"{OWN} é/\n"))


def identity(draw: Draw, member: str) -> Message:
    """Who commits: this member, or nobody."""
    if not member:
        return {"GenerationIdOrMemberEpoch": draw.mostly(-1, 0, 1), "MemberId": draw.mostly("", "unknown"), "GroupInstanceId": None}
    return {"GenerationIdOrMemberEpoch": epoch(draw, member), "MemberId": member_id(draw, member),
            "GroupInstanceId": instance(draw, member)}


def epoch(draw: Draw, member: str) -> object:
    return draw.mostly(Ref("epoch", member), Ref("epoch", member, 1), Ref("epoch", member, -1), Ref("previous epoch", member), -1)


def member_id(draw: Draw, member: str) -> object:
    return draw.mostly(Ref("member id", member), "unknown", "")


def instance(draw: Draw, member: str) -> object:
    own = f"static-{member}" if member in draw.static_members else None
    return draw.mostly(own, own, None, "static-m1", "static-c1")


def committed(draw: Draw) -> list[Message]:
    return [{**named(topic), "Partitions": [
        {"PartitionIndex": draw.partition(), "CommittedOffset": draw.mostly(draw.pick(0, 1, 5), -1, -5),
         "CommittedLeaderEpoch": draw.pick(-1, 0, 3), "CommittedMetadata": draw.mostly("", None, "note", "é" * 4096, "m" * 4097)}]}
        for topic in (TOPICS if draw.chance(0.3) else [draw.topic()])]


def commit(draw: Draw) -> Step:
    member = draw.pick("", *draw.members)
    return draw.step("OffsetCommit", {"GroupId": group(draw), **identity(draw, member), "RetentionTimeMs": draw.pick(-1, 3_600_000),
                                      "Topics": committed(draw)}, member)


def fetch(draw: Draw) -> Step:
    topic, member, partitions = draw.topic(), draw.pick("", "", *draw.members), [0, draw.mostly(1, 2, -1)]
    who = {"MemberId": member_id(draw, member), "MemberEpoch": epoch(draw, member)} if member else {}
    everything = draw.chance(0.4)
    return draw.step("OffsetFetch", {
        "GroupId": group(draw), "Topics": None if everything else [{"Name": topic, "PartitionIndexes": partitions}],
        "Groups": [{"GroupId": group(draw), **who, "Topics": None if everything else [{**named(topic), "PartitionIndexes": partitions}]}],
        "RequireStable": draw.chance(0.5)})


def delete(draw: Draw) -> Step:
    return draw.step("OffsetDelete", {"GroupId": group(draw),
                                      "Topics": [{"Name": draw.topic(), "Partitions": [{"PartitionIndex": draw.partition()}]}]})


def describe_classic(draw: Draw) -> Step:
    return draw.step("DescribeGroups", {"Groups": [group(draw)], "IncludeAuthorizedOperations": draw.chance(0.3)})


def describe_other(draw: Draw) -> Step:
    api = draw.pick("ConsumerGroupDescribe", "ShareGroupDescribe", "StreamsGroupDescribe")
    return describe(draw, api)


def describe(draw: Draw, api: str = "ConsumerGroupDescribe") -> Step:
    return draw.step(api, {"GroupIds": [group(draw)], "IncludeAuthorizedOperations": draw.chance(0.3)})


def list_groups(draw: Draw) -> Step:
    states = ("Stable", "Empty", "empty", " STABLE ", "PreparingRebalance", "CompletingRebalance", "Reconciling", "Assigning", "none")
    return draw.step("ListGroups", {"StatesFilter": draw.some(states, 0, 2),
                                    "TypesFilter": draw.some(("classic", "Consumer", "SHARE", "streams", "none"), 0, 2)})


def delete_groups(draw: Draw) -> Step:
    return draw.step("DeleteGroups", {"GroupsNames": [group(draw)]})
