"""Tiered storage and backups: the pause of commits, the cost to writers, a cold replay, and replacing a broker."""
import http.client
import os
import re
import shutil
import subprocess
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any
from urllib.parse import quote

from tests.rig import ROOT, binary
from tests.rig.minio import ACCESS_KEY, BUCKET, SECRET_KEY, Minio, signed_headers
from tests.rig.process import TICKS
from tests.rig.store import Directory

from ..servers import CoordinatedCluster, Semel, SemelCluster, Server
from ..workload import programs
from .compare import Figures, Rounds, alternate
from .mirror import MB, RAW, TOPIC, call, until

CLUSTER_LOAD, COORDINATOR_LOAD = binary("cluster-load"), binary("coordinator-load")
SEGMENT_BYTES = 16 << 20
# The load program's records have an old timestamp.
PLAIN = ("--config=retention.ms=-1", "--config=semel.durability=os", f"--config=segment.bytes={SEGMENT_BYTES}")
TIERED = (*PLAIN, "--config=remote.storage.enable=true")
SHORT_TAIL = (*TIERED, f"--config=local.retention.bytes={SEGMENT_BYTES}")
EARLIEST_LOCAL = -4
PARALLEL_DOWNLOADS = 4
STORE_THREADS = "object-store"
PAUSE = "semel_broker_backup_commit_pause_seconds"


def commit_pause(run: Any) -> Rounds:
    """The pause is the broker's own measurement. The latencies are the client's."""
    def one_round(interval_ms: int, _number: int) -> Figures:
        with three_brokers(CoordinatedCluster(run.work), interval_ms) as cluster:
            programs.run(CLUSTER_LOAD, "create", cluster.bootstrap, TOPIC)
            load = COORDINATOR_LOAD, "transactions", cluster.address, TOPIC
            # The coordinators load their shards during this warm-up.
            programs.run(*load, "--seconds=1")
            before = metrics(cluster)
            got = programs.result_of(*load, "--seconds=4")
            added = {name: value - before.get(name, 0) for name, value in metrics(cluster).items()}
        figures = {"commits_per_s": got["commits_per_s"], **{f"commit_{at}_ms": got[f"commit_{at}_us"] / 1000 for at in ("p99", "max")}}
        if not interval_ms:
            return figures
        if not (cuts := added.get(f"{PAUSE}_count")):
            raise RuntimeError("no cut was taken")
        return figures | {"cuts": cuts, "pause_mean_ms": 1000 * added[f"{PAUSE}_sum"] / cuts}

    return alternate(run, {"no backup": partial(one_round, 0), "backup": partial(one_round, 250)}, 0)


def write_cost(run: Any) -> Rounds:
    """`uploaded_share` is the bytes uploaded during the writes, over the bytes written. Backup and tiering can each upload a byte."""
    size = (100 if run.options.quick else 1000) * MB

    def one_round(is_on: bool, _number: int) -> Figures:
        # A real store does not share the log's disk, whose bandwidth would otherwise be what is measured.
        with tempfile.TemporaryDirectory(prefix="semel-store-", dir="/dev/shm") as store, ExitStack() as stack:
            server = Semel(run.work)
            server.configure(store_settings(Path(store).as_uri(), 500) if is_on else {})
            stack.enter_context(server)
            programs.run(RAW, "create", server.address, TOPIC, *(TIERED if is_on else PLAIN))
            until("the first cut", lambda: not is_on or metrics(server).get("semel_broker_backup_cuts_total", 0) > 0, 0.05)
            cpu_s, upload_s = server.cpu_s(), store_cpu_s(server)
            got = programs.result_of(RAW, "produce", server.address, TOPIC, "--batch", 16_384, "--bytes", size)
            cpu_s, upload_s, after = server.cpu_s() - cpu_s, store_cpu_s(server) - upload_s, metrics(server)
        uploaded = sum(after.get(f"semel_broker_{kind}_uploaded_bytes_total", 0) for kind in ("tiered", "backup"))
        shutil.rmtree(server.data, ignore_errors=True)
        net_s = got["seconds"] - upload_s / len(os.sched_getaffinity(0))
        return {"mb_per_s": size / MB / got["seconds"], "net_mb_per_s": size / MB / net_s, "cpu_s_per_gb": cpu_s / (size / 1e9),
                "upload_s_per_gb": upload_s / (size / 1e9), "uploaded_share": uploaded / size}

    return alternate(run, {"neither": partial(one_round, False), "both": partial(one_round, True)}, 3 * size)


def cold_replay(run: Any) -> Rounds:
    subprocess.run([ROOT / "scripts/tools", "minio"], check=True)
    size, server = (100 if run.options.quick else 500) * MB, Semel(run.work)

    def from_store(_number: int) -> Figures:
        keys, start = [key for key in minio.sizes() if "/tiered/" in key], time.monotonic()
        with ThreadPoolExecutor(PARALLEL_DOWNLOADS) as pool:
            read = sum(pool.map(partial(download, minio), (keys[first::PARALLEL_DOWNLOADS] for first in range(PARALLEL_DOWNLOADS))))
        return {"mb_per_s": read / MB / (time.monotonic() - start)}

    def from_broker(_number: int) -> Figures:
        cpu_s = server.cpu_s()
        got = programs.result_of(RAW, "fetch", server.address, TOPIC, "--bytes", remote_bytes)
        cpu_s, downloaded = server.cpu_s() - cpu_s, metrics(server).get("semel_broker_tiered_downloaded_bytes_total", 0)
        if downloaded < remote_bytes:
            raise RuntimeError(f"the replay was not cold: it downloaded {downloaded} of {remote_bytes} bytes")
        # A restart empties the cache.
        server.stop()
        server.start()
        until("the leader", lambda: local_start(server) > 0, 0.05)
        return {"mb_per_s": got["bytes"] / MB / got["seconds"], "cpu_s_per_gb": cpu_s / (got["bytes"] / 1e9)}

    with Minio(run.work / "minio") as minio:
        server.configure(store_settings(f"s3://{BUCKET}") | {"semel.object.store.endpoint": f"http://{minio.address}"})
        server.node.environment |= {"AWS_ACCESS_KEY_ID": ACCESS_KEY, "AWS_SECRET_ACCESS_KEY": SECRET_KEY}
        with server:
            programs.run(RAW, "create", server.address, TOPIC, *SHORT_TAIL)
            remote_bytes = fill_tiered(server, size)
            return alternate(run, {"store": from_store, "replay": from_broker}, size)


def replacement(run: Any) -> Rounds:
    """Sizes are multiples of a segment's 16 batches, so both tiered topics have the same local tail."""
    unit, rounds = (48 if run.options.quick else 64) * MB, {}
    for name, size in (("tiered", unit), ("tiered, 10x", 10 * unit), ("local, 10x", 10 * unit)):
        with three_brokers(SemelCluster(run.work)) as cluster:
            is_tiered = name.startswith("tiered")
            programs.run(CLUSTER_LOAD, "create", cluster.bootstrap, TOPIC, *(SHORT_TAIL if is_tiered else PLAIN))
            if is_tiered:
                fill_tiered(cluster, size)
            else:
                programs.run(RAW, "produce", cluster.address, TOPIC, "--bytes", size)
            rounds[name] = [replace_follower(cluster) for _ in range(run.rounds)]
    return rounds


def replace_follower(cluster: Server) -> Figures:
    def is_in_sync() -> bool:
        [topic] = call(cluster, "Metadata", 7, {"Topics": [{"Name": TOPIC}]})["Topics"]
        return follower.number in topic["Partitions"][0]["IsrNodes"]

    follower = cluster.broker(3)
    follower.kill()
    shutil.rmtree(follower.data)
    until("the ISR to shrink", lambda: not is_in_sync(), 0.05)
    os.sync()
    start = time.monotonic()
    follower.start()
    seconds = until("the new replica", is_in_sync, 0.01) - start
    return {"in_sync_s": seconds, "copied_mb": sum(file.stat().st_size for file in follower.data.glob(f"{TOPIC}-0/*.log")) / MB}


@contextmanager
def three_brokers(cluster: Server, backup_interval_ms: int = 0) -> Iterator[Server]:
    cluster.configure(store_settings(Directory(cluster.folder).root.as_uri(), backup_interval_ms))
    with cluster:
        yield cluster
    shutil.rmtree(cluster.folder)


def store_settings(url: str, backup_interval_ms: int = 0) -> dict[str, object]:
    return {"semel.object.store.url": url, "semel.backup.interval.ms": backup_interval_ms,
            "remote.log.manager.task.interval.ms": 200, "log.retention.check.interval.ms": 500}


def fill_tiered(leader: Server, size: int) -> int:
    """Returns a number of bytes that are only in the store, once local retention has deleted all that it can."""
    got = programs.result_of(RAW, "produce", leader.address, TOPIC, "--bytes", size)
    remote_bytes: int = got["bytes"] - 2 * SEGMENT_BYTES
    until("the uploads", lambda: local_start(leader) * got["bytes"] / got["records"] >= remote_bytes + got["batch_bytes"], 0.1)
    return remote_bytes


def local_start(leader: Server) -> int:
    request = {"ReplicaId": -1, "Topics": [{"Name": TOPIC, "Partitions": [{"PartitionIndex": 0, "Timestamp": EARLIEST_LOCAL}]}]}
    return int(call(leader, "ListOffsets", 8, request)["Topics"][0]["Partitions"][0]["Offset"])


def download(minio: Minio, keys: list[str]) -> int:
    """Reads the objects on one connection, and returns their size."""
    size, buffer = 0, bytearray(1 << 20)
    with closing(http.client.HTTPConnection(minio.address, timeout=programs.TIMEOUT_S)) as connection:
        for path in (quote(f"/{BUCKET}/{key}") for key in keys):
            connection.request("GET", path, headers=signed_headers("GET", minio.address, path, ""))
            response = connection.getresponse()
            # The broker may have deleted an old manifest.
            if response.status not in (http.client.OK, http.client.NOT_FOUND):
                raise RuntimeError(f"MinIO returned {response.status} for {path}")
            while read := response.readinto(buffer):
                size += read
    return size


def metrics(server: Server) -> dict[str, float]:
    """The first broker's metrics without labels."""
    return {name: float(value) for name, value in re.findall(r"^(\w+) (\S+)$", server.node.metrics(), re.MULTILINE)}


def store_cpu_s(server: Server) -> float:
    """The CPU time of the threads that send requests to the object store."""
    ticks = 0
    for thread in server.node.proc("task").iterdir():
        with suppress(FileNotFoundError, ProcessLookupError):
            name, fields = (thread / "stat").read_text().rsplit(")", 1)
            ticks += sum(map(int, fields.split()[11:13])) if STORE_THREADS in name else 0
    return ticks / TICKS
