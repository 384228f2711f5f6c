"""Publish and Subscribe beside the direct calls, from one Go program with generated stubs. One broker of three has the partition."""
import contextlib
import functools
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from ..cluster import SemelCluster
from ..servers import ROOT, Semel, binary, free_port
from ..workload import programs
from .compare import Figures, Rounds, alternate

LOAD = ROOT / ".tools/bin/semel-load-grpc"
RECORDS = 100_000
RECORD_BYTES = 1024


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
        programs.run(binary("cluster-load"), "create", cluster.bootstrap, "load", "--on", "1")
        yield cluster
    finally:
        cluster.stop()


def one_round(cluster: Any, call: str, broker: int, _number: int) -> Figures:
    before = cluster.cpu_s()
    got = programs.result_of(LOAD, call, f"127.0.0.1:{cluster.brokers[broker].ports['grpc']}", "load", RECORDS)
    size = got["records"] * RECORD_BYTES
    figures = {"mb_per_s": size / got["seconds"] / 1e6, "cpu_s_per_gb": (cluster.cpu_s() - before) / (size / 1e9)}
    if call in ("produce", "publish", "atomic"):
        figures |= programs.result_of(LOAD, f"{call}-one", f"127.0.0.1:{cluster.brokers[broker].ports['grpc']}", "load", 300)
    return figures


def compare(run: Any, cluster: Any, variants: dict[str, tuple[str, int]], bytes_written: int) -> Rounds:
    return alternate(run, {name: functools.partial(one_round, cluster, *how) for name, how in variants.items()}, bytes_written)


def publish(run: Any) -> Rounds:
    variants = {"produce": ("produce", 1), "publish": ("publish", 1), "publish-routed": ("publish", 2), "publish-atomic": ("atomic", 1)}
    with started(run) as cluster:
        return compare(run, cluster, variants, RECORDS * RECORD_BYTES)


def subscribe(run: Any) -> Rounds:
    with started(run) as cluster:
        one_round(cluster, "produce", 1, 0)
        return compare(run, cluster, {"fetch": ("fetch", 1), "subscribe": ("subscribe", 1), "subscribe-routed": ("subscribe", 2)}, 0)
