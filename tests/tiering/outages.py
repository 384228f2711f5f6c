"""Uploads and downloads that cannot proceed."""
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from tests.rig import clients
from tests.rig.wait import until
from tests.rig.wire.errors import code

from .deployment import SETTINGS, Deployment
from .model import EAGER, EARLIEST, EARLIEST_LOCAL, RETRIABLE, Topic
from .readers import read_grpc, read_http, share


def outage(cluster: Deployment) -> None:
    """Without the bucket, old records give retriable errors and a health cause. Writes and tail reads go on, and readers resume."""
    for kind in cluster.store.outages:
        check_outage(cluster, kind)


def check_outage(cluster: Deployment, kind: str) -> None:
    busy, idle = Topic(cluster, f"busy-{kind}"), Topic(cluster, f"idle-{kind}")
    local_start, _ = busy.fill(1), idle.fill(2)
    errors = set()

    def is_reported() -> bool:
        begin = time.monotonic()
        assert busy.fetch(busy.write()[0].offset)["Records"]
        elapsed_ms = (time.monotonic() - begin) * 1000
        assert elapsed_ms < SETTINGS["semel.object.store.request.timeout.ms"] / 2, f"a write and its read took {elapsed_ms:.0f} ms"
        response = busy.fetch(0)
        assert response["ErrorCode"] in {0, *map(code, RETRIABLE)} and not response["Records"], response
        errors.add(response["ErrorCode"])
        return any(errors) and cluster.causes().keys() >= {"tiered_read_failing", "object_store_failing"}

    with ThreadPoolExecutor() as pool, cluster.store.outage(kind):
        busy.alter(EAGER)
        readers = [pool.submit(read, idle) for read in (Topic.read, read_http, partial(read_grpc, "subscribe"))]
        sharing = pool.submit(share, idle, idle.records[::7])
        until(f"errors and health causes for the outage '{kind}'", is_reported)
        assert (response := busy.try_offset(busy.records[0].timestamp))["ErrorCode"] in map(code, RETRIABLE), response
        assert (busy.offset(EARLIEST), busy.offset(EARLIEST_LOCAL)) == (0, local_start)
        assert cluster.metric("semel_broker_tiered_upload_lag_bytes") > 0
        busy.check(local_start)
    for reader in readers:
        clients.check_equal(idle.name, idle.expected(), reader.result())
    sharing.result()
    busy.offload()
    busy.check()
    cluster.await_health()
