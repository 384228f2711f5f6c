"""The client that writes a trial's input and reads its output: librdkafka, which none of the tools under test uses."""
import dataclasses
from collections.abc import Mapping

from tests.rig import library

PARTITIONS = 3
TIMEOUT_S = 60
COMMITTED, UNCOMMITTED = "read_committed", "read_uncommitted"


class TrialError(Exception):
    """The reason why a trial failed."""


@dataclasses.dataclass(frozen=True, order=True)
class Record:
    partition: int
    offset: int
    value: bytes


class Witness:
    """A user's connection to one cluster."""

    def __init__(self, bootstrap: str, login: Mapping[str, str] | None = None) -> None:
        self.kafka, self.requests = library("confluent_kafka"), library("confluent_kafka.admin")
        # Brokers are killed on purpose, so lost connections are not logged.
        self.config = {"bootstrap.servers": bootstrap, "reconnect.backoff.max.ms": 200, "topic.metadata.refresh.interval.ms": 1000,
                       "log_level": 0, **(login or {})}
        self.admin = self.requests.AdminClient(self.config)

    def create(self, topic: str, settings: Mapping[str, str] | None = None) -> None:
        new = self.requests.NewTopic(topic, PARTITIONS, config=dict(settings or {}))
        self.admin.create_topics([new])[topic].result(TIMEOUT_S)

    def ends(self, topic: str, isolation: str) -> list[int] | None:
        """Each partition's last stable offset or high watermark; None while the cluster does not answer."""
        partitions = {self.kafka.TopicPartition(topic, partition): self.requests.OffsetSpec.latest() for partition in range(PARTITIONS)}
        found = self.admin.list_offsets(partitions, isolation_level=self.kafka.IsolationLevel[isolation.upper()], request_timeout=2)
        try:
            return [found[partition].result().offset for partition in partitions]
        except self.kafka.KafkaException:
            return None

    def has_open_transaction(self, topic: str) -> bool:
        # In this order, a transaction that commits between the two requests does not look open.
        written, stable = self.ends(topic, UNCOMMITTED), self.ends(topic, COMMITTED)
        return written is not None and stable is not None and any(low < high for low, high in zip(stable, written, strict=True))

    def is_settled(self, topic: str) -> bool:
        stable = self.ends(topic, COMMITTED)
        return stable is not None and stable == self.ends(topic, UNCOMMITTED)


class Writer:
    """Writes number N to partition N % 3 of a topic, with that partition as its key. It ends up at offset N // 3.

    Each record has an `idempotency-key` header. Tools copy it to other records, so with nothing set it must be data to the broker.
    """

    def __init__(self, witness: Witness, topic: str) -> None:
        self.topic = topic
        self.errors: list[str] = []
        self.producer = witness.kafka.Producer({**witness.config, "enable.idempotence": True, "on_delivery": self.delivered})

    def delivered(self, error: object, _record: object) -> None:
        if error:
            self.errors.append(str(error))

    def write(self, numbers: range) -> None:
        for number in numbers:
            partition, headers = number % PARTITIONS, {"idempotency-key": str(number)}
            self.producer.produce(self.topic, str(number), str(partition), partition=partition, headers=headers)
        self.producer.poll(0)

    def flush(self) -> None:
        if self.producer.flush(TIMEOUT_S) or self.errors:
            raise TrialError(f"the input was not acknowledged: {self.errors[:1] or 'timed out'}")


class Reader:
    """Reads a topic from its start, in no group."""

    def __init__(self, witness: Witness, topic: str, isolation: str) -> None:
        self.kafka = witness.kafka
        self.records: list[Record] = []
        self.at_end: set[int] = set()
        self.consumer = self.kafka.Consumer({**witness.config, "group.id": "witness", "enable.auto.commit": False, "check.crcs": True,
                                             "isolation.level": isolation, "enable.partition.eof": True, "fetch.wait.max.ms": 100})
        self.consumer.assign([self.kafka.TopicPartition(topic, partition, 0) for partition in range(PARTITIONS)])

    def poll(self, wait_s: float = 0) -> list[Record]:
        """The records that have arrived since the last call."""
        known = len(self.records)
        for message in self.consumer.consume(10_000, wait_s):
            if not message.error():
                self.records.append(Record(message.partition(), message.offset(), message.value()))
            elif message.error().code() == self.kafka.KafkaError._PARTITION_EOF:
                self.at_end.add(message.partition())
        return self.records[known:]

    def close(self) -> None:
        self.consumer.close()


def read_all(witness: Witness, topic: str, isolation: str = COMMITTED) -> list[Record]:
    """A topic as a new reader gets it, ordered by partition and offset."""
    reader = Reader(witness, topic, isolation)
    try:
        for _ in range(TIMEOUT_S * 10):
            reader.poll(0.1)
            if len(reader.at_end) == PARTITIONS:
                return sorted(reader.records)
        raise TrialError(f"{topic} could not be read to its end in {TIMEOUT_S} s")
    finally:
        reader.close()
