"""Records to publish, and their encoding."""
import json
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import KW_ONLY, dataclass

from . import _wire

Headers = Mapping[str, bytes | str | None] | Sequence[tuple[str, bytes | str | None]]
RECORDS_MAX = 10_000


@dataclass(frozen=True)
class Record:
    """A record to store. A `value` of bytes is stored as it is, a str as UTF-8, None as null, and anything else as JSON."""

    topic: str
    value: object
    _: KW_ONLY
    key: bytes | str | None = None
    headers: Headers = ()
    idempotency_key: str | None = None


@dataclass(frozen=True)
class Published:
    """Where a record is stored. If it is a `duplicate` by its idempotency key, this is the position of the original.

    The offset is -1 if a Kafka client has stored the original in another partition.
    """

    topic: str
    partition: int
    offset: int
    duplicate: bool


def encode_all(records: Iterable[Record]) -> list[_wire.messaging.PublishRecord]:
    if isinstance(records, str | bytes | Mapping) or not isinstance(records, Iterable):
        raise TypeError(f"expected a list of semel.Record, not {type(records).__name__}")
    encoded: list[_wire.messaging.PublishRecord] = []
    for record in records:
        if len(encoded) == RECORDS_MAX:
            raise ValueError(f"more than {RECORDS_MAX} records at once")
        encoded.append(_encode(record))
    return encoded


def _encode(record: Record) -> _wire.messaging.PublishRecord:
    if not isinstance(record, Record):
        raise TypeError(f"expected a semel.Record, not {type(record).__name__}")
    if not isinstance(record.topic, str) or not record.topic:
        raise TypeError(f"a record's topic must be a name, not {record.topic!r}")
    if record.idempotency_key is not None and (not isinstance(record.idempotency_key, str) or not record.idempotency_key):
        raise TypeError(f"an idempotency key must be a str that is not empty, not {record.idempotency_key!r}")
    value = record.value
    if not isinstance(value, bytes | bytearray | memoryview | str | None):
        value = json.dumps(value, ensure_ascii=False, allow_nan=False, separators=(",", ":"))
    pairs = record.headers.items() if isinstance(record.headers, Mapping) else record.headers
    return _wire.messaging.PublishRecord(
        topic=record.topic, key=_bytes("a record's key", record.key), value=_bytes("a record's value", value),
        headers=[_header(pair) for pair in pairs], idempotency_key=record.idempotency_key)


def _header(pair: object) -> _wire.log.Header:
    if not isinstance(pair, tuple | list) or len(pair) != 2 or not isinstance(pair[0], str):
        raise TypeError("headers must be a dict or a list of (name, value) pairs, and their names must be str")
    return _wire.log.Header(key=pair[0], value=_bytes(f"the header {pair[0]!r}", pair[1]))


def _bytes(what: str, value: object) -> bytes | None:
    if isinstance(value, str):
        return value.encode()
    if isinstance(value, bytes | bytearray | memoryview):
        return bytes(value)
    if value is None:
        return None
    raise TypeError(f"{what} must be bytes, str or None, not {type(value).__name__}")
