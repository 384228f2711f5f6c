"""One side's part in a measure: its topics, and a round of load with its figures."""
import contextlib
import time
from collections import Counter

from tests.rig import ROOT

from . import cold, programs
from .measures import Measure
from .sides import Side

GO_LOAD = ROOT / ".tools/bin/semel-load-go"
RECORD_BYTES = 1024
LIMIT_BYTES_PER_S = 200_000_000

Figures = dict[str, float]


def go_load(verb: str, side: Side, topic: str, *flags: object) -> list[object]:
    return [GO_LOAD, verb, *(["-ca", side.ca] if side.ca else []), *flags, side.bootstrap, topic]


def topics(measure: Measure) -> dict[str, int]:
    """Names and numbers of partitions."""
    return {measure.name: measure.partitions, **({cold.TOPIC: cold.PARTITIONS} if measure.cold_bytes else {}),
            **({f"{measure.name}-input": 1} if measure.transforms else {})}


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
    if measure.is_limit:
        return min(measure.bytes_max, seconds * LIMIT_BYTES_PER_S)
    return (measure.bytes_max or measure.rate * seconds * RECORD_BYTES) * measure.fleet.brokers


def one_round(side: Side, measure: Measure, seconds: int) -> Figures:
    got = (grpc_round if measure.grpc else franz_round)(side, measure, seconds)
    if measure.fleet.sync_ms and side.syncs(measure) and got["ack_min_ms"] < measure.fleet.sync_ms:
        raise RuntimeError(f"a record was acknowledged in {got['ack_min_ms']:.2f} ms, less than a sync takes: "
                           "the broker does not sync, or not through the C library, where the delay is added")
    # At the limit, the clock stops when the consumer has everything: producers are faster while it falls behind.
    seconds_taken = got["seconds"] + (got["consumer_lag_ms"] / 1000 if measure.is_limit else 0)
    return {**got, "mb_per_s": got["bytes"] / seconds_taken / 1e6, "cpu_s_per_gb": got["cpu_s"] / (got["bytes"] / 1e9)}


def franz_round(side: Side, measure: Measure, seconds: int) -> Figures:
    flags: list[object]
    if measure.workers:
        verb, flags = "commits", ["-workers", measure.workers, *(["-input", f"{measure.name}-input"] if measure.transforms else [])]
    elif measure.batch_records:
        verb, flags = "prebuilt", ["-records", measure.batch_records, "-bytes", measure.bytes_max]
    else:
        verb, flags = "run", ["-rate", measure.rate, "-bytes", measure.bytes_max, "-compression", measure.compression,
                              "-commit-every", f"{measure.commit_every_ms}ms"]
    command = go_load(verb, side, measure.name, "-partitions", measure.partitions, "-duration", f"{seconds}s",
                      "-timeout", f"{seconds + programs.TIMEOUT_S}s", *flags)
    with programs.running(*command, seconds=seconds) as read:
        read()  # The lead-in is over.
        before = usage(side)
        with contextlib.ExitStack() as beside:
            replay = beside.enter_context(cold.replaying(side)) if measure.cold_bytes else {}
            got = read()
            used = usage(side)
            used.subtract(before)
    stored = got["bytes"] * measure.fleet.brokers
    rates = {"read_per_byte": used["rchar"] / stored, "written_per_byte": used["write_bytes"] / stored,
             "calls_per_kb": (used["syscr"] + used["syscw"]) / (stored / 1000)}
    if measure.workers:
        rates |= {"commits_per_s": got["commits"] / got["seconds"], "cpu_ms_per_commit": used["cpu_ms"] / got["commits"]}
    return {**got, **replay, **rates, "cpu_s": used["cpu_ms"] / 1000}


def usage(side: Side) -> Counter[str]:
    """The CPU time of a side's processes, and their counters in /proc/PID/io."""
    used = Counter(cpu_ms=round(side.server.cpu_s() * 1000))
    for node in side.server.nodes:
        if node.should_run:
            used.update({name: int(count) for name, count in (line.split(":") for line in node.proc("io").read_text().splitlines())})
    return used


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
