"""The costliest records that a broker accepts, read through every interface at once, beside a bystander. Again after a restart.

The broker is told that its container has --memory MiB, and its resident anonymous memory must stay below that.
"""
import argparse
import gzip
import http.client
import json
import os
import queue
import re
import socket
import statistics
import struct
import subprocess
import tempfile
import threading
import time
from collections import deque
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any

import grpc

from tests.rig.cluster import Cluster
from tests.rig.net import free_address
from tests.rig.nodes import Node
from tests.rig.process import Process
from tests.rig.shapes import Separate
from tests.rig.wait import until
from tests.rig.wire import batches, raw
from tests.rig.wire.batches import Record
from tests.rig.wire.errors import code

from .apis import Api
from .clients import decode

MIB, TIMEOUT_S = 1 << 20, 400
OPTIONS = [("grpc.max_receive_message_length", -1), ("grpc.enable_http_proxy", 0)]
# A connection of its own, whose window does not grow: it could come to hold all that was to stay unread.
STALLED_OPTIONS = [*OPTIONS, ("grpc.use_local_subchannel_pool", 1), ("grpc.http2.bdp_probe", 0)]
COMMAND_BYTES_MAX = 512 * MIB
FETCH, FETCH_MANY, SUBSCRIBE = Api("LogService/Fetch"), Api("LogService/FetchMany"), Api("MessagingService/Subscribe")
PRODUCE = Api("LogService/Produce")
HEADERS = ((b"", None),) * 65_536
LARGEST = 16 * MIB - 64
# By topic: one batch, and whether it is compressed. That of `count` has about as many records as fit into max.message.bytes.
ACCEPTED: dict[str, tuple[list[Record], bool]] = {
    "expansion": ([Record(None, b"x" * LARGEST, 0)] * 4, True),
    "headers": ([Record(None, None, 0, HEADERS)] * 64, True),
    "count": ([Record(None, None, 0)] * 400_000, True),
    "size": ([Record(None, os.urandom(MIB - 100), 0)], False),
}
REFUSED = [[Record(None, b"x" * (LARGEST + MIB), 0)], [Record(None, None, 0, HEADERS + HEADERS[:1])]]


def encode(records: list[Record], is_compressed: bool) -> bytes:
    body = b"".join(batches.encode_record(record, at, 0, "") for at, record in enumerate(records))
    now = int(time.time() * 1000)
    checked = struct.pack(">hiqqqhii", is_compressed, len(records) - 1, now, now, -1, -1, -1, len(records))
    checked += gzip.compress(body) if is_compressed else body
    return struct.pack(">qiibI", 0, len(checked) + 9, -1, 2, batches.crc32c(checked)) + checked


def produce(cluster: Cluster, topic: str, partition: int, batch: bytes) -> object:
    """The error, or 0."""
    request = {"Acks": -1, "TimeoutMs": 60_000, "TopicData": [{"Name": topic, "PartitionData": [{"Index": partition, "Records": batch}]}]}
    return raw.at_leader(cluster, topic, partition, "Produce", 8, request)["ErrorCode"]


class Readers:
    """Each method reads a topic through one interface, and fails unless it gets its records."""

    def __init__(self, cluster: Cluster, console: str, topic: str, partitions: int, run: int) -> None:
        self.cluster, self.console, self.topic, self.partitions = cluster, console, topic, range(partitions)
        self.name, self.broker = f"{topic}-{run}", cluster.brokers[0]
        self.channel = grpc.insecure_channel(self.broker.grpc, OPTIONS)

    def all(self) -> list[Callable[[], None]]:
        return [self.kafka, self.grpc_fetch, self.subscribe, self.pages, self.events, self.jobs,
                self.consume, self.consume_in_group, self.copy, self.read_files, self.browse]

    def each_partition(self, read: Callable[[int], None]) -> None:
        with ThreadPoolExecutor(len(self.partitions)) as pool:
            list(pool.map(read, self.partitions))

    def open(self, path: str, body: Any = None, method: str = "GET", address: str = "", **headers: str) -> http.client.HTTPResponse:
        """Repeats a request that is told to."""
        def attempt() -> http.client.HTTPResponse | None:
            connection = http.client.HTTPConnection(address or self.broker.listeners["rest"], timeout=TIMEOUT_S)
            connection.request(method, path, body and json.dumps(body), headers)
            response = connection.getresponse()
            assert response.status in (200, 429, 503, 504), f"{path}: {response.status} {response.read()[:300]!r}"
            return response if response.status == 200 else None
        return until(path, attempt, timeout_s=TIMEOUT_S)

    def kafka(self) -> None:
        def read(partition: int) -> None:
            assert raw.log(self.cluster, self.topic, partition)
            assert raw.offset(self.cluster, self.topic, partition, timestamp=1) == 0
        for partition in self.partitions:
            read(partition)

    def grpc_fetch(self) -> None:
        def read(partition: int) -> None:
            call = self.channel.unary_stream(FETCH.path)(FETCH.encode({"topic": self.topic, "partition": partition}), TIMEOUT_S)
            try:
                assert next(filter(None, (decode(FETCH, one).records.records for one in call)))[0].offset == 0
            finally:
                call.cancel()
        self.each_partition(read)

    def subscribe(self) -> None:
        requests: queue.SimpleQueue[bytes | None] = queue.SimpleQueue()
        requests.put(SUBSCRIBE.encode({"subscription": {"group_id": f"s-{self.name}", "topics": [self.topic]}}))
        call = self.channel.stream_stream(SUBSCRIBE.path)(iter(requests.get, None), TIMEOUT_S)
        try:
            assert next(filter(None, (decode(SUBSCRIBE, one).records for one in call)))[0].position.offset == 0
        finally:
            requests.put(None)
            call.cancel()

    def pages(self) -> None:
        def read(partition: int) -> None:
            path = f"/v1/topics/{self.topic}/records?partition={partition}&offset=0"
            assert until("a page", lambda: json.load(self.open(path))["records"], timeout_s=TIMEOUT_S)[0]["offset"] == 0
        self.each_partition(read)

    def events(self) -> None:
        with self.open(f"/v1/topics/{self.topic}/records?offset=earliest", Accept="text/event-stream") as stream:
            until("an event", lambda: b'"offset"' in stream.readline(), 0, TIMEOUT_S)

    def jobs(self) -> None:
        self.open(f"/v1/queues/{self.name}", {"policy": {"topics": [self.topic]}}, "PUT").close()
        until("a job", lambda: json.load(self.open(f"/v1/queues/{self.name}/receive", None, "POST"))["jobs"], timeout_s=TIMEOUT_S)

    def command(self, *words: object) -> subprocess.Popen[str]:
        command = [self.cluster.programs / "semel", f"--server={self.broker.grpc}", "--timeout=5m", *map(str, words)]
        return subprocess.Popen(command, env=self.cluster.environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)

    def consume(self, *words: str) -> None:
        with self.command("consume", self.topic, f"--count={len(self.partitions)}", "--format=%o\n", *words) as child:
            peaks = [0]

            def has_ended() -> bool:
                peaks.extend(1024 * int(kib) for kib in re.findall(r"VmHWM:\s+(\d+)", Path(f"/proc/{child.pid}/status").read_text()))
                return child.poll() is not None
            try:
                until("semel consume", has_ended, 0.05, TIMEOUT_S)
            finally:
                child.kill()
            said, peak = child.stdout.read(), max(peaks)
        assert len(said.split()) == len(self.partitions), said
        assert peak < COMMAND_BYTES_MAX, f"it took {peak // MIB} MiB"

    def copy(self) -> None:
        target = f"copy-{self.name}"
        self.cluster.semel("topic", "create", target, "--set=max.message.bytes=2000000")
        with self.command("copy", self.topic, target, f"--id={target}", "--codec=zstd") as child:
            try:
                until("a copy", lambda: child.poll() is not None or raw.offset(self.cluster, target, committed=True), 0.2, TIMEOUT_S)
                assert child.poll() is None, child.stdout.read()
            finally:
                child.kill()

    def read_files(self) -> None:
        with self.command("log", "read", self.broker.data / f"{self.topic}-0", "--json") as child:
            first = next(line for line in child.stdout if line.startswith("{"))
            child.kill()
        assert json.loads(first)["offset"] == 0

    def consume_in_group(self) -> None:
        self.consume(f"--group=c-{self.name}")

    def browse(self) -> None:
        assert json.load(self.open(f"/api/records?topic={self.topic}&partition=0&limit=2", address=self.console))["records"]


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

    def during(self, what: str, work: list[Callable[[], None]]) -> None:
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


def check_unread_records(readers: Readers) -> None:
    """Large records that nobody reads hold up no small ones."""
    path, request = f"/v1/topics/{readers.topic}/records?partition=0&offset=0", FETCH.encode({"topic": readers.topic})
    with readers.open(path, Accept="text/event-stream") as stream:
        until("the event's beginning", lambda: b"xxx" in stream.read(4096), 0)
        with closing(grpc.insecure_channel(readers.broker.grpc, STALLED_OPTIONS)) as stalled:
            calls = [stalled.unary_stream(FETCH.path)(request, TIMEOUT_S) for _ in range(12)]
            waiting: deque[float] = deque([0], 10)

            def has_stalled() -> bool:
                waiting.append(readers.broker.metric('semel_budget_waiting{budget="grpc_(?:large_)?response_bytes"}'))
                return min(waiting) == max(waiting) > 0
            until("the fetches to stall", has_stalled)
            connection = http.client.HTTPConnection(readers.broker.listeners["rest"], timeout=TIMEOUT_S)
            connection.request("GET", "/v1/topics/quiet/records?offset=0")
            assert connection.getresponse().status == 200
            assert next(readers.channel.unary_stream(FETCH.path)(FETCH.encode({"topic": "quiet"}), TIMEOUT_S))
            assert all(call.is_active() for call in calls), "the small fetch had to wait until the other client was disconnected"


def check_unread_pages(readers: Readers) -> None:
    """Fetches that have used up the memory for responses hold up no read of small batches."""
    for _ in range(30):
        raw.produce(readers.cluster, readers.topic, ["x" * 1000])
    for _ in range(8):
        assert produce(readers.cluster, readers.topic, 0, encode(*ACCEPTED["size"])) == 0
    with closing(grpc.insecure_channel(readers.broker.grpc, STALLED_OPTIONS)) as stalled:
        calls = [stalled.unary_stream(FETCH.path)(FETCH.encode({"topic": readers.topic}), TIMEOUT_S) for _ in range(64)]
        until("the fetches to wait", lambda: readers.broker.metric('semel_budget_waiting{budget="grpc_response_bytes"}'))
        assert next(readers.channel.unary_stream(FETCH.path)(FETCH.encode({"topic": readers.topic}), TIMEOUT_S))
        assert all(call.is_active() for call in calls), "the small fetch had to wait until the other client was disconnected"


def check_half_sent_writes(readers: Readers) -> None:
    """Writes that were announced and never arrive hold up no small one. Those that wait behind them are not read, and then finish."""
    def frame(kind: int, flags: int, stream: int, payload: bytes) -> bytes:
        return len(payload).to_bytes(3) + bytes([kind, flags]) + stream.to_bytes(4) + payload
    fields = {":method": "POST", ":scheme": "http", ":path": PRODUCE.path, ":authority": "a", "content-type": "application/grpc"}
    headers = b"".join(bytes([0, len(name), *name.encode(), len(value), *value.encode()]) for name, value in fields.items())
    call = frame(4, 0, 0, b"") + frame(1, 4, 1, headers) + frame(0, 0, 1, b"\0" + MIB.to_bytes(4))
    host, port = readers.broker.grpc.rsplit(":", 1)
    with ExitStack() as channels, ExitStack() as stalled:
        for _ in range(32):
            stalled.enter_context(socket.create_connection((host, int(port)))).sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + call)
        waiting = 'semel_budget_waiting{budget="grpc_produce_bytes"}'
        until("the writes to wait", lambda: readers.broker.metric(waiting))
        readers.channel.unary_unary(PRODUCE.path)(PRODUCE.encode({"topic": "quiet", "records": {"records": [{}]}}), TIMEOUT_S)
        assert readers.broker.metric(waiting), "the small write had to wait until the others had timed out"
        request = PRODUCE.encode({"topic": readers.topic, "records": {"records": [{"value": "x" * 900_000}]}})
        connections = [channels.enter_context(grpc.insecure_channel(readers.broker.grpc, STALLED_OPTIONS)) for _ in range(24)]
        writes = [channel.unary_unary(PRODUCE.path).future(request, TIMEOUT_S) for channel in connections]
        until("a connection to be paused", lambda: readers.broker.metric('semel_budget_exhausted_total{budget="grpc_unread_bytes"}'))
        stalled.close()
        assert all(write.result() for write in writes)


def check_burst_of_writes(readers: Readers) -> None:
    """Large writes that share connections are stored, or refused at once. None waits for another that it blocks."""
    request = PRODUCE.encode({"topic": readers.topic, "records": {"records": [{"value": "x" * 900_000}]}})
    before = raw.offset(readers.cluster, readers.topic)
    with ExitStack() as channels:
        connections = [channels.enter_context(grpc.insecure_channel(readers.broker.grpc, STALLED_OPTIONS)) for _ in range(6)]
        writes = [channel.unary_unary(PRODUCE.path).future(request, TIMEOUT_S) for channel in connections for _ in range(20)]
        codes = [write.code() for write in writes]
    assert set(codes) <= {grpc.StatusCode.OK, grpc.StatusCode.RESOURCE_EXHAUSTED}, set(codes)
    assert raw.offset(readers.cluster, readers.topic) - before == codes.count(grpc.StatusCode.OK) > 0


def check_unread_fetches(readers: Readers) -> None:
    """A client that asks for decoded records and reads none keeps no batch decompressed."""
    requests: queue.SimpleQueue[bytes | None] = queue.SimpleQueue()
    for number in range(1, 65):
        requests.put(FETCH_MANY.encode({"number": number, "request": {"topic": readers.topic}}))
    call = readers.channel.stream_stream(FETCH_MANY.path)(iter(requests.get, None), TIMEOUT_S)
    try:
        next(call)
        for _ in range(10):
            assert raw.offset(readers.cluster, readers.topic, timestamp=1) == 0
        assert call.is_active(), "the searches had to wait until the client was disconnected"
    finally:
        requests.put(None)
        call.cancel()


def check_busy_subscribers(readers: Readers) -> None:
    """Subscribers that take no further record keep no prefetched large one from other readers."""
    requests: list[queue.SimpleQueue[bytes | None]] = [queue.SimpleQueue() for _ in range(3)]
    calls = []
    try:
        for number, one in enumerate(requests):
            one.put(SUBSCRIBE.encode({"subscription": {"group_id": f"busy-{number}", "topics": [readers.topic], "max_in_flight": 1,
                                                       "ack_timeout_ms": 2000 * TIMEOUT_S}}))
            calls.append(readers.channel.stream_stream(SUBSCRIBE.path)(iter(one.get, None), TIMEOUT_S))
            assert next(filter(None, (decode(SUBSCRIBE, response).records for response in calls[-1])))
            until("a prefetched record", lambda: readers.broker.metric('semel_budget_used{budget="large_record_bytes".*}'))
    finally:
        for one, call in zip(requests, calls, strict=False):
            one.put(None)
            call.cancel()


def check_many_subscribers(readers: Readers) -> None:
    """Subscribers that catch up at once on large batches share the memory, and none is ended for it."""
    def follow(number: int) -> None:
        requests: queue.SimpleQueue[bytes | None] = queue.SimpleQueue()
        requests.put(SUBSCRIBE.encode({"subscription": {"group_id": f"many-{number}", "topics": [readers.topic], "max_in_flight": 2000}}))
        call, count = readers.channel.stream_stream(SUBSCRIBE.path)(iter(requests.get, None), TIMEOUT_S), 0
        try:
            while count < 1800:
                count += len(decode(SUBSCRIBE, next(call)).records)
        finally:
            requests.put(None)
            call.cancel()
    readers.cluster.semel("topic", "create", readers.topic)
    for _ in range(2):
        assert produce(readers.cluster, readers.topic, 0, encode([Record(None, b"x" * 1000, 0)] * 900, is_compressed=True)) == 0
    with ThreadPoolExecutor(16) as pool:
        list(pool.map(follow, range(16)))


def check_slow_streams(readers: Readers) -> None:
    """Event streams that have used up the memory for pages hold up no read of small records, and others only for a while."""
    path = f"/v1/topics/{readers.topic}/records?partition=0&offset=0"
    with ExitStack() as streams:
        for _ in range(16):
            stream = streams.enter_context(closing(http.client.HTTPConnection(readers.broker.listeners["rest"], timeout=TIMEOUT_S)))
            stream.request("GET", path, headers={"Accept": "text/event-stream"})
        waiting: deque[float] = deque([0], 10)

        def has_stalled() -> bool:
            waiting.append(readers.broker.metric('semel_budget_waiting{budget="rest_response_bytes"}'))
            return min(waiting) == max(waiting) > 0
        if readers.broker.metric('semel_budget_limit{budget="rest_response_bytes"}') < 16 * MIB:
            until("the streams to stall", has_stalled)
        with closing(http.client.HTTPConnection(readers.broker.listeners["rest"], timeout=TIMEOUT_S)) as connection:
            connection.request("GET", "/v1/topics/quiet/records?offset=0")
            assert json.load(connection.getresponse())["records"]
        assert json.load(readers.open(f"{path}&limit=1"))["records"]


def check_unread_exports(readers: Readers, console: Process) -> None:
    """Exports that nobody reads decode no records while they wait for memory."""
    with ExitStack() as exports:
        for _ in range(32):
            export = exports.enter_context(closing(http.client.HTTPConnection(readers.console, timeout=TIMEOUT_S)))
            export.request("GET", f"/api/records/export?topic={readers.topic}&format=jsonl")
        sizes: deque[int] = deque([0], 30)

        def has_settled() -> bool:
            sizes.append(console.memory("RssAnon") // MIB)
            return min(sizes) == max(sizes) > 64
        until("the exports to stall", has_settled, 0.1)
        assert console.memory("VmHWM") < 700 * MIB


def check_unread_jobs(readers: Readers) -> None:
    """Workers that read nothing get large jobs one after the other, and only then are those written as JSON."""
    path, waiting = f"/v1/queues/{readers.name}-unread", 'semel_budget_waiting{budget="rest_large_page_bytes"}'
    readers.open(path, {"policy": {"topics": [readers.topic]}}, "PUT").close()
    with ExitStack() as workers:
        for _ in range(8):
            worker = workers.enter_context(closing(http.client.HTTPConnection(readers.broker.listeners["rest"], timeout=TIMEOUT_S)))
            worker.request("POST", f"{path}/receive", json.dumps({"lease_ms": 1000}))
        until("a worker to wait for memory", lambda: readers.broker.metric(waiting))
    readers.open(path, method="DELETE").close()


def check_limits(broker: Node, cap: int) -> None:
    """Tables and connections that are counted by their entries fit into the memory too."""
    assert 0 < broker.metric("semel_producer_state_max_entries") * 288 < cap / 10
    for budget, entry_bytes in ("kafka_connections", 16 << 10), ("grpc_connections", 20 << 10), ("fetch_session_partitions", 256):
        assert 0 < broker.metric(f'semel_budget_limit{{budget="{budget}"}}') * entry_bytes < cap / 10, budget


def check_address_limit(folder: Path, programs: Path) -> None:
    """Under `ulimit -d`, the allocator's reserve leaves room for a large batch."""
    cluster = Cluster(folder, Separate(brokers=[1], coordinators=()), {}, programs)
    cluster.brokers[0].launcher = ["prlimit", f"--data={1152 * MIB}", *cluster.brokers[0].launcher]
    with cluster:
        cluster.semel("topic", "create", "large")
        assert produce(cluster, "large", 0, encode([Record(None, b"x" * MIB, 0)] * 60, is_compressed=True)) == 0
        Readers(cluster, "", "large", 1, 0).grpc_fetch()
        assert cluster.brokers[0].memory("VmData") < 1024 * MIB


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
        check_many_subscribers(Readers(cluster, console, "backlog", 1, 0))
        check_unread_records(Readers(cluster, console, "expansion", partitions, 0))
        cluster.semel("topic", "create", "pages")
        check_unread_pages(Readers(cluster, console, "pages", 1, 0))
        check_half_sent_writes(Readers(cluster, console, "pages", 1, 0))
        check_burst_of_writes(Readers(cluster, console, "pages", 1, 0))
        check_unread_fetches(Readers(cluster, console, "large-batches", partitions, 0))
        check_busy_subscribers(Readers(cluster, console, "expansion", partitions, 0))
        check_slow_streams(Readers(cluster, console, "large-batches", partitions, 0))
        check_unread_exports(Readers(cluster, console, "expansion", partitions, 0), served)
        check_unread_jobs(Readers(cluster, console, "expansion", partitions, 0))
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
