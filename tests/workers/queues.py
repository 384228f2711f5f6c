"""What the scenarios share: a node, queues, and workers as processes."""
import json
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import semel
from semel._wire import jobs

from tests.rig import ROOT, clients
from tests.rig.cluster import Cluster
from tests.rig.presets import QUICK_SETTINGS
from tests.rig.shapes import Dev
from tests.rig.wait import until

# Each takes ADDRESSES QUEUE OUTPUT_TOPIC. An order's `millis` is the time that it takes, except in Rust.
WORKERS = {
    "python": [sys.executable, Path(__file__).with_name("worker.py"), "sync"],
    "asyncio": [sys.executable, Path(__file__).with_name("worker.py"), "asyncio"],
    "go": [ROOT / ".tools/bin/semel-worker-go"],
    "typescript": ["node", ROOT / ".tools/examples/grpc/typescript/dist/worker.js"],
}


@contextmanager
def dev(folder: Path, programs: Path) -> Iterator[tuple[Cluster, semel.Client]]:
    with Cluster(folder, Dev(), QUICK_SETTINGS, programs) as node, semel.Client(node.grpc) as client:
        yield node, client
        node.check_no_panic()


def create(node: Cluster, client: semel.Client, name: str, **policy: Any) -> None:
    """A queue over the topic `name`, and the topic `name.out`."""
    node.semel("topic", "create", name, f"{name}.out")
    assert client.create_queue(name, name, **policy)


def call(client: semel.Client, method: str, **fields: Any) -> Any:
    request, response = getattr(jobs, f"{method}Request")(**fields), getattr(jobs, f"{method}Response")
    return client._connection.call_with_retries(f"jobs.v1.JobService/{method}", request, response, client._request_timeout,
                                                is_idempotent=True, abandoned=threading.Event())


def unfinished(client: semel.Client, queue: str) -> list[Any]:
    return list(call(client, "ListJobs", queue=queue, with_records=True).jobs)


def results(cluster: Cluster, topic: str, count: int) -> list[Any]:
    """The committed values, as soon as there are at least so many."""
    records = until(f"{count} results in {topic}", lambda: len(found := clients.read(cluster, topic)) >= count and found, 0.05)
    return [json.loads(record.value) for record in records]


@contextmanager
def raises(kind: type[BaseException], text: str = "") -> Iterator[None]:
    try:
        yield
    except kind as error:
        assert type(error) is kind and text in str(error), repr(error)
    else:
        raise AssertionError(f"expected {kind.__name__}: {text}")
