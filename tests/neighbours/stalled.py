"""Clients that stop sending or reading, beside others of the same user."""
import http.client
import json
import queue
import select
import socket
import struct
from collections import deque
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress

import grpc

from tests.rig.cluster import Cluster
from tests.rig.process import Process
from tests.rig.wait import until
from tests.rig.wire import raw
from tests.rig.wire.batches import Record
from tests.rig.wire.errors import code

from .apis import Api
from .clients import decode
from .readers import (
    ACCEPTED,
    FETCH,
    MIB,
    OPTIONS,
    SUBSCRIBE,
    TIMEOUT_S,
    Readers,
    encode,
    produce,
)

# A connection of its own, whose window does not grow: it could come to hold all that was to stay unread.
STALLED_OPTIONS = [*OPTIONS, ("grpc.use_local_subchannel_pool", 1), ("grpc.http2.bdp_probe", 0)]
FETCH_MANY, PRODUCE = Api("LogService/FetchMany"), Api("LogService/Produce")
PRODUCE_STREAM, RECEIVE = Api("LogService/ProduceStream"), Api("JobService/Receive")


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


def check_many_workers(readers: Readers) -> None:
    """Workers that wait for memory hold no job meanwhile, by HTTP or gRPC, and no job loses an attempt for it."""
    name, count = f"{readers.name}-many", 16
    readers.cluster.semel("topic", "create", readers.topic)
    batch = encode([Record(None, b"x" * 8 * MIB, 0)], is_compressed=True)
    assert {produce(readers.cluster, readers.topic, 0, batch) for _ in range(count)} == {0}
    readers.open(f"/v1/queues/{name}", {"policy": {"topics": [readers.topic], "lease_ms": 1000 * TIMEOUT_S}}, "PUT").close()
    with ExitStack() as workers:
        for _ in range(count):
            worker = workers.enter_context(closing(http.client.HTTPConnection(readers.broker.listeners["rest"], timeout=TIMEOUT_S)))
            worker.request("POST", f"/v1/queues/{name}/receive", json.dumps({"wait_ms": 60_000}))

        def holds_nothing() -> bool:
            waiting = readers.broker.metric('semel_budget_waiting{budget="rest_large_page_bytes"}')
            return waiting >= 8 and readers.cluster.query("queue", "describe", name, "--output=json")["status"]["ready"] >= 8
        until("workers that wait without a job", holds_nothing)
    readers.open(f"/v1/queues/{name}", method="DELETE").close()
    readers.open(f"/v1/queues/{name}-grpc", {"policy": {"topics": [readers.topic], "lease_ms": 1000 * TIMEOUT_S}}, "PUT").close()
    request = RECEIVE.encode({"queue": f"{name}-grpc", "wait_ms": 60_000})
    calls = [readers.channel.unary_unary(RECEIVE.path).future(request, TIMEOUT_S) for _ in range(count)]
    jobs = [job for call in calls for job in decode(RECEIVE, call.result()).jobs]
    assert sorted((job.record.position.offset, job.attempt) for job in jobs) == [(offset, 1) for offset in range(count)]
    readers.open(f"/v1/queues/{name}-grpc", method="DELETE").close()


def check_waiting_joins(cluster: Cluster) -> None:
    """Large joins that wait for their group hold up no other request, and those that find no room are told to come again."""
    def join(metadata: bytes) -> bytes:
        body = struct.pack(">hhihh4siihh1sih1si", 11, 1, 0, 0, 4, b"slow", 60_000, 60_000, 0, 1, b"x", 1, 1, b"p", len(metadata)) + metadata
        return len(body).to_bytes(4) + body
    broker = cluster.brokers[0]
    host, port = broker.kafka.rsplit(":", 1)
    with ExitStack() as members:
        def send(request: bytes) -> socket.socket:
            member = members.enter_context(socket.create_connection((host, int(port)), TIMEOUT_S))
            member.sendall(request)
            return member
        # It does not join again, so the others wait.
        assert send(join(b"")).recv(10, socket.MSG_WAITALL)[8:] == bytes(2)
        count = int(broker.metric('semel_budget_limit{budget="kafka_request_bytes"}')) // 500_000 + 8
        waiting = [send(join(bytes(500_000))) for _ in range(count)]
        raw.produce(cluster, "quiet", ["a"])
        until("a refusal", lambda: select.select(waiting, [], [], 0)[0])
        answered = select.select(waiting, [], [], 0)[0]
        assert {int.from_bytes(one.recv(10, socket.MSG_WAITALL)[8:]) for one in answered} == {code("COORDINATOR_NOT_AVAILABLE")}
        assert len(answered) < count


def check_endless_fetches(cluster: Cluster) -> None:
    """Fetches that would wait for weeks do not use up the memory for requests."""
    cluster.semel("topic", "create", "idle")
    partitions = 4000
    body = struct.pack(">hhihiiiibih4si", 1, 4, 0, 0, -1, 2_000_000_000, 1, MIB, 0, 1, 4, b"idle", partitions)
    body += struct.pack(">iqi", 0, 0, MIB) * partitions
    broker = cluster.brokers[0]
    host, port = broker.kafka.rsplit(":", 1)
    with ExitStack() as stack:
        count = int(broker.metric('semel_budget_limit{budget="kafka_request_bytes"}')) // (256 * partitions) + 8
        consumers = [stack.enter_context(socket.create_connection((host, int(port)), TIMEOUT_S)) for _ in range(count)]
        for consumer in consumers:
            consumer.sendall(len(body).to_bytes(4) + body)
        until("most fetches to be answered", lambda: len(select.select(consumers, [], [], 0)[0]) > count / 2)
        raw.produce(cluster, "quiet", ["a"])


def check_writes_behind_a_fetch(cluster: Cluster) -> None:
    """Requests that are queued behind an endless fetch on their connection give way to those of other connections."""
    cluster.semel("topic", "create", "silent")
    fetch = struct.pack(">hhihiiiibih6siiqi", 1, 4, 0, 0, -1, 2_000_000_000, 1, MIB, 0, 1, 6, b"silent", 1, 0, 0, MIB)
    batch = encode(*ACCEPTED["size"])
    write = struct.pack(">hhihhhiih5siii", 0, 3, 0, 0, -1, 1, 30_000, 1, 5, b"pages", 1, 0, len(batch)) + batch
    broker = cluster.brokers[0]
    host, port = broker.kafka.rsplit(":", 1)
    count = int(broker.metric('semel_budget_limit{budget="kafka_request_bytes"}')) // MIB + 8
    with socket.create_connection((host, int(port)), 60) as connection, suppress(ConnectionError):
        for request in [fetch] + [write] * count:
            connection.sendall(len(request).to_bytes(4) + request)
        assert not connection.recv(1)
    raw.produce(cluster, "quiet", ["a"])


def check_throttled_writes(cluster: Cluster) -> None:
    """Requests that wait for one client's quota give way to those of other clients."""
    cluster.semel("quota", "set", "--client=slow", "--produce=1KB")
    batch = encode(*ACCEPTED["size"])
    write = struct.pack(">hhih4shhiih5siii", 0, 3, 0, 4, b"slow", -1, 1, 30_000, 1, 5, b"pages", 1, 0, len(batch)) + batch
    broker = cluster.brokers[0]
    host, port = broker.kafka.rsplit(":", 1)
    count = int(broker.metric('semel_budget_limit{budget="kafka_request_bytes"}')) // MIB + 8
    with ExitStack() as producers:
        for _ in range(count):
            producers.enter_context(socket.create_connection((host, int(port)), 60)).sendall(len(write).to_bytes(4) + write)
        until("the memory to be used up", lambda: broker.metric('semel_budget_waiting{budget="kafka_(?:request_bytes|overdrafts)"}'))
        raw.call(broker.kafka, "Metadata", 4, {"Topics": []}, 60)
    cluster.semel("quota", "unset", "--client=slow", "--produce")


def check_idle_streams(readers: Readers) -> None:
    """Streams count with the buffers of their largest requests, also without logins."""
    requests: queue.SimpleQueue[bytes | None] = queue.SimpleQueue()
    requests.put(PRODUCE_STREAM.encode({"request": {"topic": readers.topic, "records": {"records": [{"value": "x" * 900_000}]}}}))
    call = readers.channel.stream_stream(PRODUCE_STREAM.path)(iter(requests.get, None), TIMEOUT_S)
    try:
        next(call)
        assert readers.broker.metric('semel_budget_used{budget="grpc_stream_bytes".*}') >= 900_000
    finally:
        requests.put(None)
        call.cancel()
