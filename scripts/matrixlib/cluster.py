"""The brokers under test, and the requests with which the matrix looks at them, without a client and past the proxy."""
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

from oraclelib import batches
from oraclelib.codec import Message, Reader
from oraclelib.connection import Connection
from suitelib import brokers

from . import await_no

TARGETS = {"cluster": ("semel", 3), "dev": ("semel", 1), "kafka": ("kafka", 1)}
SETTINGS = ["offsets.topic.num.partitions=1", "transaction.state.log.num.partitions=1", "log.cleaner.backoff.ms=200",
            "log.cleaner.dedupe.buffer.size=2097152"]


class Record(NamedTuple):
    """A tombstone's value is empty."""

    offset: int
    key: bytes
    value: bytes


@dataclass(frozen=True)
class Cluster:
    brokers: list[str]
    checks_keys: bool


@contextmanager
def started(target: str, folder: Path) -> Iterator[Cluster]:
    peer, count = TARGETS[target]
    nodes = brokers.fresh(peer, count, SETTINGS, folder)
    try:
        nodes.start(fresh=True)
        yield Cluster(nodes.bootstrap.split(","), checks_keys=peer == "semel")
    finally:
        for node in [nodes] if count == 1 else [*nodes.running(), nodes.controller]:
            if node.process:
                node.kill()


class Admin:
    """For one thread. Every topic has one partition."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.connections = [Connection(broker) for broker in cluster.brokers]

    def call(self, api: str, version: int, request: Message, *path: str) -> Message:
        """Tries the brokers in turn until one serves it. Returns the response's part at `path`: the first entry of each list."""
        part: Message = {}

        def error() -> str:
            nonlocal part
            codes = []
            for _ in range(len(self.connections)):
                part = self.connections[0].call(api, version, request, "matrix")
                for name in path:
                    part = part if part.get("ErrorCode") else part[name][0]
                if not (code := part.get("ErrorCode") or part.get("PartitionErrorCode")):
                    return ""
                codes.append(code)
                self.connections.append(self.connections.pop(0))
            return f"{api} fails with {codes}"

        await_no(error)
        return part

    def create(self, topic: str, settings: dict[str, str]) -> None:
        keys = {"semel.idempotency.keys": "true"} if self.cluster.checks_keys else {}
        configs = [{"Name": name, "Value": value} for name, value in (settings | keys).items()]
        wanted = {"Name": topic, "NumPartitions": 1, "ReplicationFactor": len(self.connections), "Configs": configs}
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
    reader = Reader(entry["KeyValueHeaders"])
    # The lengths are zigzag numbers, so that of null comes out as 0.
    key, value = (reader.take(reader.unsigned_varint() >> 1) for _ in range(2))
    return Record(entry["Offset"], key, value)
