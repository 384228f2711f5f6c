"""One side's part in a measure: its topics, and a round of load with its figures."""
import contextlib
import time

from tests.rig import ROOT

from . import cold, programs
from .measures import Measure
from .sides import Side

GO_LOAD = ROOT / ".tools/bin/semel-load-go"
RECORD_BYTES = 1024

Figures = dict[str, float]


def go_load(verb: str, side: Side, topic: str, *flags: object) -> list[object]:
    return [GO_LOAD, verb, *(["-ca", side.ca] if side.ca else []), *flags, side.bootstrap, topic]


def topics(measure: Measure) -> dict[str, int]:
    """Names and numbers of partitions."""
    return {measure.name: measure.partitions, **({cold.TOPIC: cold.PARTITIONS} if measure.cold_bytes else {})}


def create_topics(side: Side, measure: Measure) -> None:
    configs = [f"-config={config}" for config in side.topic_configs(measure)]
    for topic, partitions in topics(measure).items():
        programs.run(*go_load("create", side, topic, "-partitions", partitions, "-replicas", measure.fleet.brokers, *configs))
    if measure.cold_bytes:
        cold.fill(side, measure)


def delete_topics(side: Side, measure: Measure) -> None:
    for topic in topics(measure):
        programs.run(*go_load("delete", side, topic))


def bytes_written(measure: Measure, seconds: int) -> int:
    """About what a round adds to the page cache."""
    return (measure.bytes_max or measure.rate * seconds * RECORD_BYTES) * measure.fleet.brokers


def one_round(side: Side, measure: Measure, seconds: int) -> Figures:
    got = (grpc_round if measure.grpc else franz_round)(side, measure, seconds)
    if measure.fleet.sync_ms and side.syncs(measure) and got["ack_min_ms"] < measure.fleet.sync_ms:
        raise RuntimeError(f"a record was acknowledged in {got['ack_min_ms']:.2f} ms, less than a sync takes: "
                           "the broker does not sync, or not through the C library, where the delay is added")
    return {**got, "mb_per_s": got["bytes"] / got["seconds"] / 1e6, "cpu_s_per_gb": got["cpu_s"] / (got["bytes"] / 1e9)}


def franz_round(side: Side, measure: Measure, seconds: int) -> Figures:
    command = go_load("run", side, measure.name, "-partitions", measure.partitions, "-rate", measure.rate,
                      "-duration", f"{seconds}s", "-bytes", measure.bytes_max, "-compression", measure.compression,
                      "-commit-every", f"{measure.commit_every_ms}ms", "-timeout", f"{seconds + programs.TIMEOUT_S}s")
    with programs.running(*command, seconds=seconds) as read:
        read()  # The lead-in is over.
        before = side.server.cpu_s()
        with contextlib.ExitStack() as beside:
            replay = beside.enter_context(cold.replaying(side)) if measure.cold_bytes else {}
            got = read()
            cpu_s = side.server.cpu_s() - before
    return {**got, **replay, "cpu_s": cpu_s}


def grpc_round(side: Side, measure: Measure, seconds: int) -> Figures:
    """Each build runs its own client. It has no lead-in, so connecting is measured too."""
    count = measure.rate * seconds or measure.bytes_max // RECORD_BYTES
    bench = [side.server.programs / "semel", "bench", "--server", side.server.grpc, "--output", "json", "--timeout", 120]
    with programs.running(*bench, "consume", measure.name, "--new", "--seconds", 120, "--records", count) as read:
        # The consumer does not say when it has found the end of the topic. If that is too late, its count is short.
        time.sleep(1)
        side.settle()
        before = side.server.cpu_s()
        got = programs.result_of(*bench, "produce", measure.name, "--records", count, "--size", RECORD_BYTES,
                                 "--rate", measure.rate, "--sample", 7)
        consumed = read(whole=True)["records"]
        cpu_s = side.server.cpu_s() - before
    if consumed != got["records"]:
        raise RuntimeError(f"the consumer got {consumed} records, and {got['records']} were acknowledged")
    return {"seconds": got["seconds"], "records": got["records"], "bytes": got["bytes"], "cpu_s": cpu_s,
            "ack_p50_ms": got["latency_ms"]["p50"], "ack_p99_ms": got["latency_ms"]["p99"]}
