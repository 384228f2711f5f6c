"""What a topic must hold, and a producer that writes exact batches to both the topic and that model."""
import time
from dataclasses import dataclass, field
from itertools import zip_longest

from tests.rig.wire import batches

from . import await_no
from .cluster import Admin, Record


@dataclass
class Log:
    topic: str
    records: list[Record] = field(default_factory=list)
    aborted: list[Record] = field(default_factory=list)
    markers: list[Record] = field(default_factory=list)
    idempotency_keys: set[str] = field(default_factory=set)

    def compact(self) -> None:
        self.records = sorted({record.key: record for record in self.records}.values())
        self.aborted = []


class Writer:
    """An idempotent producer. A word is an idempotency key: `k=v` has that key and value, `k=` is a tombstone, and `k` means `k=k`."""

    def __init__(self, admin: Admin, log: Log, is_transactional: bool = False) -> None:
        self.admin, self.log, self.sequence = admin, log, 0
        self.name = log.topic if is_transactional else None
        if is_transactional:
            admin.call("FindCoordinator", 2, {"Key": self.name, "KeyType": 1})
        given = admin.call("InitProducerId", 1, {"TransactionalId": self.name, "TransactionTimeoutMs": 600_000})
        self.id, self.epoch = given["ProducerId"], given["ProducerEpoch"]

    def send(self, *lines: str, codec: str = "none") -> None:
        """A batch for each line. Only the last one waits for the replicas."""
        for number, line in enumerate(lines, 1):
            sent: list[batches.Record] = []
            new: dict[int, batches.Record] = {}
            for word in line.split():
                record = record_of(word)
                if word not in self.log.idempotency_keys:
                    self.log.idempotency_keys.add(word)
                    new[len(sent)] = record
                elif not self.admin.checks_keys:
                    continue
                sent.append(record)
            if sent:
                base = self.produce(batches.Batch(tuple(sent), codec, transactional=bool(self.name)), -1 if number == len(lines) else 1)
                self.log.records += [Record(base + index, one.key or b"", one.value or b"") for index, one in new.items()]

    def transact(self, *lines: str, commits: bool) -> None:
        log = self.log
        count, keys = len(log.records), set(log.idempotency_keys)
        identity = {"TransactionalId": self.name, "ProducerId": self.id, "ProducerEpoch": self.epoch}
        request = identity | {"Topics": [{"Name": log.topic, "Partitions": [0]}]}
        self.admin.call("AddPartitionsToTxn", 1, {f"V3AndBelow{name}": value for name, value in request.items()},
                        "ResultsByTopicV3AndBelow", "ResultsByPartition")
        for line in lines:
            self.send(line)
        marker = self.admin.end(log.topic)
        self.admin.call("EndTxn", 1, identity | {"Committed": commits})
        await_no(lambda: "" if self.admin.end(log.topic) > marker else f"{log.topic} gets no marker")
        log.markers.append(Record(marker, commits.to_bytes(4), b""))
        if not commits:
            log.aborted += log.records[count:]
            log.records, log.idempotency_keys = log.records[:count], keys

    def produce(self, batch: batches.Batch, acks: int) -> int:
        data = batches.encode(batch, int(time.time() * 1000), self.id, self.epoch, self.sequence)
        self.sequence += len(batch.records)
        topic = {"Name": self.log.topic, "PartitionData": [{"Records": data}]}
        request = {"TransactionalId": self.name, "Acks": acks, "TimeoutMs": 30_000, "TopicData": [topic]}
        return int(self.admin.call("Produce", 7, request, "Responses", "PartitionResponses")["BaseOffset"])


def record_of(word: str) -> batches.Record:
    parts = word.encode().split(b"=")
    return batches.Record(parts[0], parts[-1] or None, 0, ((b"idempotency-key", word.encode()),))


def difference(topic: str, found: list[Record], expected: list[Record]) -> str:
    """The first one, or no text."""
    for one, other in zip_longest(found, expected, fillvalue="nothing"):
        if one != other:
            return f"{topic} gives {one} in place of {other}"
    return ""
