"""The costliest records, and a reader for each interface."""
import gzip
import http.client
import json
import os
import queue
import re
import struct
import subprocess
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import grpc

from tests.rig.cluster import Cluster
from tests.rig.wait import until
from tests.rig.wire import batches, raw
from tests.rig.wire.batches import Record

from .apis import Api
from .clients import decode

MIB, TIMEOUT_S = 1 << 20, 400
OPTIONS = [("grpc.max_receive_message_length", -1), ("grpc.enable_http_proxy", 0)]
COMMAND_BYTES_MAX = 512 * MIB
FETCH, SUBSCRIBE = Api("LogService/Fetch"), Api("MessagingService/Subscribe")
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
