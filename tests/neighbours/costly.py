"""The costliest records that a broker accepts, read through every interface at once, beside a bystander. Again after a restart.

The broker is told that its container has --memory MiB, and its resident anonymous memory must stay below that.
"""
import argparse
import socket
import statistics
import struct
import tempfile
import threading
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from tests.rig.cluster import Cluster
from tests.rig.net import free_address
from tests.rig.nodes import Node
from tests.rig.shapes import Separate
from tests.rig.wire import raw
from tests.rig.wire.batches import Record
from tests.rig.wire.errors import code

from . import stalled
from .readers import (
    ACCEPTED,
    MIB,
    REFUSED,
    TIMEOUT_S,
    Readers,
    encode,
    produce,
)


class Bystander:
    """Writes small records to a topic of its own, and watches the broker's memory."""

    def __init__(self, cluster: Cluster, cap: int) -> None:
        self.cluster, self.cap, self.peak, self.is_done = cluster, cap, 0, threading.Event()

    def write(self) -> list[float]:
        latencies = []
        while not self.is_done.wait(0.02):
            begin = time.monotonic()
            raw.produce(self.cluster, "quiet", ["a"])
            latencies.append(time.monotonic() - begin)
        return latencies

    def watch(self) -> None:
        while not self.is_done.wait(0.01):
            self.peak = max(self.peak, self.cluster.brokers[0].memory("RssAnon"))
            if self.peak > self.cap:
                self.cluster.kill()
                raise AssertionError(f"the broker took more than {self.cap // MIB} MiB")

    def during(self, what: str, work: Sequence[Callable[[], object]]) -> None:
        begin = time.monotonic()
        with ThreadPoolExecutor(len(work) + 2) as pool:
            watched, written = pool.submit(self.watch), pool.submit(self.write)
            failures = [(one, done.exception()) for one, done in [(one, pool.submit(one)) for one in work]]
            self.is_done.set()
        watched.result()
        assert not any(error for _, error in failures), [f"{one.__name__}: {error!r}"[:500] for one, error in failures if error]
        latencies = written.result() or [0]
        print(f"{what}: {time.monotonic() - begin:.0f} s, at most {self.peak // MIB} of {self.cap // MIB} MiB; "
              f"the bystander's median {statistics.median(latencies) * 1000:.0f} ms, longest {max(latencies) * 1000:.0f} ms", flush=True)


def check_limits(broker: Node, cap: int) -> None:
    """Tables and connections that are counted by their entries fit into the memory too."""
    assert 0 < broker.metric("semel_producer_state_max_entries") * 288 < cap / 10
    for budget, entry_bytes in ("kafka_connections", 16 << 10), ("grpc_connections", 20 << 10), ("fetch_session_partitions", 256):
        assert 0 < broker.metric(f'semel_budget_limit{{budget="{budget}"}}') * entry_bytes < cap / 10, budget


def check_large_requests(cluster: Cluster, cap: int) -> None:
    """Requests with as many entries as are allowed, or with long names, take turns. Larger ones are refused."""
    def sender(count: int, name_bytes: int) -> Callable[[], bool]:
        names = b"".join(name_bytes.to_bytes(2) + b"%0*d" % (name_bytes, number) for number in range(count))
        request = struct.pack(">hhihi", 3, 4, 0, 0, count) + names + b"\0"

        def is_answered() -> bool:
            host, port = cluster.brokers[0].kafka.rsplit(":", 1)
            with socket.create_connection((host, int(port)), TIMEOUT_S) as connection, connection.makefile("rb") as response:
                connection.sendall(len(request).to_bytes(4) + request)
                return bool(response.read(int.from_bytes(response.read(4))))
        return is_answered
    entries_max = min(cap // 16 // 512, 500_000)
    allowed = [sender(entries_max, 8), sender(entries_max // 4, 240)]
    Bystander(cluster, cap).during("large requests", allowed * 8)
    assert all(is_answered() for is_answered in allowed)
    assert not any(is_answered() for is_answered in (sender(entries_max + 1, 8), sender(entries_max // 2, 240)))


def check_address_limit(folder: Path, programs: Path) -> None:
    """Under `ulimit -d`, the allocator's reserve leaves room for a large batch, and the threads' stacks fit."""
    cluster = Cluster(folder, Separate(brokers=[1], coordinators=()), {}, programs)
    cluster.brokers[0].launcher = ["prlimit", f"--data={1152 * MIB}", *cluster.brokers[0].launcher]
    with cluster:
        cluster.semel("topic", "create", "large")
        assert produce(cluster, "large", 0, encode([Record(None, b"x" * MIB, 0)] * 60, is_compressed=True)) == 0
        Readers(cluster, "", "large", 1, 0).grpc_fetch()
        assert cluster.brokers[0].memory("VmData") < 1024 * MIB
        assert cluster.brokers[0].metric('semel_budget_limit{budget="client_threads"}') * 3 * MIB < 1152 * MIB / 8


def run(folder: Path, programs: Path, partitions: int, cap: int) -> None:
    settings = {"offsets.topic.num.partitions": 1, "transaction.state.log.num.partitions": 1, "group.initial.rebalance.delay.ms": 0}
    cluster = Cluster(folder, Separate(brokers=[1], listeners=["rest"]), settings, programs)
    broker, console = cluster.brokers[0], free_address()
    told = f'mount -t tmpfs none /sys/fs/cgroup && echo {cap} >/sys/fs/cgroup/memory.max && exec "$@"'
    broker.launcher = ["unshare", "--map-root-user", "--mount", "sh", "-c", told, "sh", *broker.launcher]
    with cluster:
        served = cluster.add("console", programs / "semel", f"--server={broker.grpc}", "console", f"--listen={console}")
        cluster.semel("topic", "create", "quiet")
        cluster.semel("topic", "create", *ACCEPTED, f"--partitions={partitions}")
        cluster.semel("topic", "create", "large-batches")
        assert produce(cluster, "large-batches", 0, encode([Record(None, b"x" * 100_000, 0)] * 600, is_compressed=True)) == 0
        for records in REFUSED:
            assert produce(cluster, "quiet", 0, encode(records, is_compressed=True)) == code("INVALID_RECORD")

        def fill(topic: str) -> Callable[[], None]:
            batch = encode(*ACCEPTED[topic])

            def send() -> None:
                errors = {produce(cluster, topic, partition, batch) for partition in range(partitions)}
                assert errors == {0}, f"{topic}: {errors}"
            return send

        Bystander(cluster, cap).during("written", [fill(topic) for topic in ACCEPTED])
        check_large_requests(cluster, cap)
        cluster.semel("topic", "create", "streamed")
        stalled.check_idle_streams(Readers(cluster, console, "streamed", 1, 0))
        stalled.check_many_subscribers(Readers(cluster, console, "backlog", 1, 0))
        stalled.check_unread_records(Readers(cluster, console, "expansion", partitions, 0))
        cluster.semel("topic", "create", "pages")
        stalled.check_unread_pages(Readers(cluster, console, "pages", 1, 0))
        stalled.check_half_sent_writes(Readers(cluster, console, "pages", 1, 0))
        stalled.check_burst_of_writes(Readers(cluster, console, "pages", 1, 0))
        stalled.check_unread_fetches(Readers(cluster, console, "large-batches", partitions, 0))
        stalled.check_busy_subscribers(Readers(cluster, console, "expansion", partitions, 0))
        stalled.check_slow_streams(Readers(cluster, console, "large-batches", partitions, 0))
        stalled.check_unread_exports(Readers(cluster, console, "expansion", partitions, 0), served)
        stalled.check_unread_jobs(Readers(cluster, console, "expansion", partitions, 0))
        stalled.check_many_workers(Readers(cluster, console, "jobs", 1, 0))
        stalled.check_waiting_joins(cluster)
        stalled.check_writes_behind_a_fetch(cluster)
        stalled.check_throttled_writes(cluster)
        stalled.check_endless_fetches(cluster)
        check_limits(broker, cap)
        for number, what in enumerate(["read", "read after a restart"]):
            if number:
                broker.restart()
            readers = [Readers(cluster, console, topic, partitions, number) for topic in ACCEPTED]
            Bystander(cluster, cap).during(what, [one for each in readers for one in each.all()])
        cluster.check_running()
        cluster.check_no_panic()


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--partitions", type=int, default=64, help="of each of the four topics")
    parser.add_argument("--memory", type=int, default=2048)
    parser.add_argument("programs", type=Path)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="semel-costly-") as scratch:
        check_address_limit(Path(scratch, "limited"), options.programs.absolute())
        run(Path(scratch, "costly"), options.programs.absolute(), options.partitions, options.memory * MIB)
