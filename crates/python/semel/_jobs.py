"""What a handler gets, and how what it returns or raises becomes a settlement."""
import inspect
import json
import threading
import traceback
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any

from . import _wire
from ._durations import millis, seconds
from ._records import Record, encode_all

Result = Iterable[Record] | Record | None
type Settlement = _wire.jobs.Ack | _wire.jobs.Nack | _wire.jobs.Release
# The server keeps this much of an error.
_ERROR_BYTES, _SUMMARY_BYTES = 4096, 1024


@dataclass(frozen=True, kw_only=True)
class Job:
    """One attempt at a record of the queue. The defaults are for tests of handlers."""

    id: str = ""
    """`TOPIC/PARTITION/OFFSET`."""
    attempt: int = 1
    """1, plus the number of the job's failures."""
    idempotency_key: str = ""
    """For side effects: the same in every attempt, and different for every other job."""
    topic: str = ""
    timestamp_ms: int = 0
    key: bytes | None = None
    value: bytes | None = field(default=None, repr=False)
    headers: tuple[tuple[str, bytes | None], ...] = field(default=(), repr=False)
    cancelled: threading.Event = field(default_factory=threading.Event, repr=False, compare=False)
    """Set when the lease is lost, or the time limit or the shutdown timeout has passed. The handler's result is then ignored."""

    @property
    def text(self) -> str:
        """The value, decoded as UTF-8."""
        if self.value is None:
            raise ValueError(f"the value of job {self.id} is null")
        return self.value.decode()

    def json(self) -> Any:
        """The value, parsed as JSON."""
        return json.loads(self.text)


class Retry(Exception):
    """Raised by a handler: the attempt has failed. The next one is `after` so many seconds, or after the queue's backoff."""

    after: float | None = None

    def __init__(self, reason: str = "", after: float | None = None) -> None:
        super().__init__(reason)
        self.after = None if after is None else seconds("after", after)


class Fail(Exception):
    """Raised by a handler: the job is dead, without further attempts."""


class Postpone(Exception):
    """Raised by a handler: the job runs again after `delay` seconds. This is not a failure."""

    delay: float = 0

    def __init__(self, delay: float) -> None:
        super().__init__(delay)
        self.delay = seconds("the delay", delay)


def decode(job: _wire.jobs.Job) -> Job:
    record = job.record
    return Job(id=job.id, attempt=job.attempt, idempotency_key=job.idempotency_key, topic=record.position.topic,
               timestamp_ms=record.timestamp_ms, key=record.key if record.HasField("key") else None,
               value=record.value if record.HasField("value") else None,
               headers=tuple((header.key, header.value if header.HasField("value") else None) for header in record.headers))


def returned(result: object) -> Settlement:
    """Raises an exception if `result` is nothing that a handler may return."""
    if result is None:
        return _wire.jobs.Ack()
    if isinstance(result, Record):
        result = [result]
    if inspect.iscoroutine(result):
        result.close()
        raise TypeError("the handler returned a coroutine: await it, in a handler of semel.AsyncClient")
    if isinstance(result, str | bytes | Mapping) or not isinstance(result, Iterable):
        raise TypeError(f"a handler must return None, a semel.Record or a list of them, not {type(result).__name__}")
    return _wire.jobs.Ack(outputs=encode_all(result))


def raised(error: BaseException) -> Settlement:
    if isinstance(error, Postpone):
        return _wire.jobs.Release(delay_ms=millis("the delay", error.delay))
    delay_ms = millis("after", error.after) if isinstance(error, Retry) else None
    return _wire.jobs.Nack(error=_describe(error), delay_ms=delay_ms, dead=isinstance(error, Fail))


def _describe(error: BaseException) -> str:
    """`Type: message` on one line, then the traceback. A long traceback loses its beginning, as the cause is at its end."""
    try:
        message = " ".join(str(error).split())
    except Exception:
        message = "(its message cannot be printed)"
    summary = f"{type(error).__name__}: {message}".removesuffix(": ").encode(errors="backslashreplace")[:_SUMMARY_BYTES]
    trace = "".join(traceback.format_exception(error)).rstrip().encode(errors="backslashreplace") if error.__traceback__ else b""
    return (summary + b"\n" + trace[len(summary) + 1 - _ERROR_BYTES:]).decode(errors="ignore").rstrip()
