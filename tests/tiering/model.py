"""A tiered topic, and the reference model of it: a list of the records that were acknowledged."""
import itertools
import time
from collections.abc import Collection, Iterable, Sequence
from typing import Any, NamedTuple

from confluent_kafka import OFFSET_BEGINNING, KafkaError, Producer, TopicPartition

from tests.rig import clients
from tests.rig.wait import TIMEOUT_S, until
from tests.rig.wire import raw
from tests.rig.wire.codec import Message

from .deployment import Deployment

LATEST, EARLIEST, MAX_TIMESTAMP, EARLIEST_LOCAL, LATEST_TIERED, EARLIEST_PENDING_UPLOAD = range(-1, -7, -1)
HOUR_MS = 3_600_000
RETRIABLE = raw.NOT_YET | {"KAFKA_STORAGE_ERROR", "REQUEST_TIMED_OUT", "REPLICA_NOT_AVAILABLE"}
# With these, records leave the brokers' disks as soon as they can.
EAGER = {"local.retention.ms": 1}
KEYS = {"semel.idempotency.keys": "true"}
SERIALS = itertools.count()


class Record(NamedTuple):
    partition: int
    offset: int
    timestamp: int
    value: str

    @classmethod
    def of(cls, message: Any) -> Record:
        assert not message.error(), message.error()
        return cls(message.partition(), message.offset(), message.timestamp()[1], message.value().decode())


def now_ms() -> int:
    return time.time_ns() // 10**6


class Topic:
    """Broker 1 leads at first. What takes no partition is about partition 0."""

    def __init__(self, cluster: Deployment, name: str, settings: dict[str, object] | None = None, partitions: int = 1,
                 replicas: Sequence[int] = ()) -> None:
        self.cluster, self.name, self.partitions = cluster, name, range(partitions)
        self.records: list[Record] = []
        self.aborted: set[Record] = set()
        self.start = 0
        self.settings = {"remote.storage.enable": "true", "local.retention.ms": -2} | (settings or {})
        assignment = (f"--assign={partition}={','.join(map(str, replicas or cluster.ids))}" for partition in self.partitions)
        [created] = cluster.query("topic", "create", name, *assignment, *(f"--set={key}={value}" for key, value in self.settings.items()))
        self.id = created["topic_id"]
        assert self.offset(LATEST) == 0
        self.producer = clients.producer(cluster, {"topic.metadata.refresh.interval.ms": 1000})
        self.producer.list_topics(name, TIMEOUT_S)

    def alter(self, settings: dict[str, object]) -> None:
        self.cluster.semel("topic", "alter", self.name, "--yes", *(f"--set={name}={value}" for name, value in settings.items()))
        self.settings |= settings

    def write(self, count: int = 10, size: int = 50, times: Iterable[int] = (), producer: Producer | None = None) -> list[Record]:
        """So many records for each partition."""
        sender, reports = self.producer if producer is None else producer, []
        for timestamp, partition in itertools.product(times or [now_ms()] * count, self.partitions):
            value = f"{self.name} {next(SERIALS)}".ljust(size, ".")
            sender.produce(self.name, value, partition=partition, timestamp=timestamp, on_delivery=lambda _, sent: reports.append(sent))
        assert sender.flush(TIMEOUT_S) == 0, "a write is not acknowledged"
        self.records += (written := sorted(map(Record.of, reports)))
        return written

    def offload(self) -> int:
        """Waits until the leaders have no record on their disks, and returns the end offset."""
        before = self.settings["local.retention.ms"]
        self.alter(EAGER)
        until(f"the upload of {self.name}", lambda: all(self.offset(EARLIEST_LOCAL, one) == self.offset(LATEST, one)
                                                        for one in self.partitions), 0.1)
        self.alter({"local.retention.ms": before})
        return self.offset(LATEST)

    def fill(self, objects: int = 3, size: int = 50) -> int:
        """Writes so many objects and a local tail, each of ten records. Returns the tail's first offset."""
        for _ in range(objects):
            self.write(size=size)
            boundary = self.offload()
        self.write()
        return boundary

    def objects(self, suffix: str = "") -> set[str]:
        return {key for key in self.cluster.store.objects() if f"/tiered/{self.id}/" in key and key.endswith(suffix)}

    def try_offset(self, timestamp: int, partition: int = 0, retried: Collection[str] = ()) -> Message:
        request = {"ReplicaId": -1, "TimeoutMs": 3000,
                   "Topics": [{"Name": self.name, "Partitions": [{"PartitionIndex": partition, "Timestamp": timestamp}]}]}
        return raw.at_leader(self.cluster, self.name, partition, "ListOffsets", 11, request, retried)

    def offset(self, timestamp: int, partition: int = 0) -> int:
        response = self.try_offset(timestamp, partition, RETRIABLE)
        assert response["ErrorCode"] == 0, response
        return response["Offset"]

    def fetch(self, offset: int, min_bytes: int = 1) -> Message:
        wanted = {"Topic": self.name, "Partitions": [{"Partition": 0, "FetchOffset": offset, "PartitionMaxBytes": 1 << 20}]}
        request = {"ReplicaId": -1, "MaxWaitMs": 500, "MinBytes": min_bytes, "Topics": [wanted]}
        return raw.at_leader(self.cluster, self.name, 0, "Fetch", 11, request, retried=())

    def state(self) -> dict[str, Any]:
        return self.cluster.query("topic", "describe", self.name)[0]["partitions"][0]

    def move(self, *replicas: int) -> None:
        """Reassigns the partition, and makes the first replica its leader."""
        def has_moved() -> bool:
            self.cluster.run("topic", "elect-leaders", self.name, "--yes")
            state = self.state()
            return state["leader"] == replicas[0] and set(state["isr"]) == set(state["replicas"]) == set(replicas)

        self.cluster.semel("topic", "reassign", self.name, "--partition=0", f"--replicas={','.join(map(str, replicas))}", "--yes")
        until(f"the move of {self.name} to {replicas}", has_moved, 0.5)

    def expected(self, start: int = 0, committed: bool = True) -> list[Record]:
        return sorted(one for one in self.records if one.offset >= max(start, self.start) and not (committed and one in self.aborted))

    def read(self, start: int = OFFSET_BEGINNING, committed: bool = True, settings: dict[str, object] | None = None) -> list[Record]:
        """Any error that librdkafka does not retry by itself fails the scenario."""
        records, unread, deadline = [], set(self.partitions), time.monotonic() + TIMEOUT_S
        own = {"enable.partition.eof": True, "isolation.level": "read_committed" if committed else "read_uncommitted"}
        with clients.consumer(self.cluster, "checker", own | (settings or {})) as reader:
            reader.list_topics(self.name, TIMEOUT_S)
            reader.assign([TopicPartition(self.name, partition, start) for partition in unread])
            while unread:
                assert time.monotonic() < deadline, f"a read of {self.name} {unread} from {start} stops after {len(records)} records"
                if (got := reader.poll(1)) is None:
                    continue
                if got.error() and got.error().code() == KafkaError._PARTITION_EOF:
                    unread.discard(got.partition())
                else:
                    records.append(Record.of(got))
        return sorted(records, key=lambda record: record.partition)

    def check(self, start: int = OFFSET_BEGINNING, committed: bool = True, settings: dict[str, object] | None = None) -> None:
        clients.check_equal(f"{self.name} from {start}", self.expected(start, committed), self.read(start, committed, settings))
        assert (found := self.offset(EARLIEST)) == self.start, f"{self.name} starts at {found}, not at {self.start}"


def await_sweep(cluster: Deployment) -> None:
    """Returns when objects that became garbage after this call have been deleted. An earlier, wrong deletion has then happened too."""
    topic = Topic(cluster, f"garbage-{next(SERIALS)}", replicas=[node.number for node in cluster.running_brokers()])
    topic.fill(1)
    assert topic.objects()
    cluster.semel("topic", "delete", topic.name, "--yes")
    cluster.semel("topic", "purge", topic.name, "--yes")
    until("the deletion of a purged topic's objects", lambda: not topic.objects())
