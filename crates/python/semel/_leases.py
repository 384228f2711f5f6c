"""The decisions of a worker: how many jobs to ask for, what to settle when, and when to end. It has no threads, calls or clock."""
import enum
import logging
import math
from collections.abc import Callable
from dataclasses import dataclass

from . import _wire
from ._durations import backoff
from ._errors import Error
from ._jobs import Job, Settlement, decode, raised
from ._records import RECORDS_MAX

_RECEIVE_MAX = _RECEIPTS_MAX = _REPEATED_MAX = 1000
_BATCH_BYTES = 4 << 20
# How long the last settlements may take, after the shutdown timeout and after a demand to stop at once.
_FLUSH_S, _HURRIED_FLUSH_S = 3.0, 1.5
# A worker tolerates this many cancelled handlers that still run, or twice its concurrency: one outage can cancel all its handlers.
_ABANDONED_MIN = 16
# Without a timeout, a handler that hangs keeps its job for ever.
_SLOW_HANDLER_S = 600.0
_log = logging.getLogger("semel")


class Batch(enum.Enum):
    """One Settle of each kind is in flight at most. Outputs can wait long for a partition, and extensions must not wait behind them."""

    OUTPUTS = enum.auto()
    OTHERS = enum.auto()


@dataclass(eq=False)
class Lease:
    job: Job
    receipt: str
    duration: float
    extend_at: float
    time_limit_at: float = math.inf
    slow_at: float = math.inf
    interrupt: Callable[[], object] = lambda: None
    # None while the handler runs.
    settlement: Settlement | None = None
    settle_at: float = 0.0
    retries: int = 0
    # It was in a request that was refused as a whole, and may be the cause.
    is_suspect: bool = False
    # Its handler was cancelled, and holds no slot.
    is_abandoned: bool = False

    def batch(self) -> Batch:
        return Batch.OUTPUTS if isinstance(self.settlement, _wire.jobs.Ack) and self.settlement.outputs else Batch.OTHERS

    def due(self, batch: Batch) -> float:
        """When it next belongs into a request of this kind."""
        if self.settlement is not None and self.batch() is batch:
            return self.settle_at
        return self.extend_at if batch is Batch.OTHERS else math.inf


class Leases:
    def __init__(self, queue: str, concurrency: int, shutdown_timeout: float, timeout: float | None) -> None:
        self.queue, self._concurrency, self._shutdown_timeout, self._timeout = queue, concurrency, shutdown_timeout, timeout
        # Until their settlement is stored or they are lost, by receipt.
        self.held: dict[str, Lease] = {}
        # The handlers that hold a slot, and those that go on after they were cancelled.
        self.handlers = self.abandoned = 0
        self.error: Exception | None = None
        self._is_receiving, self._receive_at, self._receive_failures = False, 0.0, 0
        self._in_flight: dict[Batch, _wire.jobs.SettleRequest] = {}
        self._cancel_at = self._end_at = math.inf
        self._warn_at = 0.0

    def stop(self, now: float, *, at_once: bool = False) -> None:
        grace, flush = (0.0, _HURRIED_FLUSH_S) if at_once else (self._shutdown_timeout, _FLUSH_S)
        self._cancel_at, self._end_at = min(self._cancel_at, now + grace), min(self._end_at, now + grace + flush)

    def fail(self, error: Exception, now: float) -> None:
        self.error = self.error or error
        self.stop(now)

    def has_ended(self, now: float) -> bool:
        # A Receive in flight may return the very job that this worker has just released.
        return now >= self._end_at or (self._is_stopping() and not self.held and not self._is_receiving)

    def wake_at(self) -> float:
        """When there is something to do without a further event."""
        times = [self._end_at, self._receive_at if self._free_slots() else math.inf]
        for lease in self.held.values():
            times += [lease.due(batch) for batch in Batch if batch not in self._in_flight]
            if lease.settlement is None:
                times += [lease.time_limit_at, self._cancel_at]
        return min(times)

    def enforce_deadlines(self, now: float) -> None:
        for lease in self.held.values():
            if lease.settlement is None and now >= lease.time_limit_at:
                self._cancel(lease)
                self._decide(lease, raised(TimeoutError(f"the handler took more than {self._timeout} s")))
            elif lease.settlement is None and now >= self._cancel_at:
                _log.warning("job %s of queue %s is returned unfinished, because the worker stops", lease.job.id, self.queue)
                self._cancel(lease)
                self._decide(lease, _wire.jobs.Release())
            elif lease.settlement is None and now >= lease.slow_at:
                lease.slow_at = math.inf
                _log.warning("job %s of queue %s has run for %d minutes, and stays leased until its handler returns; to limit that, "
                             "pass timeout to work()", lease.job.id, self.queue, _SLOW_HANDLER_S // 60)
        if self.abandoned > max(_ABANDONED_MIN, 2 * self._concurrency) and not self._is_stopping():
            text = f"{self.abandoned} handlers of queue {self.queue} still run after they were cancelled; restart the process to end them"
            _log.error("the worker stops: %s", text)
            self.fail(Error(text, "RESOURCE_EXHAUSTED"), now)

    def begin_receive(self, now: float) -> int:
        """The number of jobs to ask for now, which may be 0."""
        count = self._free_slots() if now >= self._receive_at else 0
        self._is_receiving |= count > 0
        return count

    def received(self, response: _wire.jobs.ReceiveResponse | Error, now: float) -> list[Lease]:
        """Returns the leases whose handlers must be started."""
        self._is_receiving = False
        if isinstance(response, Error):
            self._receive_failures += 1
            self._receive_at = now + backoff(self._receive_failures)
            self._call_failed("receive", response, now)
            return []
        self._receive_failures = 0
        leases = [Lease(decode(job), job.receipt, job.lease_ms / 1000, now + job.lease_ms / 3000) for job in response.jobs]
        for lease in leases:
            self.held[lease.receipt] = lease
            if self._is_stopping():
                self._decide(lease, _wire.jobs.Release())
            else:
                self.handlers += 1
                lease.time_limit_at = now + (self._timeout or math.inf)
                lease.slow_at = math.inf if self._timeout else now + _SLOW_HANDLER_S
        return [lease for lease in leases if lease.settlement is None]

    def handled(self, lease: Lease, settlement: Settlement) -> None:
        if lease.is_abandoned:
            # It may have returned early, so its result must not finish the job.
            self.abandoned -= 1
        else:
            self.handlers -= 1
            self._decide(lease, settlement)

    def begin_settle(self, batch: Batch, now: float) -> _wire.jobs.SettleRequest | None:
        due = [] if batch in self._in_flight else [lease for lease in self.held.values() if lease.due(batch) <= now]
        if not due:
            return None
        request = self._in_flight[batch] = _wire.jobs.SettleRequest(queue=self.queue)
        outputs = size = 0
        for lease in sorted(due, key=lambda lease: lease.due(batch))[:_RECEIPTS_MAX]:
            settlement = lease.settlement
            if settlement is None or lease.batch() is not batch:
                # The queue's own duration may have been shortened since.
                request.extensions.add(receipt=lease.receipt, lease_ms=round(lease.duration * 1000))
                lease.extend_at = now + lease.duration / 3
            elif isinstance(settlement, _wire.jobs.Nack):
                request.nacks.append(settlement)
            elif isinstance(settlement, _wire.jobs.Release):
                request.releases.append(settlement)
            else:
                outputs, size = outputs + len(settlement.outputs), size + settlement.ByteSize()
                if request.acks and (outputs > RECORDS_MAX or size > _BATCH_BYTES or lease.is_suspect):
                    break
                request.acks.append(settlement)
                if lease.is_suspect:
                    break
        return request

    def settle_timeout(self, batch: Batch) -> float:
        """An extension needs the time for a second try, at another broker."""
        shortest = min(lease.duration for lease in self.held.values())
        return 60.0 if batch is Batch.OUTPUTS else min(max(shortest / 4, 2.0), 10.0)

    def settled(self, batch: Batch, response: _wire.jobs.SettleResponse | Error, now: float) -> None:
        request = self._in_flight.pop(batch)
        # In the order of the results: each receipt, and whether it was extended.
        sent = [(ack.receipt, False) for ack in request.acks] + [(nack.receipt, False) for nack in request.nacks]
        sent += [(one.receipt, True) for one in request.extensions] + [(release.receipt, False) for release in request.releases]
        if not isinstance(response, Error) and len(response.results) != len(sent):
            response = Error(f"the response has {len(response.results)} results for {len(sent)} receipts")
        for index, (receipt, is_extension) in enumerate(sent):
            if (lease := self.held.get(receipt)) is None:
                continue
            if not isinstance(response, Error):
                self._apply(lease, is_extension, response.results[index], now)
            elif response.retriable:
                self._repeat(lease, is_extension, now)
            elif not _is_about_outputs(batch, response):
                self._drop(lease)
            elif len(sent) > 1:
                lease.is_suspect = True
            else:
                lease.is_suspect = False
                self._decide(lease, raised(Error(f"the handler's records were refused: {response}")))
        if isinstance(response, Error) and not _is_about_outputs(batch, response):
            self._call_failed("settle", response, now)

    def abandon(self) -> None:
        if self.held:
            _log.warning("%d jobs of queue %s are not settled, and may run again when their leases expire", len(self.held), self.queue)
        for lease in list(self.held.values()):
            self._drop(lease)

    def _is_stopping(self) -> bool:
        return self._end_at < math.inf

    def _free_slots(self) -> int:
        if self._is_receiving or self._is_stopping():
            return 0
        # Results that wait to be stored hold no slot, up to a bound. It is higher for those that wait for an offline partition, so that
        # the jobs whose outputs go elsewhere continue.
        repeated = sum(lease.settlement is not None and lease.retries > 0 for lease in self.held.values())
        blocking = len(self.held) - min(repeated, _REPEATED_MAX)
        return max(0, min(self._concurrency - self.handlers, 2 * self._concurrency - blocking, _RECEIVE_MAX))

    def _decide(self, lease: Lease, settlement: Settlement) -> None:
        settlement.receipt = lease.receipt
        lease.settlement, lease.retries = settlement, 0
        if isinstance(settlement, _wire.jobs.Nack):
            _log.warning("job %s of queue %s failed in attempt %d: %s", lease.job.id, self.queue, lease.job.attempt, settlement.error)

    def _apply(self, lease: Lease, is_extension: bool, result: _wire.jobs.SettleResult, now: float) -> None:
        name, jobs = f"job {lease.job.id} of queue {self.queue}", _wire.jobs
        if result.outcome == jobs.OUTCOME_RETRY:
            self._warn(f"{name} cannot be settled yet: {result.error.name}: {result.error.message}", now)
            self._repeat(lease, is_extension, now)
        elif is_extension and result.outcome == jobs.OUTCOME_APPLIED:
            lease.retries = 0
        elif is_extension and lease.settlement is not None:
            # An acknowledgement counts even without the lease.
            lease.extend_at = math.inf
        else:
            if result.outcome == jobs.OUTCOME_OUTPUT_REFUSED:
                _log.warning("%s failed, because an output was refused: %s: %s", name, result.error.name, result.error.message)
            elif is_extension:
                _log.warning("%s is cancelled, because its lease has ended", name)
            elif result.outcome == jobs.OUTCOME_ALREADY_FINISHED:
                _log.info("%s was finished already", name)
            elif result.outcome == jobs.OUTCOME_LEASE_LOST and result.HasField("error"):
                _log.warning("%s has no result: %s", name, result.error.message)
            elif result.outcome == jobs.OUTCOME_LEASE_LOST:
                _log.warning("%s was not failed or released, because its lease had ended", name)
            elif result.outcome != jobs.OUTCOME_APPLIED:
                _log.warning("%s has the unknown outcome %d", name, result.outcome)
            self._drop(lease)

    def _repeat(self, lease: Lease, is_extension: bool, now: float) -> None:
        lease.retries += 1
        if is_extension:
            lease.extend_at = now + min(backoff(lease.retries), lease.duration / 6)
        else:
            lease.settle_at = now + backoff(lease.retries)

    def _drop(self, lease: Lease) -> None:
        del self.held[lease.receipt]
        if lease.settlement is None:
            self._cancel(lease)

    def _cancel(self, lease: Lease) -> None:
        lease.is_abandoned, self.handlers, self.abandoned = True, self.handlers - 1, self.abandoned + 1
        lease.job.cancelled.set()
        lease.interrupt()

    def _call_failed(self, verb: str, error: Error, now: float) -> None:
        text = f"cannot {verb} jobs of queue {self.queue}: {error}"
        if error.retriable:
            self._warn(f"{text}; trying again", now)
        else:
            self.fail(Error(text, error.code, error.name, error.reason), now)

    def _warn(self, text: str, now: float) -> None:
        """For what repeats throughout an outage."""
        is_due = now >= self._warn_at
        _log.log(logging.WARNING if is_due else logging.DEBUG, "%s", text)
        if is_due:
            self._warn_at = now + 10


def _is_about_outputs(batch: Batch, error: Error) -> bool:
    return batch is Batch.OUTPUTS and not error.retriable and error.code in ("INVALID_ARGUMENT", "OUT_OF_RANGE", "RESOURCE_EXHAUSTED")
