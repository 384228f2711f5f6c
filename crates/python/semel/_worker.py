"""The loop of a worker, which carries out what `Leases` decides. Calls and handlers run elsewhere, and report to it through events."""
import functools
import queue
import threading
import time
from collections.abc import Callable

from google.protobuf.message import Message

from . import _wire
from ._connection import Connection
from ._errors import Error
from ._handlers import Runner
from ._jobs import Settlement
from ._leases import Batch, Lease, Leases
from ._threads import Threads

# A worker that stops waits for its Receive, because the jobs of a cancelled one would count as failed.
_RECEIVE_WAIT_MS = 1000
_RECEIVE_TIMEOUT_S = 30.0
# Python runs a signal's handler only when the main thread wakes.
WAKE_INTERVAL_S = 0.5


class Worker:
    def __init__(self, connection: Connection, leases: Leases, runner: Runner) -> None:
        self._connection, self._leases, self._runner = connection, leases, runner
        # Unlike a lock, this queue can be used in a signal's handler.
        self._events: queue.SimpleQueue[Callable[[], object]] = queue.SimpleQueue()
        self._calls = Threads("semel-call")
        self.ended = threading.Event()

    def stop(self, *, at_once: bool = False) -> None:
        self._events.put(lambda: self._leases.stop(time.monotonic(), at_once=at_once))

    def run(self) -> None:
        leases = self._leases
        try:
            while True:
                while not self._events.empty():
                    self._events.get()()
                now = time.monotonic()
                if leases.has_ended(now):
                    break
                self._act(now)
                try:
                    event = self._events.get(timeout=min(max(leases.wake_at() - time.monotonic(), 0), WAKE_INTERVAL_S))
                except queue.Empty:
                    continue
                event()
        finally:
            leases.abandon()
            self._calls.close()
            self._runner.close()
            self.ended.set()
        if leases.error:
            raise leases.error

    def _act(self, now: float) -> None:
        leases = self._leases
        leases.enforce_deadlines(now)
        for batch in Batch:
            if (request := leases.begin_settle(batch, now)) is not None:
                settled = functools.partial(leases.settled, batch)
                self._call("Settle", request, _wire.jobs.SettleResponse, leases.settle_timeout(batch), settled)
        if count := leases.begin_receive(now):
            receive = _wire.jobs.ReceiveRequest(queue=leases.queue, max_jobs=count, wait_ms=_RECEIVE_WAIT_MS)
            self._call("Receive", receive, _wire.jobs.ReceiveResponse, _RECEIVE_TIMEOUT_S, self._received)

    def _received(self, response: _wire.jobs.ReceiveResponse | Error, now: float) -> None:
        for lease in self._leases.received(response, now):
            lease.interrupt = self._runner.start(lease.job, functools.partial(self._handled, lease))

    def _handled(self, lease: Lease, settlement: Settlement) -> None:
        self._events.put(lambda: self._leases.handled(lease, settlement))

    def _call[R: Message](self, method: str, request: Message, response: type[R], timeout: float,
                          then: Callable[[R | Error, float], None]) -> None:
        def call() -> Callable[[], None]:
            result: R | Error
            try:
                result = self._connection.call(f"jobs.v1.JobService/{method}", request, response, timeout)
            except Error as error:
                result = error
            except BaseException as error:
                # The loop must learn of every end of a call.
                result = Error(f"{type(error).__name__}: {error}")
            return lambda: self._events.put(lambda: then(result, time.monotonic()))

        self._calls.submit(call)
