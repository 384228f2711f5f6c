"""Workers as processes, and signals."""
import signal
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import semel
from semel._wire import jobs

from tests.rig.cluster import Cluster
from tests.rig.process import Process
from tests.rig.wait import until

from .queues import WORKERS, create, dev, results, unfinished

HOUR_MS = 3_600_000
# Workers extend a lease after a third of it, so they may be held up for 4 s.
LEASE_S = 6


def run(folder: Path, programs: Path) -> None:
    with dev(folder, programs) as (node, client), ThreadPoolExecutor(6) as pool:
        cases = drains, returns_a_job_after_the_timeout, stops_at_a_second_signal
        for one in [pool.submit(case, node, client, language) for case in cases for language in ("python", "asyncio")]:
            one.result()


def run_examples(folder: Path, programs: Path) -> None:
    with dev(folder, programs) as (node, client), ThreadPoolExecutor(2) as pool:
        for one in [pool.submit(drains, node, client, language) for language in ("go", "typescript")]:
            one.result()


def start(node: Cluster, client: semel.Client, language: str, case: str, millis: int, *arguments: object) -> Process:
    """Returns when the worker has begun a job that takes so long. Its queue has the name of the process."""
    name = f"{language}-{case}"
    create(node, client, name, lease=LEASE_S)
    client.publish(name, {"order": 1, "total": 80, "millis": millis})
    worker = node.add(name, *WORKERS[language], node.grpc, name, f"{name}.out", *arguments)
    until(f"the first job of {name}", lambda: worker.check_running() or "billing" in worker.output(), 0.02)
    return worker


def check_ended(client: semel.Client, worker: Process, timeout_s: float) -> None:
    """It has run one job, and has left the others ready and without a failure."""
    assert worker.wait(timeout_s) == 0 and worker.output().count("billing") == 1, worker.output()
    left = unfinished(client, worker.name)
    assert all((job.state, job.failures) == (jobs.JOB_STATE_READY, 0) for job in left), left


def drains(node: Cluster, client: semel.Client, language: str) -> None:
    """The running job outlasts its lease. The second job goes to a Receive that was in flight at the signal."""
    worker = start(node, client, language, "drain", 2 * LEASE_S * 1000)
    worker.send(signal.SIGTERM)
    # Nothing shows when the worker has seen the signal, but it has by the second extension of its lease.
    for _ in range(2):
        expiry = unfinished(client, worker.name)[0].time_ms
        until("an extension", lambda: unfinished(client, worker.name)[0].time_ms > expiry, 0.02)  # noqa: B023
    client.publish(worker.name, {"order": 2, "total": 15})
    check_ended(client, worker, 60)
    assert results(node, f"{worker.name}.out", 1) == [{"order": 1, "due": 80}]


def returns_a_job_after_the_timeout(node: Cluster, client: semel.Client, language: str) -> None:
    worker = start(node, client, language, "timeout", HOUR_MS, 0.5)
    worker.send(signal.SIGINT)
    check_ended(client, worker, 20)
    assert len(unfinished(client, worker.name)) == 1


def stops_at_a_second_signal(node: Cluster, client: semel.Client, language: str) -> None:
    worker = start(node, client, language, "twice", HOUR_MS, 600)
    worker.send(signal.SIGTERM)
    worker.send(signal.SIGINT)
    check_ended(client, worker, 20)
    assert len(unfinished(client, worker.name)) == 1
