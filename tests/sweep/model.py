"""The reference model: what clients were told. It knows nothing of Semel."""
import dataclasses
from collections.abc import Iterable


@dataclasses.dataclass(frozen=True)
class Record:
    key: bytes
    value: bytes | None
    timestamp: int

    def __str__(self) -> str:
        return f"{self.key.decode(errors='replace')}={(self.value or b'null').rstrip(b'.').decode(errors='replace')}"


@dataclasses.dataclass(frozen=True)
class Finding:
    """A difference from the model. One that is not `final` may pass: an error, or a log that ends early."""

    text: str
    final: bool = False
    # Whether records are missing, and none is wrong.
    is_loss: bool = False


@dataclasses.dataclass
class Log:
    """One partition."""

    is_compacted: bool = False
    start: int = 0
    # Every offset that was acknowledged is below this, also in aborted transactions.
    end: int = 0
    committed: dict[int, Record] = dataclasses.field(default_factory=dict)
    # Sent, with an unknown outcome.
    undecided: set[Record] = dataclasses.field(default_factory=set)
    # Stored under an idempotency key, so never stored again.
    keyed: list[Record] = dataclasses.field(default_factory=list)
    # Whether the operator was told of a loss, and accepted it. Records from before may then be missing.
    forgiven: set[Record] = dataclasses.field(default_factory=set)

    def acknowledge(self, offset: int) -> Finding | None:
        if offset < self.end:
            return Finding(f"offset {offset} was acknowledged, though offsets up to {self.end - 1} had been given out", final=True)
        self.end = offset + 1
        return None

    def accept_loss(self) -> None:
        self.forgiven |= set(self.committed.values())
        self.committed, self.keyed, self.start, self.end = {}, [], 0, 0

    def expected(self, start: int = 0) -> dict[int, Record]:
        return {offset: record for offset, record in sorted(self.committed.items()) if offset >= max(start, self.start)}

    def compare(self, served: list[tuple[int, Record]], is_whole: bool, start: int = 0) -> Finding | None:
        """Judges what a read_committed consumer got from `start` on; `is_whole` if it reached the end."""
        expected, got = self.expected(start), dict(served)
        if [offset for offset, _ in served] != sorted(got):
            return Finding(f"offsets are out of order: {[offset for offset, _ in served]}", final=True)
        for offset, record in served:
            if expected.get(offset) == record or record in self.forgiven or (record in self.undecided and offset not in expected):
                continue
            if offset in expected:
                return Finding(f"offset {offset} has {record}, not {expected[offset]}", final=True)
            what = "was deleted" if offset < self.start else "is a duplicate" if record in self.keyed else "was never committed there"
            return Finding(f"offset {offset} has {record}, which {what}", final=True)
        if len({record for _, record in served}) < len(served):
            return Finding("a record is stored twice", final=True)
        needed = latest(expected.items()) if self.is_compacted else expected
        missing = [offset for offset, record in needed.items() if offset not in got and record.value is not None]
        if skipped := [offset for offset in missing if offset < max(got, default=-1)]:
            return Finding(f"a reader passes over the offsets {skipped} without an error", final=True, is_loss=True)
        if missing and is_whole:
            return Finding(f"the log ends before the offsets {missing}")
        if self.is_compacted and is_whole:
            deleted = {record.key: offset for offset, record in needed.items() if record.value is None}
            for offset, record in latest(served).items():
                if record.value is not None and offset < deleted.get(record.key, -1):
                    return Finding(f"{record} is back, though its key was deleted", final=max(got) > deleted[record.key])
        return None


def latest(records: Iterable[tuple[int, Record]]) -> dict[int, Record]:
    """The last record of each key."""
    return dict(sorted({record.key: (offset, record) for offset, record in records}.values()))


@dataclasses.dataclass
class Model:
    # By `topic-partition`.
    logs: dict[str, Log] = dataclasses.field(default_factory=dict)
    # Each topic's settings, and each group's offsets, with all values that they may have: several after an unknown outcome.
    topics: dict[str, dict[str, set[str]]] = dataclasses.field(default_factory=dict)
    offsets: dict[tuple[str, str], set[int]] = dataclasses.field(default_factory=dict)
    replicas: dict[str, set[int]] = dataclasses.field(default_factory=dict)
    # The records of each transaction with an unknown outcome: all of them count, or none.
    undecided: list[dict[str, Record]] = dataclasses.field(default_factory=list)
    serial: int = 0

    def next_serial(self) -> int:
        self.serial += 1
        return self.serial
