"""Publish and Subscribe beside the direct calls, from one Go program with generated stubs. One broker of three has the partition."""
import contextlib
import functools
from collections.abc import Iterator
from typing import Any, NamedTuple

from tests.rig import ROOT, binary

from ..servers import CoordinatedCluster
from ..workload import programs
from .compare import Bound, Figures, Rounds, alternate

LOAD = ROOT / ".tools/bin/semel-load-grpc"
RECORDS = 100_000
RECORD_BYTES = 1024
PUBLISH_AIMS = tuple(Bound(variant, "mb_per_s", ratio, is_upper=False, kind="aim")
                     for variant, ratio in (("publish", 0.9), ("publish-atomic", 0.6)))
SUBSCRIBE_AIMS = (Bound("subscribe", "mb_per_s", 0.8, is_upper=False, kind="aim"),)


class Load(NamedTuple):
    call: str
    broker: int = 1
    topics: str = "load"

    def run(self, cluster: Any, records: int) -> Any:
        return programs.result_of(LOAD, self.call, cluster.broker(self.broker).grpc, self.topics, records)


@contextlib.contextmanager
def started(run: Any) -> Iterator[Any]:
    with CoordinatedCluster(run.work) as cluster:
        for topic in ("load", "other"):
            programs.run(binary("cluster-load"), "create", cluster.bootstrap, topic, "--on", "1")
        yield cluster


def one_round(cluster: Any, load: Load, _number: int) -> Figures:
    before = cluster.cpu_s()
    got = load.run(cluster, RECORDS)
    size = got["records"] * RECORD_BYTES
    figures = {"mb_per_s": size / got["seconds"] / 1e6, "cpu_s_per_gb": (cluster.cpu_s() - before) / (size / 1e9)}
    if load.call in ("produce", "publish", "atomic"):
        figures |= load._replace(call=f"{load.call}-one").run(cluster, 300)
    return figures


def compare(run: Any, cluster: Any, variants: dict[str, Load], bytes_written: int) -> Rounds:
    return alternate(run, {name: functools.partial(one_round, cluster, load) for name, load in variants.items()}, bytes_written)


def publish(run: Any) -> Rounds:
    variants = {"produce": Load("produce"), "publish": Load("publish"), "publish-routed": Load("publish", broker=2),
                # One batch is atomic without a transaction. Records for two topics need one.
                "publish-atomic": Load("atomic"), "publish-transaction": Load("atomic", topics="load,other")}
    with started(run) as cluster:
        return compare(run, cluster, variants, RECORDS * RECORD_BYTES)


def subscribe(run: Any) -> Rounds:
    variants = {"fetch": Load("fetch"), "subscribe": Load("subscribe"), "subscribe-routed": Load("subscribe", broker=2)}
    with started(run) as cluster:
        Load("produce").run(cluster, RECORDS)
        return compare(run, cluster, variants, 0)
