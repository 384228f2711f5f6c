"""Invariant 20: whatever one principal sends, another's requests succeed."""
import json
import re
import socket
import time
from argparse import Namespace
from collections.abc import Callable
from contextlib import ExitStack, closing, suppress
from dataclasses import dataclass, replace
from itertools import cycle, islice
from typing import Any

from tests.rig.net import HOST
from tests.rig.wire.connection import framed

from . import queues
from .apis import Api
from .clients import Console, Grpc, Kafka, Rest, StalledHttp2
from .cluster import CONNECTIONS, MEMORY_CAP, MIB, REQUEST_BYTES, TIMEOUT_S, SharedCluster
from .quiet import Quiet
from .shapes import Names, Shape, batch, shapes
from .tenant import PUBLISH, SUBSCRIBE, Caller, populate, table

PRODUCE, FETCH = Api("LogService/Produce"), Api("LogService/Fetch")
READS = re.compile("Describe|List|Fetch|Metadata|Inspect|Watch|ApiVersions")
UNAUTHENTICATED_GROWTH_MAX = 128 * MIB
BULK = "noisy-bulk"
BULK_PRODUCE = {"acks": 1, "timeout_ms": 30_000, "topic_data": [{"name": BULK, "partition_data": [{"records": batch(500_000)}]}]}


def run(cluster: SharedCluster, options: Namespace) -> None:
    names = populate(cluster)
    cluster.operator(f"topic create {BULK} --partitions 1")
    with closing(Kafka(cluster, "noisy")) as kafka:
        for _ in range(16):
            kafka.call(Api("Produce", 9), BULK_PRODUCE)
    apis = table(cluster, options.full)
    kinds = (Noise.half_sent_requests, Noise.unread_responses, Noise.all_connections, Noise.many_calls, Noise.foreign_ids,
             Noise.repeated_entries)
    # The quota comes last, as the tenant stays throttled.
    phases: list[tuple[str | None, Callable[[Noise], None]]]
    phases = [("noisy", kind) for kind in (*queues.KINDS, *kinds, Noise.unread_subscriptions, Noise.over_quota, Noise.wide_requests)]
    phases += [(None, kind) for kind in kinds]
    with closing(Quiet(cluster)) as quiet:
        quiet.await_rounds(1)
        for user, kind in phases:
            if not re.search(options.only, label := f"{user or 'unauthenticated'} {kind.__name__}"):
                continue
            print(label, end=": ", flush=True)
            before, begin = cluster.memory(), time.monotonic()
            with ExitStack() as held:
                kind(Noise(cluster, quiet, user, names if user else quiet.names(), apis, held, options.full))
                quiet.await_rounds(10 if options.full else 1)
            peaks = cluster.memory()
            print(f"{time.monotonic() - begin:.1f} s,", ", ".join(f"{node} {peak // MIB} MiB" for node, peak in peaks.items()))
            assert max(peaks.values()) <= MEMORY_CAP, f"a node took more than {MEMORY_CAP // MIB} MiB"
            growth = max(peak - before[node] for node, peak in peaks.items())
            assert user or growth <= UNAUTHENTICATED_GROWTH_MAX, f"a caller without a login took {growth // MIB} MiB"
        quiet.await_rounds(1)
        print(f"the quiet tenant's rounds: {quiet.rounds}")


@dataclass
class Noise:
    """The kinds of noise. What one opens stays open while the quiet tenant does its rounds. Any of it may be refused."""

    cluster: SharedCluster
    quiet: Quiet
    user: str | None
    names: Names
    apis: list[Api]
    held: ExitStack
    is_full: bool

    def __post_init__(self) -> None:
        # Before the noise, which may use up its own principal's share.
        self.session = Console(self.cluster, self.user)
        client = self.hold(Grpc(self.cluster, self.user))
        self.login, self.rest = client.login(), Rest(client)

    def half_sent_requests(self) -> None:
        """Every request begins, with sizes up to the largest, and none ends."""
        requests = {api.name: Shape(api, self.names).encode() for api in self.apis if not api.is_grpc}
        sizes = cycle([REQUEST_BYTES, 60_000])
        self.kafka_connections([next(sizes).to_bytes(4) + request[:-1] for request in requests.values()])
        for api in (api for api in self.apis if api.is_grpc):
            self.stalled_calls(api, [b"", *((size - 1024).to_bytes(4) + b"\n" for size in [4096, 4 * MIB, 16 * MIB] * 10)], end=False)
        self.console_connections(40, lambda headers: f"POST /api/login HTTP/1.1\r\n{headers}content-length: {MIB}\r\n\r\n{{")
        for call, size in (("records", 500_000), ("batches", 4 * MIB)):
            self.rest_connections(40, f"POST {BULK}/{call}", b"{", {"content-length": size})

    def unread_responses(self) -> None:
        fetch = Api("Fetch", 12).encode({"topics": [{"topic": BULK, "partitions": [{"partition_max_bytes": 8 * MIB}]}]})
        reads = [Shape(api, self.names, kind="once") for api in self.apis if READS.search(api.name)]
        requests = {shape.api.name: shape.encode() for shape in reads if not shape.api.is_grpc}
        self.kafka_connections([(framed(request) + framed(fetch)) * 20 for request in requests.values()])
        for shape in (shape for shape in reads if shape.api.is_grpc):
            self.stalled_calls(shape.api, [framed(shape.encode())] * 10, end=True)
        self.stalled_calls(FETCH, [framed(FETCH.encode({"topic": BULK, "max_bytes": 8 * MIB}))] * 200, end=True)
        self.console_connections(40, lambda headers: f"GET /api/records/follow?topic={BULK} HTTP/1.1\r\n{headers}\r\n")
        for kind in ("application/json", "text/event-stream"):
            self.rest_connections(5, f"GET {BULK}/records?partition=0&offset=0&encoding=base64", headers={"accept": kind})

    def unread_subscriptions(self) -> None:
        self.stalled_streams(BULK, 200)
        # The streams join their groups before they read.
        self.quiet.await_rounds(4)

    def all_connections(self) -> None:
        self.kafka_connections([b""] * (CONNECTIONS + 10))
        self.console_connections(1050, lambda headers: f"GET /api/session HTTP/1.1\r\n{headers}\r\n")
        self.rest_connections(1050, f"GET {BULK}/records?partition=0&offset=16&wait_ms=20000")

    def many_calls(self) -> None:
        if self.user:
            # They wait for records that never come.
            self.stalled_calls(FETCH, [framed(FETCH.encode({"topic": BULK, "offset": 16}))] * 2000, end=True)
            return
        for port in (self.cluster.ports["grpc"], *self.cluster.coordinator_ports.values()):
            connection = self.hold(StalledHttp2(port))
            for number, api in enumerate(islice(cycle(api for api in self.apis if api.is_grpc), 4000)):
                connection.start(api, [("authorization", f"Bearer {number}".ljust(15_000, "x"))], b"", end=False)

    def foreign_ids(self) -> None:
        """Every request with the quiet tenant's names, and with its ids under names that the caller has rights to."""
        caller, theirs = self.hold(Caller(self.cluster, self.user)), self.quiet.names()
        mixed = replace(theirs, topic=self.names.topic, group=self.names.group, transaction=self.names.transaction)
        newer = replace(mixed, topic_id=self.names.topic_id, group=f"{mixed.group}-empty", classic_member="", producer_epoch=30_000)
        for api in self.apis:
            for names in (theirs, mixed, newer) if self.user and "DeleteTopics" not in api.name else (theirs,):
                # A second new member would rightly wait for the first to join again.
                if names is not newer or "Join" not in api.name:
                    caller.send(Shape(api, names))
        records = json.dumps({"records": [{"value": "x"}]})
        for path, body in (("", None), ("/records?partition=0&offset=0", None), ("/records", "x"), ("/batches", records)):
            status, content = self.rest.send(f"quiet-jobs{path}", body)
            assert status == (403 if self.user else 401), f"{path}: {content}"
        if self.user:
            # These must also arrive in the middle of a transaction.
            claims = [Shape(api, newer) for api in self.apis if "Txn" in api.name]
            self.quiet.await_rounds(5, lambda: [caller.send(claim) for claim in claims * 10])

    def repeated_entries(self) -> None:
        caller = self.hold(Caller(self.cluster, self.user))
        for api in {api.name: api for api in self.apis}.values():
            for label, shape in shapes(api, self.names, 20_000 if re.search("Metadata|DescribeTopics", api.name) else 100):
                if label.endswith("repeated") and shape.target:
                    caller.send(shape)

    def over_quota(self) -> None:
        self.cluster.operator("quota set --user noisy --produce 10KB --consume 10KB")
        self.kafka_connections([framed(Api("Produce", 9).encode(BULK_PRODUCE)) * 2] * 70)
        record = {"topic": BULK, "value": bytes(1_000_000)}
        for api, message in ((PRODUCE, {"topic": BULK, "records": {"records": [record]}}), (PUBLISH, {"records": [record]}),
                             (FETCH, {"topic": BULK})):
            client, request = self.hold(Grpc(self.cluster, self.user)), api.encode(message)
            for _ in range(150):
                self.held.callback(client.start(api, request, None).cancel)
        self.rest_connections(100, f"POST {BULK}/records", bytes(50_000))
        # grpcio sends in the background.
        self.quiet.await_rounds(5)

    def wide_requests(self) -> None:
        """Small requests that each need many calls to leaders, which throttle them."""
        self.cluster.operator("topic create noisy-wide --partitions 64")
        self.cluster.operator("quota set --user noisy --produce 1KB")
        body = json.dumps({"records": [{"partition": number, "value": ""} for number in range(64)]})
        self.rest_connections(20, "POST noisy-wide/batches", body.encode())
        request = PUBLISH.encode({"records": [{"topic": "noisy-wide", "partition": number} for number in range(64)]})
        self.stalled_calls(PUBLISH, [framed(request)] * 1480, end=True)
        self.stalled_streams("noisy-wide", 300)
        self.quiet.await_rounds(5)

    def hold(self, connection: Any) -> Any:
        return self.held.enter_context(closing(connection))

    def kafka_connections(self, payloads: list[bytes]) -> None:
        """One for each, until the broker makes one wait. Nothing is read from them."""
        with suppress(TimeoutError):
            for payload in payloads:
                with suppress(ConnectionError):
                    self.hold(Kafka(self.cluster, self.user, timeout_s=2)).socket.sendall(payload)

    def stalled_calls(self, api: Api, payloads: list[bytes], end: bool) -> None:
        connection = self.hold(StalledHttp2(self.cluster.port_of(api.name)))
        for payload in payloads:
            connection.start(api, self.login, payload, end)

    def stalled_streams(self, topic: str, count: int) -> None:
        """Each in its own group."""
        connection = self.hold(StalledHttp2(self.cluster.ports["grpc"]))
        for number in range(count):
            request = SUBSCRIBE.encode({"subscription": {"group_id": f"{topic}{number}", "topics": [topic]}})
            connection.start(SUBSCRIBE, self.login, framed(request), end=False)

    def console_connections(self, count: int, request: Callable[[str], str]) -> None:
        headers = "".join(f"{name}: {value}\r\n" for name, value in (self.session.headers | {"host": HOST}).items())
        self.connections(self.cluster.ports["console"], count, request(headers).encode())

    def rest_connections(self, count: int, call: str, body: bytes = b"", headers: dict[str, object] | None = None) -> None:
        """`call` is a method, and a path that begins with the topic."""
        method, path = call.split()
        fields = {"host": HOST, "content-type": "application/json", "content-length": len(body), **dict(self.login), **(headers or {})}
        head = "".join(f"{name}: {value}\r\n" for name, value in fields.items())
        self.connections(self.cluster.ports["rest"], count, f"{method} /v1/topics/{path} HTTP/1.1\r\n{head}\r\n".encode() + body)

    def connections(self, port: int, count: int, request: bytes) -> None:
        for _ in range(count):
            with suppress(ConnectionError):
                self.hold(socket.create_connection((HOST, port), TIMEOUT_S)).sendall(request)
