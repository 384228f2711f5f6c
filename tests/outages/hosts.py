"""Three hosts in this process's network namespace: their nodes, disks and links."""
import signal
import subprocess
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass
from pathlib import Path

from tests.rig.cluster import Cluster
from tests.rig.net import port_of
from tests.rig.nodes import BROKER, COORDINATORS, KafkaNode, Node
from tests.rig.process import stop_all
from tests.rig.shapes import Separate, listen
from tests.sweep.disks import Volume

from .delay import delayed

HOSTS = (1, 2, 3)
# Packets are matched by their sender's group.
FIRST_GROUP = 61000
CHART_SETTINGS = {"min.insync.replicas": 2, "default.replication.factor": 3}


@dataclass(frozen=True)
class Semel(Separate):
    """A node's number is its host's. The first two hosts have a coordinator of each kind."""

    def nodes(self, folder: Path, addresses: Iterator[str]) -> Iterator[Node]:
        nodes = list(super().nodes(folder, addresses))
        for role in COORDINATORS:
            nodes.append(Node(folder, role, 2, listen(addresses)))
            nodes[-1].keys = dict(nodes[-2].keys)
        yield from nodes


@dataclass(frozen=True)
class Kafka(Separate):
    """Each host has a process that is both broker and controller."""

    def nodes(self, folder: Path, addresses: Iterator[str]) -> Iterator[Node]:
        nodes = [KafkaNode(folder, BROKER, number, {"kafka": next(addresses), "controller": next(addresses)}) for number in HOSTS]
        voters = ",".join(f"{node.number}@{node.listeners['controller']}" for node in nodes)
        for node in nodes:
            node.voter, node.ready = voters, "Kafka Server started"
            node.environment |= {"KAFKA_HEAP": "512m", "JAVA_TOOL_OPTIONS": "-XX:TieredStopAtLevel=1"}
            yield node


class Hosts(Cluster):
    def __init__(self, folder: Path, shape: Separate, settings: dict[str, object]) -> None:
        super().__init__(folder, shape, CHART_SETTINGS | settings)
        self.is_kafka = isinstance(shape, Kafka)
        for group, node in enumerate(self.nodes, FIRST_GROUP):
            node.launcher = [*node.launcher, f"--regid={group}", "--clear-groups"]

    def on(self, host: int) -> list[Node]:
        return [node for node in self.nodes if node.number == host]

    def named(self, name: str) -> Node:
        """`active`, `standby` and `standby-2` are controllers. Other names are those of the nodes' logs."""
        if name.startswith(("active", "standby")):
            leader = self.leading_controller()
            ordered = sorted(self.controllers, key=lambda node: node is not leader)
            return ordered[["active", "standby", "standby-2"].index(name)]
        return next(node for node in self.nodes if node.name == name)

    def cut(self, *links: tuple[Node, Node]) -> AbstractContextManager[None]:
        """Drops what the first node of each pair sends to the second one's listeners, as a firewall does."""
        # Dropped when received, or the sender would be told.
        return self._marked(links, "chain received { type filter hook input priority 0; meta mark 1 drop; }")

    @contextmanager
    def slow(self, seconds: float, *links: tuple[Node, Node]) -> Iterator[None]:
        """Delays what the first node of each pair sends to the second one's listeners."""
        with delayed(seconds), self._marked(links):
            yield

    @contextmanager
    def _marked(self, links: tuple[tuple[Node, Node], ...], chain: str = "") -> Iterator[None]:
        marked = ", ".join(f"{FIRST_GROUP + self.nodes.index(dialler)} . {port_of(address)}"
                           for dialler, listener in links for address in listener.listeners.values())
        rules = f"""table inet links {{
            chain sent {{ type route hook output priority 0; meta skgid . tcp dport {{ {marked} }} meta mark set 1; }}
            {chain}
        }}"""
        subprocess.run(["nft", "--file=-"], input=rules, text=True, check=True)
        try:
            yield
        finally:
            subprocess.run(["nft", "delete", "table", "inet", "links"], check=True)

    @contextmanager
    def own_disks(self) -> Iterator[None]:
        """A file system that can lose power, for all hosts. To be entered before the start."""
        self.volume = Volume(self.data)
        try:
            yield
        finally:
            self.volume.remove()

    def cut_power(self) -> None:
        for node in self.nodes:
            node.send(signal.SIGSTOP)
        self.volume.cut_power()
        stop_all(self.nodes, signal.SIGKILL)
        self.volume.restore_power()
