"""Streams groups (KIP-1071): validation of topologies, internal topics, and the tasks of one member. Several are right for two."""
from dataclasses import replace

from tests.rig.wire.codec import Message

from ..draw import TOPICS, Draw
from ..steps import OWN, Ref, Step, values
from . import offsets
from .offsets import GROUP, group
from .topics import create_both

MEMBER = "w1"
MISSING_INTERNAL_TOPICS = 3


def sequence(draw: Draw) -> list[Step]:
    draw.members = (MEMBER,)
    drawn = topology(draw)
    body = {"GroupId": GROUP, "MemberId": MEMBER, "RebalanceTimeoutMs": 45_000, "Topology": drawn, "ActiveTasks": [], "StandbyTasks": [],
            "WarmupTasks": [], "ProcessId": "process", "ClientTags": [], "RackId": None, "InstanceId": None}
    join = replace(draw.step("StreamsGroupHeartbeat", body, MEMBER),
                   until=lambda response: MISSING_INTERNAL_TOPICS not in values(response, "StatusCode"))
    return [create_both(draw), join, *draw.mix(12, {heartbeat: 6, describe: 3, offsets.commit: 2, offsets.fetch: 2, offsets.delete: 1,
                                                    offsets.list_groups: 1, offsets.delete_groups: 1, offsets.describe_classic: 1})]


def topology(draw: Draw) -> Message:
    def internal(name: str, partitions: int) -> list[Message]:
        return [{"Name": draw.mostly(OWN + name, f"{OWN}no name", "__consumer_offsets"), "Partitions": partitions}]

    first: Message = {"SubtopologyId": "0", "SourceTopics": [draw.mostly(TOPICS[0], f"{OWN}absent")]}
    second: Message = {"SubtopologyId": "1", "SourceTopics": [TOPICS[1]], "SourceTopicRegex": draw.mostly([], [f"{OWN}.*"])}
    if draw.chance(0.5):
        first["StateChangelogTopics"] = internal("changelog", draw.mostly(0, 2))
    if draw.chance(0.5):
        first["RepartitionSinkTopics"] = [f"{OWN}repartition"]
        second["RepartitionSourceTopics"] = internal("repartition", draw.pick(0, 0, 2, 3))
        second["CopartitionGroups"] = draw.pick([], [{"SourceTopics": [0], "RepartitionSourceTopics": [0]}])
    return {"Epoch": 0, "Subtopologies": [first, second]}


def heartbeat(draw: Draw) -> Step:
    owned = {tasks: Ref(tasks, MEMBER) for tasks in ("ActiveTasks", "StandbyTasks", "WarmupTasks")} if draw.chance(0.7) else {}
    return draw.step("StreamsGroupHeartbeat", {
        "GroupId": group(draw), "MemberId": offsets.member_id(draw, MEMBER), "ShutdownApplication": draw.mostly(False, True),
        "MemberEpoch": -1 if draw.chance(0.1) else draw.mostly(Ref("epoch", MEMBER), 100, -2, -3), **owned}, MEMBER)


def describe(draw: Draw) -> Step:
    return offsets.describe(draw, "StreamsGroupDescribe")
