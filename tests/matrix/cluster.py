"""The brokers under test, and the requests with which the matrix looks at them, without a client and past the proxy."""
from typing import NamedTuple

from tests.rig.cluster import Cluster
from tests.rig.nodes import KafkaNode
from tests.rig.shapes import ApacheKafka, Dev, Separate, Shape
from tests.rig.wire import batches
from tests.rig.wire.client import Client
from tests.rig.wire.codec import Message

from . import TIMEOUT_S

TARGETS: dict[str, Shape] = {
    "cluster": Separate(range(3), controller_keys={"default-replication-factor": 3}), "dev": Dev(), "kafka": ApacheKafka(heap="2g"),
}
SETTINGS = {"offsets.topic.num.partitions": 1, "transaction.state.log.num.partitions": 1, "log.cleaner.backoff.ms": 200,
            "log.cleaner.dedupe.buffer.size": 2 << 20, "group.initial.rebalance.delay.ms": 0}


class Record(NamedTuple):
    """A tombstone's value is empty."""

    offset: int
    key: bytes
    value: bytes


class Admin:
    """For one thread. Every topic has one partition."""

    def __init__(self, cluster: Cluster) -> None:
        self.client = Client(cluster.bootstrap, TIMEOUT_S)
        self.checks_keys = not isinstance(cluster.brokers[0], KafkaNode)

    def call(self, api: str, version: int, request: Message, *path: str) -> Message:
        """Tries the brokers in turn until one serves it. Returns the response's part at `path`: the first entry of each list."""
        part = self.client.retry(None, api, version, request, any)
        for name in path:
            part = part[name][0]
        return part

    def create(self, topic: str, settings: dict[str, str]) -> None:
        keys = {"semel.idempotency.keys": "true"} if self.checks_keys else {}
        configs = [{"Name": name, "Value": value} for name, value in (settings | keys).items()]
        wanted = {"Name": topic, "NumPartitions": 1, "ReplicationFactor": len(self.client.addresses), "Configs": configs}
        self.call("CreateTopics", 4, {"Topics": [wanted]}, "Topics")
        self.end(topic)

    def end(self, topic: str) -> int:
        request = {"ReplicaId": -1, "Topics": [{"Name": topic, "Partitions": [{"Timestamp": -1}]}]}
        return int(self.call("ListOffsets", 2, request, "Topics", "Partitions")["Offset"])

    def lag(self, group: str, topic: str) -> int:
        request = {"GroupId": group, "Topics": [{"Name": topic, "PartitionIndexes": [0]}]}
        return self.end(topic) - int(self.call("OffsetFetch", 5, request, "Topics", "Partitions")["CommittedOffset"])

    def records(self, topic: str) -> list[Record]:
        """Aborted ones too, but no markers."""
        found: list[Record] = []
        offset = 0
        while True:
            request = {"Topics": [{"Topic": topic, "Partitions": [{"FetchOffset": offset, "PartitionMaxBytes": 1 << 20}]}]}
            fetched = batches.decode(self.call("Fetch", 11, request, "Responses", "Partitions")["Records"] or b"")
            if not fetched:
                return found
            found += [parse(entry) for batch in fetched if not batch["Attributes"] & batches.CONTROL for entry in batch["Entries"]]
            offset = fetched[-1]["BaseOffset"] + fetched[-1]["LastOffsetDelta"] + 1


def parse(entry: Message) -> Record:
    key, value = batches.key_and_value(entry)
    return Record(entry["Offset"], key or b"", value or b"")
