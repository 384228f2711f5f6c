"""Publish and Subscribe beside the direct calls, from one Go program with generated stubs. One broker of three has the partition."""
import contextlib
import functools
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

from ..cluster import SemelCluster
from ..servers import ROOT, Semel, binary, free_port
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
        return programs.result_of(LOAD, self.call, f"127.0.0.1:{cluster.brokers[self.broker].ports['grpc']}", self.topics, records)


class Coordinator(Semel):
    def __init__(self, work: Path, kind: str, controllers: list[str]) -> None:
        self.name, self.controllers = f"semel-{kind}-coordinator", controllers
        super().__init__(work)

    def command(self) -> list[str]:
        config = self.data / "coordinator.toml"
        doors = "".join(f'[{door}]\nlisten = "127.0.0.1:{free_port()}"\n' for door in ("grpc", "http"))
        config.write_text(f'checkpoints = "{self.data}/checkpoints"\ncontrollers = {self.controllers}\n{doors}')
        return [str(self.program(self.name)), "--config", str(config)]

    def ready(self, line: str) -> str | None:
        return line if line.startswith(f"{self.name} ready ") else None


@contextlib.contextmanager
def started(run: Any) -> Iterator[Any]:
    cluster = SemelCluster(run.work)
    controllers = list(cluster.others[0].voters.values())
    # First, so that they stop while the controllers still answer.
    cluster.others[:0] = [Coordinator(run.work, kind, controllers) for kind in ("transaction", "group")]
    cluster.start(fresh=True)
    try:
        for topic in ("load", "other"):
            programs.run(binary("cluster-load"), "create", cluster.bootstrap, topic, "--on", "1")
        yield cluster
    finally:
        cluster.stop()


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


def has_work_queue(cluster: Any) -> bool:
    try:
        Load("process").run(cluster, 1)
    except RuntimeError as error:
        if "Unimplemented" not in str(error):
            raise
        return False
    return True


def subscribe(run: Any) -> Rounds:
    variants = {"fetch": Load("fetch"), "subscribe": Load("subscribe"), "subscribe-routed": Load("subscribe", broker=2)}
    with started(run) as cluster:
        Load("produce").run(cluster, RECORDS)
        if has_work_queue(cluster):
            variants["process"] = Load("process")
        return compare(run, cluster, variants, 0)
