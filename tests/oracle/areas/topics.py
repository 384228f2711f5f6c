"""Creating, growing, describing and deleting topics, and their names."""
from tests.rig.wire.codec import NO_ID, Message

from ..draw import TOPICS, Draw, named
from ..steps import OWN, PREFIX_LENGTH, Ref, Step

ODD_NAMES = ("", ".", "..", f"{OWN}x.y", f"{OWN}x_y", f"{OWN}A", f"{OWN}a ", f"{OWN}é", f"{OWN}a/b", f"__{OWN}x", f"-{OWN}", f"{OWN}a\0",
             OWN + "n" * (249 - PREFIX_LENGTH), OWN + "n" * (250 - PREFIX_LENGTH), "__cluster_metadata")


def sequence(draw: Draw) -> list[Step]:
    return [create_both(draw), *draw.mix(16, {create: 5, delete: 2, grow: 3, metadata: 4, describe_partitions: 3, elect: 1, reassign: 2,
                                              list_reassignments: 1})]


def create_both(draw: Draw, configs: dict[str, str] | None = None) -> Step:
    """The topics that most sequences begin with, of two partitions each. Only the first has the settings."""
    settings = [{"Name": name, "Value": value} for name, value in (configs or {}).items()]
    return draw.exact("CreateTopics", {"Topics": [
        {"Name": name, "NumPartitions": 2, "ReplicationFactor": 1, "Configs": settings if name == TOPICS[0] else []} for name in TOPICS]})


def name(draw: Draw) -> str:
    return draw.pick(*ODD_NAMES) if draw.odd(0.1 + draw.oddness) else draw.pick(*TOPICS, f"{OWN}c", f"{OWN}d")


def replicas(draw: Draw) -> list[int]:
    return list(draw.mostly([0], [], [1], [0, 0], [0, 1], [-1]))


def create(draw: Draw) -> Step:
    def topic() -> Message:
        if draw.chance(0.25):
            placed = [{"PartitionIndex": draw.mostly(index, 0, 5), "BrokerIds": replicas(draw)} for index in range(draw.pick(1, 2))]
            return {"Name": name(draw), "NumPartitions": draw.mostly(-1, 1), "ReplicationFactor": draw.mostly(-1, 1), "Assignments": placed}
        return {"Name": name(draw), "NumPartitions": draw.mostly(draw.pick(1, 3, -1), 0, -2),
                "ReplicationFactor": draw.mostly(draw.pick(1, -1), 0, 2, -2)}

    return draw.step("CreateTopics", {"Topics": [topic() for _ in range(draw.pick(1, 1, 2))], "validateOnly": draw.chance(0.2)})


def delete(draw: Draw) -> Step:
    names = [name(draw) for _ in range(draw.pick(1, 1, 2))]
    topics = [draw.mostly(draw.pick({"Name": one}, {"Name": None, "TopicId": Ref("id", one)}), named(one), {"Name": None}) for one in names]
    return draw.step("DeleteTopics", {"Topics": topics, "TopicNames": names, "TimeoutMs": 30_000})


def grow(draw: Draw) -> Step:
    topics = [{"Name": name(draw), "Count": draw.mostly(draw.pick(3, 4), 2, 1, 0),
               "Assignments": [{"BrokerIds": replicas(draw)} for _ in range(draw.pick(1, 2))] if draw.chance(0.3) else None}
              for _ in range(draw.pick(1, 1, 2))]
    return draw.step("CreatePartitions", {"Topics": topics, "TimeoutMs": 30_000, "ValidateOnly": draw.chance(0.2)})


def metadata(draw: Draw) -> Step:
    names, by_id = [name(draw) for _ in range(draw.pick(1, 2))], draw.chance(0.2)
    topics = [{"Name": None, "TopicId": draw.mostly(Ref("id", one), NO_ID)} if by_id else {"Name": one} for one in names]
    return draw.step("Metadata", {"Topics": draw.mostly(topics, None), "AllowAutoTopicCreation": draw.chance(0.2),
                                  "IncludeClusterAuthorizedOperations": draw.chance(0.3),
                                  "IncludeTopicAuthorizedOperations": draw.chance(0.3)},
                     first=10 if by_id else 0)


def describe_partitions(draw: Draw) -> Step:
    names = [name(draw) for _ in range(draw.pick(1, 2, 3))]
    cursor = {"TopicName": draw.mostly(names[0], f"{OWN}absent"), "PartitionIndex": draw.partition()} if draw.chance(0.4) else None
    return draw.step("DescribeTopicPartitions", {"Topics": [{"Name": one} for one in names], "Cursor": cursor,
                                                 "ResponsePartitionLimit": draw.pick(1, 2, 3, 2000)})


def elect(draw: Draw) -> Step:
    return draw.step("ElectLeaders", {"ElectionType": draw.mostly(draw.pick(0, 1), 2),
                                      "TopicPartitions": [{"Topic": draw.topic(), "Partitions": [draw.partition()]}]})


def reassign(draw: Draw) -> Step:
    partition = {"PartitionIndex": draw.partition(), "Replicas": None if draw.chance(0.3) else replicas(draw)}
    return draw.step("AlterPartitionReassignments", {"AllowReplicationFactorChange": draw.chance(0.7),
                                                     "Topics": [{"Name": draw.topic(), "Partitions": [partition]}]})


def list_reassignments(draw: Draw) -> Step:
    return draw.step("ListPartitionReassignments", {"Topics": [{"Name": draw.topic(), "PartitionIndexes": [draw.partition()]}]})
