"""The two clients. The asyncio form runs the same blocking code in threads, so a busy event loop does not cost a worker its leases."""
import asyncio
import contextlib
import functools
import logging
import threading
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime

from . import _signals, _wire
from ._connection import Connection, Tls
from ._durations import millis, seconds
from ._errors import Error
from ._handlers import AsyncHandler, Handler, Runner, TaskRunner, ThreadRunner
from ._leases import Leases
from ._logins import Password, Token
from ._records import Headers, Published, Record, encode_all
from ._worker import WAKE_INTERVAL_S, Worker

# A blocking call with its retries, which end early when the event is set.
type Call[T] = Callable[[threading.Event], T]
_CONCURRENCY_MAX = 10_000
_ASYNC_CALLS_MAX = 64
_log = logging.getLogger("semel")


class _BaseClient:
    def __init__(self, addresses: str | Sequence[str], *, tls: Tls | None = None, login: Password | Token | None = None,
                 client_id: str = "semel-python", request_timeout: float = 60) -> None:
        """`addresses` are brokers' gRPC addresses, as a list or separated by commas. The first call connects.

        `request_timeout` limits each call but `work`, with its retries, in seconds.
        """
        self._request_timeout = seconds("request_timeout", request_timeout, may_be_zero=False)
        self._connection = Connection(addresses, tls, login, client_id)
        self._workers: set[Worker] = set()
        self._is_stopped = False

    def stop(self) -> None:
        """Makes this client's calls of `work` drain and return, also later ones. It does not wait, and any thread or task can call it."""
        self._is_stopped = True
        for worker in self._workers.copy():
            worker.stop()

    def _close(self) -> None:
        self.stop()
        for worker in self._workers.copy():
            worker.ended.wait()
        self._connection.close()

    def _publishing(self, records: Iterable[Record], atomic: bool) -> Call[list[Published]]:
        request = _wire.messaging.PublishRequest(records=encode_all(records), atomic=atomic)

        def call(abandoned: threading.Event) -> list[Published]:
            if not request.records:
                return []
            response = self._connection.call_with_retries(
                "v1.MessagingService/Publish", request, _wire.messaging.PublishResponse, self._request_timeout,
                is_idempotent=all(record.idempotency_key for record in request.records), abandoned=abandoned)
            return [Published(one.topic, one.partition, one.offset, one.duplicate) for one in response.results]

        return call

    def _creating(self, queue: str, topics: str | Sequence[str], skip_existing: bool | None, lease: float | None,
                  max_attempts: int | None, min_backoff: float | None, max_backoff: float | None, order_by_key: bool | None,
                  dead_blocks_key: bool | None, max_running: int | None, start_time: datetime | None,
                  start_group: str | None) -> Call[bool]:
        start_time_ms = None if start_time is None else round(start_time.timestamp() * 1000)
        policy = _wire.jobs.Policy(
            topics=[topics] if isinstance(topics, str) else topics, skip_existing=skip_existing, lease_ms=millis("lease", lease),
            max_attempts=max_attempts, min_backoff_ms=millis("min_backoff", min_backoff), max_backoff_ms=millis("max_backoff", max_backoff),
            order_by_key=order_by_key, dead_blocks_key=dead_blocks_key, max_running=max_running, start_time_ms=start_time_ms,
            start_group=start_group)
        request = _wire.jobs.PutQueueRequest(queue=queue, policy=policy, mode=_wire.jobs.PutQueueRequest.MODE_CREATE)

        def call(abandoned: threading.Event) -> bool:
            try:
                response = self._connection.call_with_retries("jobs.v1.JobService/PutQueue", request, _wire.jobs.PutQueueResponse,
                                                              self._request_timeout, is_idempotent=True, abandoned=abandoned)
            except Error as error:
                # An operator who tunes a queue must not make its application fail at the next start.
                if error.name != "TOPIC_ALREADY_EXISTS" or not self._reads(queue, policy.topics, abandoned):
                    raise
                _log.warning("queue %s keeps its policy: %s", queue, error)
                return False
            if any(policy.HasField(field) and not response.policy.HasField(field) for field in ("start_time_ms", "start_group")):
                raise ValueError(f"the broker ignored the start of queue {queue}: delete the queue, and upgrade the cluster")
            return response.created

        return call

    def _reads(self, queue: str, topics: Iterable[str], abandoned: threading.Event) -> bool:
        described = self._connection.call_with_retries(
            "jobs.v1.JobService/DescribeQueues", _wire.jobs.DescribeQueuesRequest(queues=[queue]), _wire.jobs.DescribeQueuesResponse,
            self._request_timeout, is_idempotent=True, abandoned=abandoned)
        return any(set(topics) <= set(one.policy.topics) for one in described.queues)

    @contextlib.contextmanager
    def _worker(self, queue: str, handler: object, runner: Runner, concurrency: int, shutdown_timeout: float, timeout: float | None,
                handle_signals: bool) -> Iterator[Worker]:
        if not isinstance(queue, str) or not callable(handler):
            raise TypeError("work takes the name of a queue, and a function")
        if not isinstance(concurrency, int) or not 1 <= concurrency <= _CONCURRENCY_MAX:
            raise ValueError(f"concurrency must be a whole number from 1 to {_CONCURRENCY_MAX}, not {concurrency!r}")
        timeout = None if timeout is None else seconds("timeout", timeout, may_be_zero=False)
        worker = Worker(self._connection, Leases(queue, concurrency, seconds("shutdown_timeout", shutdown_timeout), timeout), runner)
        self._workers.add(worker)
        if self._is_stopped:
            worker.stop()
        try:
            with _signals.stopping(worker) if handle_signals else contextlib.nullcontext():
                yield worker
        finally:
            self._workers.discard(worker)


class Client(_BaseClient):
    """A client whose calls block. Threads can share it."""

    def __enter__(self) -> Client:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Stops the workers, waits until they have drained, and disconnects."""
        self._close()

    def publish(self, topic: str, value: object, *, key: bytes | str | None = None, headers: Headers = (),
                idempotency_key: str | None = None) -> Published:
        """Stores a record, and returns when it is committed. It retries only if that cannot store the record twice."""
        return self.publish_many([Record(topic, value, key=key, headers=headers, idempotency_key=idempotency_key)])[0]

    def publish_many(self, records: Iterable[Record], *, atomic: bool = False) -> list[Published]:
        """Stores up to 10,000 records in one call. Unless it is `atomic`, a call that fails may have stored some of them."""
        return self._publishing(records, atomic)(threading.Event())

    def create_queue(self, queue: str, topics: str | Sequence[str], *, skip_existing: bool | None = None, lease: float | None = None,
                     max_attempts: int | None = None, min_backoff: float | None = None, max_backoff: float | None = None,
                     order_by_key: bool | None = None, dead_blocks_key: bool | None = None, max_running: int | None = None,
                     start_time: datetime | None = None, start_group: str | None = None) -> bool:
        """Returns False if the queue exists and reads these topics. It keeps its policy, with a warning if that differs.

        Durations are in seconds.
        """
        return self._creating(queue, topics, skip_existing, lease, max_attempts, min_backoff, max_backoff, order_by_key, dead_blocks_key,
                              max_running, start_time, start_group)(threading.Event())

    def work(self, queue: str, handler: Handler, *, concurrency: int = 1, shutdown_timeout: float = 25, timeout: float | None = None,
             handle_signals: bool = True) -> None:
        """Runs `handler` for the queue's jobs in `concurrency` threads, until SIGTERM, SIGINT or `stop`.

        Running jobs then get `shutdown_timeout` seconds. An attempt fails after `timeout` seconds. Raises `Error` if retrying cannot
        help, for example if the queue does not exist, or too many cancelled handlers still run.
        """
        with self._worker(queue, handler, ThreadRunner(handler), concurrency, shutdown_timeout, timeout, handle_signals) as worker:
            worker.run()


class AsyncClient(_BaseClient):
    """`Client` for asyncio."""

    @functools.cached_property
    def _calls(self) -> ThreadPoolExecutor:
        return ThreadPoolExecutor(_ASYNC_CALLS_MAX, "semel-call")

    async def __aenter__(self) -> AsyncClient:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Stops the workers, waits until they have drained, and disconnects."""
        await asyncio.to_thread(self._close)

    async def publish(self, topic: str, value: object, *, key: bytes | str | None = None, headers: Headers = (),
                      idempotency_key: str | None = None) -> Published:
        """See `Client.publish`. A call that is cancelled may have stored the record."""
        return (await self.publish_many([Record(topic, value, key=key, headers=headers, idempotency_key=idempotency_key)]))[0]

    async def publish_many(self, records: Iterable[Record], *, atomic: bool = False) -> list[Published]:
        """See `Client.publish_many`."""
        return await self._in_thread(self._publishing(records, atomic))

    async def create_queue(self, queue: str, topics: str | Sequence[str], *, skip_existing: bool | None = None, lease: float | None = None,
                           max_attempts: int | None = None, min_backoff: float | None = None, max_backoff: float | None = None,
                           order_by_key: bool | None = None, dead_blocks_key: bool | None = None, max_running: int | None = None,
                           start_time: datetime | None = None, start_group: str | None = None) -> bool:
        """See `Client.create_queue`."""
        return await self._in_thread(self._creating(queue, topics, skip_existing, lease, max_attempts, min_backoff, max_backoff,
                                                    order_by_key, dead_blocks_key, max_running, start_time, start_group))

    async def work(self, queue: str, handler: AsyncHandler, *, concurrency: int = 1, shutdown_timeout: float = 25,
                   timeout: float | None = None, handle_signals: bool = True) -> None:
        """`Client.work` with a task for each job. A cancelled job's task is cancelled. Cancelling `work` returns its jobs at once."""
        runner = TaskRunner(handler)
        with (self._worker(queue, handler, runner, concurrency, shutdown_timeout, timeout, handle_signals) as worker,
              ThreadPoolExecutor(1, "semel-worker") as thread):
            running = asyncio.get_running_loop().run_in_executor(thread, worker.run)
            try:
                while not running.done():
                    await asyncio.wait([running], timeout=WAKE_INTERVAL_S)
            finally:
                worker.stop(at_once=True)
                await asyncio.wait([running])
                await runner.clean_up(by_force=running.exception() is not None)
                running.result()

    async def _in_thread[T](self, call: Call[T]) -> T:
        abandoned = threading.Event()
        try:
            return await asyncio.get_running_loop().run_in_executor(self._calls, call, abandoned)
        finally:
            abandoned.set()
