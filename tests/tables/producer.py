"""An idempotent or transactional producer, which enters what it writes in the model."""
import time
from collections import Counter
from collections.abc import Sequence

from tests.rig import CheckError
from tests.rig.wire import batches
from tests.rig.wire.client import TRANSACTION, errors
from tests.rig.wire.codec import Message

from .model import Log, Record, Write
from .servers import TableClient
from .topics import POLICIES


class Producer:
    """With `is_v2` it speaks transaction.version 2 (KIP-890): partitions join by their first write, and each end raises the epoch."""

    def __init__(self, client: TableClient, transactional_id: str | None = None, is_v2: bool = False) -> None:
        self.client, self.transactional_id, self.is_v2 = client, transactional_id, is_v2
        self.coordinator = (TRANSACTION, transactional_id) if transactional_id else None
        self.sequences: Counter[Log] = Counter()
        self.pending: dict[Log, list[Write]] = {}
        # Restored logs with undecided records of this producer. They refuse further ones until its transaction ends.
        self.barred: set[Log] = set()
        self.restart()

    def restart(self) -> None:
        """As a new instance of the application would. That aborts an open transaction."""
        request = {"TransactionalId": self.transactional_id, "TransactionTimeoutMs": 900_000}
        self.adopt(self.client.call(self.coordinator, "InitProducerId", 4, request))
        self.settle("Empty")

    def write(self, log: Log, pairs: Sequence[tuple[str, str | None]], codec: str = "none") -> None:
        if self.transactional_id and not self.is_v2 and log not in self.pending:
            request = self.identity() | {"Topics": [{"Name": log.topic, "Partitions": [log.index]}]}
            self.client.call(self.coordinator, "AddPartitionsToTxn", 3, {f"V3AndBelow{name}": value for name, value in request.items()})
        now_ms = int(time.time() * 1000)
        records = tuple(batches.Record(key.encode(), None if value is None else value.encode(), 0) for key, value in pairs)
        batch = batches.Batch(records, codec, transactional=bool(self.transactional_id))
        data = batches.encode(batch, now_ms, self.producer_id, self.producer_epoch, self.sequences[log])
        # A restarted Kafka has forgotten the sequence of a producer whose batches retention has removed.
        may_forget = not self.client.is_semel and self.sequences[log] and "delete" in POLICIES.get(log.topic, "")
        allowed = ["OUT_OF_ORDER_SEQUENCE_NUMBER"] if may_forget else []
        response = self.client.call(log, "Produce", 12 if self.is_v2 else 11, {
            "TransactionalId": self.transactional_id, "Acks": -1, "TimeoutMs": 5000,
            "TopicData": [{"Name": log.topic, "PartitionData": [{"Index": log.index, "Records": data}]}]}, allowed)
        if errors(response):
            self.sequences[log] = 0
            self.write(log, pairs, codec)
            return
        base_offset = response["Responses"][0]["PartitionResponses"][0]["BaseOffset"]
        if base_offset < log.end():
            raise CheckError(f"{log} acknowledges offset {base_offset} after offset {log.end() - 1}")
        self.sequences[log] += len(pairs)
        for offset, (key, value) in enumerate(pairs, base_offset):
            self.enter(log, Record(offset, key, value), now_ms)

    def end(self, commit: bool) -> None:
        if not self.pending:
            return
        response = self.client.call(self.coordinator, "EndTxn", 5 if self.is_v2 else 3, self.identity() | {"Committed": commit})
        if self.is_v2:
            self.adopt(response)
        self.settle("CompleteCommit" if commit else "CompleteAbort")

    def identity(self) -> Message:
        return {"TransactionalId": self.transactional_id, "ProducerId": self.producer_id, "ProducerEpoch": self.producer_epoch}

    def adopt(self, response: Message) -> None:
        self.producer_id, self.producer_epoch = response["ProducerId"], response["ProducerEpoch"]
        self.sequences.clear()

    def enter(self, log: Log, record: Record, timestamp_ms: int = 0) -> None:
        write = Write(record, "open" if self.transactional_id else "committed", timestamp_ms)
        log.writes.append(write)
        if self.transactional_id:
            self.state = "Ongoing"
            self.pending.setdefault(log, []).append(write)

    def settle(self, state: str) -> None:
        for writes in self.pending.values():
            for write in writes:
                write.outcome = "committed" if state == "CompleteCommit" else "aborted"
        self.state, self.pending, self.barred = state, {}, set()
