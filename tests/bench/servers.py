"""The servers that are compared. What a cluster costs is the sum of all its processes.

With three brokers, both sides get the cheapest cluster that survives a broker. Of Kafka's nodes, the last is the controller too, and
never the one that is killed. Semel's controllers are three more processes, and count.
"""
import functools
import shutil
import subprocess
from pathlib import Path
from typing import Self

from tests.rig.cluster import Cluster, parse_settings
from tests.rig.nodes import Node
from tests.rig.shapes import ApacheKafka, Dev, Separate, Shape


class Server(Cluster):
    """Begins without data. `settings` are the brokers', each NAME=VALUE."""

    name = "semel"
    shape: Shape

    def __init__(self, work: Path, *settings: str) -> None:
        shutil.rmtree(work / self.name, ignore_errors=True)
        super().__init__(work / self.name, self.shape, parse_settings(settings))
        self.node = self.brokers[0]
        for node in self.nodes:
            # A launcher would count as start-up time.
            node.launcher = []

    def built_in(self, programs: Path) -> Self:
        self.programs = programs
        for node in self.nodes:
            node.programs = programs
        return self

    @property
    def address(self) -> str:
        """The Kafka address of the first broker that runs."""
        return (self.running_brokers() or self.brokers)[0].kafka

    def at(self, address: str) -> Node:
        """The broker that serves Kafka clients there, which must not be a controller as well."""
        if not self.controllers and address == self.brokers[-1].kafka:
            raise RuntimeError(f"{address} leads, and is the controller too: its death would cost more than a broker's")
        return next(broker for broker in self.brokers if broker.kafka == address)

    def cpu_s(self) -> float:
        return sum(node.cpu_s() for node in self.nodes if node.should_run)

    def memory(self) -> int:
        """The resident bytes of the largest broker."""
        return max(broker.memory() for broker in self.brokers if broker.should_run)

    def topic_config(self, durability: str) -> dict[str, str]:
        return {"semel.durability": durability}


@functools.cache
def has_console(programs: Path) -> bool:
    return "--no-console" in subprocess.check_output([programs / "semel", "dev", "--help"], text=True)


class Semel(Server):
    """Without the console: Kafka has none to compare, and nor may a baseline."""

    shape = Dev()

    def start(self) -> None:
        self.node.arguments = ["--no-console"] if has_console(self.programs) else []
        super().start()


class SemelCluster(Server):
    shape = Separate(controllers=3, coordinators=())


class CoordinatedCluster(Server):
    shape = Separate(controllers=3)


class ControllerAndBroker(Server):
    shape = Separate([1], coordinators=())


class Kafka(Server):
    name, shape = "kafka", ApacheKafka(heap="2g")

    def topic_config(self, durability: str) -> dict[str, str]:
        # The topic's own form of log.flush.interval.messages.
        return {"flush.messages": "1"} if durability == "fsync" else {}


class KafkaCluster(Kafka):
    shape = ApacheKafka([1, 2, 3])
