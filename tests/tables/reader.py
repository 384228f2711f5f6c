"""A read_committed consumer, which drops aborted records by the rule of Kafka's Java client."""
from dataclasses import dataclass, field

from tests.rig import CheckError
from tests.rig.wire import batches
from tests.rig.wire.client import Client
from tests.rig.wire.codec import Message

from . import attempts
from .model import Log, Record

ABORT_MARKER = "\0\0\0\0"


@dataclass
class Snapshot:
    log_start_offset: int
    last_stable_offset: int = 0
    high_watermark: int = 0
    records: list[Record] = field(default_factory=list)
    aborted: list[Record] = field(default_factory=list)


def read(client: Client, log: Log) -> Snapshot:
    """Reads until two scans agree. Tombstones expire so soon here that the cleaner may rightly overtake a single scan."""
    for _ in attempts(f"two complete and equal reads of {log}"):
        if (snapshot := scan(client, log)) and snapshot == scan(client, log):
            return snapshot
    raise AssertionError


def scan(client: Client, log: Log) -> Snapshot | None:
    """None if it cannot reach the end, as when retention has overtaken it."""
    earliest = {"ReplicaId": -1, "Topics": [{"Name": log.topic, "Partitions": [{"PartitionIndex": log.index, "Timestamp": -2}]}]}
    snapshot = Snapshot(client.call(log, "ListOffsets", 7, earliest)["Topics"][0]["Partitions"][0]["Offset"])
    position = max(log.start, snapshot.log_start_offset)
    while True:
        topic = {"Topic": log.topic, "Partitions": [{"Partition": log.index, "FetchOffset": position, "PartitionMaxBytes": 1 << 20}]}
        response = client.call(log, "Fetch", 12, {"IsolationLevel": 1, "Topics": [topic]}, ["OFFSET_OUT_OF_RANGE"])
        fetched = response["Responses"][0]["Partitions"][0]
        if fetched["ErrorCode"]:
            return None
        snapshot.last_stable_offset, snapshot.high_watermark = fetched["LastStableOffset"], fetched["HighWatermark"]
        before, position = position, consume(fetched, position, snapshot)
        if position >= snapshot.last_stable_offset:
            return snapshot
        if position == before:
            # Kafka returns nothing if all batches from here to an open transaction were removed.
            return snapshot if snapshot.last_stable_offset < snapshot.high_watermark else None


def consume(fetched: Message, position: int, snapshot: Snapshot) -> int:
    """Adds the records of one fetch, and returns the next position."""
    ahead = sorted((one["FirstOffset"], one["ProducerId"]) for one in fetched["AbortedTransactions"] or [])
    aborting = set()
    for batch in batches.decode(fetched["Records"] or b""):
        if not batch["CrcIsRight"]:
            raise CheckError(f"the batch at offset {batch['BaseOffset']} has a wrong checksum")
        end = batch["BaseOffset"] + batch["LastOffsetDelta"] + 1
        while ahead and ahead[0][0] < end:
            aborting.add(ahead.pop(0)[1])
        records = [parse(entry) for entry in batch["Entries"] if entry["Offset"] >= position]
        if batch["Attributes"] & batches.CONTROL:
            if records and records[0].key == ABORT_MARKER:
                aborting.discard(batch["ProducerId"])
        elif batch["Attributes"] & batches.TRANSACTIONAL and batch["ProducerId"] in aborting:
            snapshot.aborted += records
        else:
            snapshot.records += records
        position = max(position, end)
    return position


def parse(entry: Message) -> Record:
    key, value = batches.key_and_value(entry)
    return Record(entry["Offset"], (key or b"").decode("latin-1"), None if value is None else value.decode("latin-1"))
