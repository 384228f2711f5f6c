"""What readers must get: a list of everything that was written, and the dict that it folds to. Nothing here is ever compacted."""
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Literal, NamedTuple
from uuid import UUID

from tests.rig import CheckError
from tests.rig.wire.client import Partition


class Record(NamedTuple):
    """A value of None is a tombstone."""

    offset: int
    key: str
    value: str | None


@dataclass
class Write:
    record: Record
    outcome: Literal["open", "committed", "aborted"]
    timestamp_ms: int = 0


@dataclass(eq=False)
class Log(Partition):
    """A partition of one topic id. A topic that is created again has new logs."""

    topic_id: UUID | None = None
    writes: list[Write] = field(default_factory=list)
    # The highest log start offset that was seen, and the highest that DeleteRecords has asked for.
    start: int = 0
    deleted_to: int = 0

    def end(self) -> int:
        return self.writes[-1].record.offset + 1 if self.writes else 0

    def first_open(self) -> int | None:
        return next((write.record.offset for write in self.writes if write.outcome == "open"), None)

    def committed(self, below: int) -> list[Record]:
        return [write.record for write in self.writes if write.outcome == "committed" and self.start <= write.record.offset < below]


def table(records: Iterable[Record]) -> dict[str, str]:
    last = {record.key: record.value for record in records}
    return {key: value for key, value in last.items() if value is not None}


def compare(what: str, found: Mapping[str, object], expected: Mapping[str, object]) -> None:
    wrong = [f"{key} is {found.get(key, 'absent')}, not {expected.get(key, 'absent')}"
             for key in sorted({*found, *expected}) if found.get(key) != expected.get(key)]
    if wrong:
        raise CheckError(f"{what} differs from the model in {len(wrong)} keys: {'; '.join(wrong[:4])}")
