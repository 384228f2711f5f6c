"""Groups' committed offsets. Their model is a log like any other, with the keys GROUP/PARTITION."""
from tests.rig.wire.client import GROUP, Client

from . import topics
from .model import Log, Record, Write, compare, table
from .producer import Producer

TOPIC, PARTITIONS = "consumed", 3


class Offsets:
    def __init__(self, client: Client) -> None:
        self.client, self.log = client, Log(topics.OFFSETS)
        self.groups: set[str] = set()
        topics.create(client, TOPIC, PARTITIONS)

    def commit(self, producer: Producer, group: str, partition: int) -> None:
        """In the producer's transaction, if it is transactional. No two commits have the same offset."""
        offset = self.log.end()
        request = {"GroupId": group, "Topics": [{"Name": TOPIC, "Partitions": [{"PartitionIndex": partition, "CommittedOffset": offset}]}]}
        if producer.transactional_id:
            if not producer.is_v2:
                self.client.call(producer.coordinator, "AddOffsetsToTxn", 3, producer.identity() | {"GroupId": group})
            self.client.call((GROUP, group), "TxnOffsetCommit", 5 if producer.is_v2 else 3, producer.identity() | request)
        else:
            self.client.call((GROUP, group), "OffsetCommit", 8, request)
        self.groups.add(group)
        producer.enter(self.log, Record(offset, f"{group}/{partition}", str(offset)))

    def is_pending(self, group: str, partition: int) -> bool:
        return any(write.outcome == "open" and write.record.key == f"{group}/{partition}" for write in self.log.writes)

    def delete(self, group: str, partition: int) -> None:
        request = {"GroupId": group, "Topics": [{"Name": TOPIC, "Partitions": [{"PartitionIndex": partition}]}]}
        self.client.call((GROUP, group), "OffsetDelete", 0, request, ["GROUP_ID_NOT_FOUND"])
        self.enter_tombstone(group, partition)

    def delete_group(self, group: str) -> None:
        self.client.call((GROUP, group), "DeleteGroups", 2, {"GroupsNames": [group]}, ["GROUP_ID_NOT_FOUND"])
        for partition in range(PARTITIONS):
            self.enter_tombstone(group, partition)

    def enter_tombstone(self, group: str, partition: int) -> None:
        self.log.writes.append(Write(Record(self.log.end(), f"{group}/{partition}", None), "committed"))

    def check(self) -> None:
        found = {f"{group}/{partition}": str(offset) for group in self.groups for partition, offset in fetch(self.client, group).items()}
        compare("OffsetFetch", found, table(self.log.committed(self.log.end())))


def fetch(client: Client, group: str) -> dict[int, int]:
    """By partition, for a group that reads one topic."""
    response = client.call((GROUP, group), "OffsetFetch", 7, {"GroupId": group, "Topics": None})
    return {one["PartitionIndex"]: one["CommittedOffset"] for topic in response["Topics"] for one in topic["Partitions"]}
