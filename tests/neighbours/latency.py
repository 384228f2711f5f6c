"""One round for scripts/bench: the quiet tenant's p99 of a write, alone and beside a throttled tenant. Prints JSON."""
import json
import statistics
import threading
import time
from argparse import Namespace
from contextlib import closing, suppress

import grpc

from .apis import Api
from .clients import Grpc, Kafka
from .cluster import SharedCluster, until
from .shapes import batch
from .tenant import PUBLISH, errors

RATE, NOISY_CALLS, NOISY_CONNECTIONS = 200, 150, 20


def write(client: Kafka | Grpc, topic: str, size: int) -> None:
    if isinstance(client, Grpc):
        client.call(PUBLISH, {"records": [{"topic": topic, "value": bytes(size)}]})
    else:
        request = {"acks": -1, "timeout_ms": 30_000, "topic_data": [{"name": topic, "partition_data": [{"records": batch(size)}]}]}
        assert not errors(response := client.call(Api("Produce", 9), request)), response


def p99_ms(client: Kafka | Grpc, seconds: int) -> float:
    """Writes are due at a fixed rate, so a stall also counts for those that it delays."""
    begin, took = time.monotonic(), []
    for number in range(seconds * RATE):
        if (start := begin + number / RATE) > (now := time.monotonic()):
            time.sleep(start - now)
            start = time.monotonic()
        write(client, "quiet", 1024)
        took.append(time.monotonic() - start)
    return statistics.quantiles(took, n=100)[-1] * 1000


def keep_writing(client: Kafka | Grpc, stopping: threading.Event) -> None:
    while not stopping.wait(0.01):
        with suppress(OSError, grpc.RpcError):
            write(client, "noisy", 100_000)


def run(cluster: SharedCluster, options: Namespace) -> None:
    def measure() -> dict[str, float]:
        for client in clients.values():
            p99_ms(client, 1)  # Warms up.
        return {name: p99_ms(client, 10 if options.full else 3) for name, client in clients.items()}

    for topic in ("quiet", "noisy"):
        cluster.operator(f"topic create {topic} --partitions 1")
    cluster.operator("quota set --user noisy --produce 100KB")
    clients = {"kafka": Kafka(cluster, "quiet"), "grpc": Grpc(cluster, "quiet")}
    alone, stopping = measure(), threading.Event()
    cluster.stack.callback(stopping.set)
    for client in (Kafka(cluster, "noisy") for _ in range(NOISY_CONNECTIONS)):
        threading.Thread(target=keep_writing, args=[client, stopping], daemon=True).start()
    threading.Thread(target=keep_writing, args=[Grpc(cluster, "noisy"), stopping], daemon=True).start()
    with closing(Grpc(cluster, "noisy")) as noisy:
        until("the quota", lambda: noisy.call(Api("BrokerInspectionService/ListThrottles"), {}).throttles)
        produce = Api("LogService/Produce")
        request = produce.encode({"topic": "noisy", "records": {"records": [{"value": bytes(1_000_000)}]}})
        calls = [noisy.start(produce, request, None) for _ in range(NOISY_CALLS)]
        beside = measure()
        assert not all(call.done() for call in calls), "the noisy tenant was not throttled to the end"
    figures = {"alone_ms": alone, "beside_ms": beside, "ratio": {name: beside[name] / alone[name] for name in clients}}
    print(json.dumps({f"{name}_{figure}": value for figure, values in figures.items() for name, value in values.items()}))
