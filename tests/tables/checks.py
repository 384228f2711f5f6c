"""Compares what the servers return with the model, and counts what the cleaner and retention have removed."""
import time
from collections import defaultdict
from collections.abc import Iterable

from tests.rig import CheckError
from tests.rig.wire.client import TRANSACTION

from . import attempts, reader
from .model import Log, compare, table
from .producer import Producer
from .servers import TableClient
from .topics import POLICIES, RETENTION_MS


class Checker:
    def __init__(self, client: TableClient) -> None:
        self.client = client
        # By the kind of record.
        self.removed: defaultdict[str, set[tuple[Log, int]]] = defaultdict(set)

    def check_log(self, log: Log) -> None:
        snapshot = self.read_settled(log)
        self.check_start(log, snapshot)
        expected, found = log.committed(snapshot.last_stable_offset), set(snapshot.records)
        if extra := found - set(expected):
            raise CheckError(f"{log} returns {len(extra)} records that were not committed, such as {min(extra)}")
        compare(str(log), table(snapshot.records), table(expected))
        if snapshot.records != [record for record in expected if record in found or POLICIES[log.topic] == "delete"]:
            raise CheckError(f"{log} loses, repeats or reorders records")
        last, stored = {record.key: record for record in expected}, found | set(snapshot.aborted)
        for write in log.writes:
            if log.start <= write.record.offset < snapshot.last_stable_offset and write.record not in stored:
                kind = "aborted" if write.outcome == "aborted" else "tombstone" if last[write.record.key] == write.record else "superseded"
                self.removed[kind].add((log, write.record.offset))

    def read_settled(self, log: Log) -> reader.Snapshot:
        """The last stable offset may lag after a restart or a transaction's end. It must come to where the model has it."""
        first_open = log.first_open()
        for _ in attempts(f"the last stable offset of {log} to reach {'the end' if first_open is None else first_open}"):
            snapshot = reader.read(self.client, log)
            expected = snapshot.high_watermark if first_open is None else max(first_open, snapshot.log_start_offset)
            if snapshot.last_stable_offset > max(expected, log.start):
                raise CheckError(f"{log} is stable to offset {snapshot.last_stable_offset}, but a transaction is open from {first_open}")
            if snapshot.last_stable_offset >= expected and snapshot.high_watermark >= log.end():
                break
        return snapshot

    def check_start(self, log: Log, snapshot: reader.Snapshot) -> None:
        """The time at which retention moves the log start is the server's choice. The model follows if the move is allowed."""
        start, policy = snapshot.log_start_offset, POLICIES[log.topic]
        # Kafka stores its log start offset only now and then, so a kill undoes DeleteRecords.
        if start < log.deleted_to and self.client.is_semel:
            raise CheckError(f"{log} starts at offset {start} after DeleteRecords to {log.deleted_to}")
        if policy == "compact":
            return
        current = table(log.committed(log.end()))
        for write in log.writes:
            offset, key, value = write.record
            if log.start <= offset < start and (policy == "delete" or (key, value) in current.items()):
                if write.timestamp_ms + RETENTION_MS > time.time() * 1000:
                    raise CheckError(f"retention has removed offset {offset} of {log} too early")
                self.removed["expired"].add((log, offset))
        log.start = max(log.start, start)

    def check_transactional_ids(self, producers: Iterable[Producer], ids: list[str]) -> None:
        """Those of the `ids` that no producer has must be unknown."""
        expected = {one.transactional_id: (one.producer_id, one.producer_epoch, one.state) for one in producers if one.transactional_id}
        compare("DescribeTransactions", self.describe(ids), expected)

    def describe(self, ids: list[str]) -> dict[str, tuple[int, int, str]]:
        """Waits until the transactions that were ended have their markers. All ids are in one shard."""
        for _ in attempts("the markers of ended transactions"):
            states = self.client.call((TRANSACTION, ids[0]), "DescribeTransactions", 0, {"TransactionalIds": ids},
                                      ["TRANSACTIONAL_ID_NOT_FOUND"])["TransactionStates"]
            if not any(one["TransactionState"].startswith("Prepare") for one in states):
                break
        return {one["TransactionalId"]: (one["ProducerId"], one["ProducerEpoch"], one["TransactionState"])
                for one in states if not one["ErrorCode"]}
