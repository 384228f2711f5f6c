"""What each result of a handler does to its job, with both clients."""
import asyncio
import contextlib
import logging
import sys
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import semel
from semel._wire import jobs

from tests.rig.cluster import Cluster
from tests.rig.wait import until

from .queues import call, create, dev, raises, results, unfinished

# A job's value, its failures at the end, and how its error begins. The queue allows two attempts.
DEAD = {
    "raise": (2, "ValueError: two lines\nTraceback"),
    "fail": (1, "Fail: hopeless\nTraceback"),
    "exit": (2, "SystemExit: 3\n"),
    "dict": (2, "TypeError: a handler must return None, a semel.Record or a list of them, not dict\n"),
    "strings": (2, "TypeError: expected a semel.Record, not str\n"),
    "no json": (2, "TypeError: Object of type set is not JSON serializable\n"),
    "too many": (2, "ValueError: more than 10000 records at once\n"),
    "no topic": (2, ""),
}
FINISHED = ["retry", "postpone"]


class Handler:
    def __init__(self, queue: str) -> None:
        self.queue, self.runs = queue, []

    def seconds(self, job: semel.Job) -> float:
        self.runs.append(job)
        return 600 if job.text == "stuck" and len(self.runs) == 1 else 0

    def result(self, job: semel.Job) -> object:
        runs = sum(one.id == job.id for one in self.runs)
        match job.text:
            case "raise":
                raise ValueError("two\nlines")
            case "fail":
                raise semel.Fail("hopeless")
            case "exit":
                sys.exit(3)
            case "retry" if runs == 1:
                raise semel.Retry("later", after=0.2)
            case "postpone" if runs <= 2:
                raise semel.Postpone(0.05)
        good = semel.Record(f"{self.queue}.out", [job.text, job.attempt, runs])
        return {"none": None, "dict": {}, "strings": [good, "text"], "no json": semel.Record(good.topic, {1}), "too many": [good] * 10_001,
                "no topic": [good, semel.Record("missing", 1)]}.get(job.text, good)

    def in_a_thread(self, job: semel.Job) -> object:
        job.cancelled.wait(self.seconds(job))
        return self.result(job)

    async def in_a_task(self, job: semel.Job) -> object:
        await asyncio.sleep(self.seconds(job))
        return self.result(job)


def run(folder: Path, programs: Path) -> None:
    logging.disable()
    with dev(folder, programs) as (node, client), ThreadPoolExecutor(6) as pool:
        checks = [pool.submit(case, node, client, form) for case in (settle, exceed_the_time_limit) for form in ("sync", "asyncio")]
        checks += [pool.submit(hang, node, client, form) for form in ("threads", "tasks")]
        with raises(semel.Error, "cannot receive jobs of queue missing: UNKNOWN_TOPIC_OR_PARTITION"):
            client.work("missing", print)
        with raises(TypeError, "use semel.AsyncClient"):
            client.work("sync", Handler("sync").in_a_task)
        create(node, client, "cancel")
        assert not client.create_queue("cancel", ["cancel"])
        assert not client.create_queue("cancel", "cancel", lease=7)
        assert call(client, "DescribeQueues", queues=["cancel"]).queues[0].policy.lease_ms == 30_000
        with raises(semel.Error, "TOPIC_ALREADY_EXISTS"):
            client.create_queue("cancel", ["cancel", "cancel.out"])
        asyncio.run(cancel_work(node.grpc))
        assert [(job.state, job.failures) for job in unfinished(client, "cancel")] == [(jobs.JOB_STATE_READY, 0)]
        for one in checks:
            one.result()
    logging.disable(logging.NOTSET)


@contextlib.contextmanager
def working(node: Cluster, form: str, queue: str, **options: Any) -> Iterator[Handler]:
    handler = Handler(queue)
    worker = semel.Client(node.grpc) if form == "sync" else semel.AsyncClient(node.grpc)
    with ThreadPoolExecutor(1) as pool:
        if form == "sync":
            work = pool.submit(worker.work, queue, handler.in_a_thread, **options)
        else:
            work = pool.submit(asyncio.run, worker.work(queue, handler.in_a_task, **options))
        try:
            yield handler
        finally:
            worker.stop()
        work.result()


def settle(node: Cluster, client: semel.Client, form: str) -> None:
    """No time limit, and a long lease: encoding `too many` holds up the other handlers, for seconds on a busy machine."""
    create(node, client, form, lease=600, max_attempts=2, min_backoff=0.05)
    client.publish_many(semel.Record(form, value, key=b"k", headers=[("h", "1"), ("h", None)]) for value in [*FINISHED, "none", *DEAD])
    with working(node, form, form, concurrency=8) as handler:
        results(node, f"{form}.out", len(FINISHED))
        until("the dead jobs", lambda: [job.state for job in unfinished(client, form)] == [jobs.JOB_STATE_DEAD] * len(DEAD))
    found = sorted(results(node, f"{form}.out", 1))
    assert found == [["postpone", 1, 3], ["retry", 2, 2]], found
    dead = {job.record.value.decode(): job for job in unfinished(client, form)}
    assert dead.keys() == DEAD.keys(), dead
    for value, (failures, error) in DEAD.items():
        assert dead[value].failures == failures and dead[value].last_error.startswith(error), dead[value]
    job = handler.runs[0]
    assert (job.topic, job.key, job.headers) == (form, b"k", (("h", b"1"), ("h", None)))
    assert abs(job.timestamp_ms / 1000 - time.time()) < 600


def exceed_the_time_limit(node: Cluster, client: semel.Client, form: str) -> None:
    """The first run is stuck. On a busy machine later ones may exceed the limit too."""
    queue = f"{form}-limited"
    create(node, client, queue, lease=600, max_attempts=100, min_backoff=0.05, max_backoff=0.05)
    client.publish(queue, "stuck")
    with working(node, form, queue, timeout=1) as handler:
        [(_, attempt, _)] = results(node, f"{queue}.out", 1)
    first, *_, last = handler.runs
    assert first.attempt < last.attempt == attempt, (handler.runs, attempt)
    assert first.cancelled.is_set() and not last.cancelled.is_set() and first.idempotency_key == last.idempotency_key != ""


def hang(node: Cluster, client: semel.Client, form: str) -> None:
    """Handlers that never end free their one slot, until there are too many of them."""
    async def ignore_cancellation(_: semel.Job) -> None:
        while True:
            with contextlib.suppress(asyncio.CancelledError):
                await asyncio.sleep(600)

    create(node, client, form, max_attempts=1)
    # A task that is cancelled before it begins does end, so it may take more jobs than handlers.
    client.publish_many([semel.Record(form, b"")] * 500)
    with raises(semel.Error, f"17 handlers of queue {form} still run"):
        if form == "threads":
            client.work(form, lambda _: threading.Event().wait(), timeout=0.05)
        else:
            asyncio.run(semel.AsyncClient(node.grpc).work(form, ignore_cancellation, timeout=0.05))
    status = call(client, "DescribeQueues", queues=[form]).queues[0].status
    assert (status.running, status.dead + status.ready) == (0, 500) and 17 <= status.dead <= (17 if form == "threads" else 499), status


async def cancel_work(address: str) -> None:
    events = []

    async def handler(_: semel.Job) -> None:
        working.cancel()
        try:
            await asyncio.sleep(600)
        finally:
            events.append("cleaned up")

    async with semel.AsyncClient(address) as client:
        await client.publish("cancel", 1)
        working = asyncio.create_task(client.work("cancel", handler))
        await asyncio.wait([working])
        assert working.cancelled() and events == ["cleaned up"]
