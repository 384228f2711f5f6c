"""Idempotency keys: their price in throughput, their memory, and how long a new leader needs with them."""
import functools
import time
from typing import Any

from tests.rig import binary
from tests.rig.wait import polls

from ..servers import Semel, SemelCluster
from ..workload import programs
from .compare import Figures, Rounds, alternate

RAW, CLUSTER_LOAD = binary("raw-load"), binary("cluster-load")
KEYS_ON = "--config=semel.idempotency.keys=true"
DROPPED = r"\w*duplicates_dropped_total"
MIB = 1 << 20

MANY_KEYS, PER_BATCH = 50_000_000, 10_000
# A load program has a time limit.
BATCHES_PER_CALL = 250


def throughput(run: Any, records: int, partitions: int, durability: str) -> Rounds:
    """Each variant has one topic for all rounds, so the index grows as they go."""
    size = (200 if run.options.quick else 500) * 1_000_000
    batches = size // (records * 1024)
    server = Semel(run.work)

    def one_round(topic: str, flags: tuple[str, ...], number: int) -> Figures:
        before = server.cpu_s()
        got = programs.result_of(RAW, "keyed", server.address, topic, "--partitions", partitions, "--records", records,
                                 "--first", number * batches, "--batches", batches, *flags)
        return {"mb_per_s": got["bytes"] / got["seconds"] / 1e6, "cpu_s_per_gb": (server.cpu_s() - before) / (got["bytes"] / 1e9)}

    variants = {"plain": ("--no-keys",), "header-only": (), "keys": ()}
    if partitions > 1:
        variants["lookups"] = ("--no-record-keys",)
    with server:
        for topic in variants:
            programs.run(RAW, "create", server.address, topic, "--partitions", partitions, f"--config=semel.durability={durability}",
                         *([KEYS_ON] if topic in ("keys", "lookups") else []))
        rounds = alternate(run, {topic: functools.partial(one_round, topic, flags) for topic, flags in variants.items()}, size)
        check_none_dropped(server)
        return rounds


def client_throughput(run: Any, partitions: int) -> Rounds:
    """As `throughput`, with the Rust client and the default durability."""
    records = 200_000 if run.options.quick else 500_000
    server = Semel(run.work)

    def one_round(topic: str, _number: int) -> Figures:
        before = server.cpu_s()
        got = programs.result_of(server.programs / "semel", "bench", "produce", topic, "--server", server.grpc, "--output", "json",
                                 "--records", records, "--size", 1024, *(["--idempotency-keys"] if topic == "keys" else []))
        return {"mb_per_s": got["bytes"] / got["seconds"] / 1e6, "cpu_s_per_gb": (server.cpu_s() - before) / (got["bytes"] / 1e9)}

    with server:
        for topic, configs in ("plain", []), ("keys", [KEYS_ON]):
            programs.run(RAW, "create", server.address, topic, "--partitions", partitions, *configs)
        rounds = alternate(run, {topic: functools.partial(one_round, topic) for topic in ("plain", "keys")}, records * 1024)
        check_none_dropped(server)
        return rounds


def check_none_dropped(server: Semel) -> None:
    if dropped := server.metric(DROPPED):
        raise RuntimeError(f"{dropped:.0f} records were dropped, and each had a key of its own")


def many(run: Any) -> Rounds:
    """One partition on two brokers takes the keys. Then its leader is killed, and the next is sent old keys again."""
    with SemelCluster(run.work) as cluster:
        for topic, configs in ("plain", []), ("keys", [KEYS_ON]):
            programs.run(CLUSTER_LOAD, "create", cluster.bootstrap, topic, "--on", "1,2", "--config=min.insync.replicas=1", *configs)
        begin = time.monotonic()
        for first in range(0, MANY_KEYS // PER_BATCH, BATCHES_PER_CALL):
            send(cluster.address, "keys", first, BATCHES_PER_CALL)
        keys_per_s = MANY_KEYS / (time.monotonic() - begin)
        leader, follower, idle = (cluster.broker(number) for number in (1, 2, 3))
        peak = {broker: broker.memory("VmHWM") / MIB for broker in (leader, follower, idle)}
        leader.kill()
        begin = time.monotonic()
        takeover = {topic: until_acknowledged(idle.kafka, topic) - begin for topic in ("plain", "keys")}
        again = range(PER_BATCH // 100, MANY_KEYS // PER_BATCH, MANY_KEYS // PER_BATCH // 10)
        seconds = sum(send(idle.kafka, "keys", first, 1) for first in again)
        if (dropped := int(follower.metric(DROPPED))) < (len(again) + 1) * PER_BATCH:
            raise RuntimeError(f"the new leader dropped only {dropped} of {(len(again) + 1) * PER_BATCH} duplicates")
        begin = time.monotonic()
        leader.start()
        programs.run(CLUSTER_LOAD, "await", cluster.bootstrap, "keys", "--partitions", 1, "--in-sync", 2)
        return {"plain": [{"peak_rss_mib": peak[idle], "takeover_s": takeover["plain"]}],
                "keys": [{"peak_rss_mib": max(peak[leader], peak[follower], follower.memory("VmHWM") / MIB),
                          "takeover_s": takeover["keys"], "restart_s": time.monotonic() - begin, "keys_per_s": keys_per_s,
                          "duplicates_per_s": len(again) * PER_BATCH / seconds}]}


def send(address: str, topic: str, first: int, batches: int) -> float:
    """Gives the seconds that it took."""
    got = programs.result_of(RAW, "keyed", address, topic, "--record", 8, "--records", PER_BATCH, "--first", first, "--batches", batches,
                             "--no-record-keys")
    return float(got["seconds"])


def until_acknowledged(address: str, topic: str) -> float:
    """Sends the very first batch until a leader takes it, and gives the time at which one did."""
    failure = None
    for _ in polls(120, 0.01, 0.01):
        try:
            send(address, topic, 0, 1)
            return time.monotonic()
        except RuntimeError as error:
            failure = error
    raise RuntimeError(failure)
