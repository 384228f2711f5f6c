"""Which processes make up a cluster. Each shape yields its nodes in the order in which they start."""
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from . import Settings
from .nodes import BROKER, CONTROLLER, COORDINATORS, DevNode, KafkaNode, Node


def listen(addresses: Iterator[str], *more: str) -> dict[str, str]:
    return {name: next(addresses) for name in ("grpc", "http", *more)}


@dataclass(frozen=True)
class Dev:
    """`semel dev`. `listeners` are optional ones that get an address, such as `rest`."""

    broker: int = 0
    flags: Sequence[str] = ("--no-console",)
    listeners: Sequence[str] = ()

    def nodes(self, folder: Path, addresses: Iterator[str]) -> Iterator[Node]:
        node = DevNode(folder, BROKER, self.broker, listen(addresses, "kafka", *self.listeners))
        node.arguments, node.ready = list(self.flags), "semel ready "
        yield node


@dataclass(frozen=True)
class Separate:
    """A process for each of Semel's roles. `brokers` are ids, and `listeners` the brokers' optional ones."""

    brokers: Sequence[int] = (1, 2, 3)
    controllers: int = 1
    coordinators: Sequence[str] = COORDINATORS
    listeners: Sequence[str] = ()
    controller_keys: Settings = field(default_factory=dict)

    def nodes(self, folder: Path, addresses: Iterator[str]) -> Iterator[Node]:
        controllers = [Node(folder, CONTROLLER, number + 1, listen(addresses)) for number in range(self.controllers)]
        brokers = [Node(folder, BROKER, number, listen(addresses, "kafka", *self.listeners)) for number in self.brokers]
        for node in controllers:
            node.keys |= self.controller_keys
            node.set_quorum(controllers)
            yield node
        for node in brokers + [Node(folder, role, 1, listen(addresses)) for role in self.coordinators]:
            node.keys["controllers"] = [one.grpc for one in controllers]
            yield node


@dataclass(frozen=True)
class ApacheKafka:
    """The last broker is also the controller."""

    brokers: Sequence[int] = (0,)
    # Kafka's own scripts give a broker 1g.
    heap: str = "1g"
    # In a brief run, the JVM's second compiler would only cost time.
    is_brief: bool = False

    def nodes(self, folder: Path, addresses: Iterator[str]) -> Iterator[Node]:
        voter = f"{self.brokers[-1]}@{next(addresses)}" if len(self.brokers) > 1 else ""
        for number in self.brokers:
            node = KafkaNode(folder, BROKER, number, {"kafka": next(addresses)})
            node.voter, node.ready = voter, "Kafka Server started"
            node.environment |= {"KAFKA_HEAP": self.heap, "KAFKA_NODE_ID": str(number)}
            if self.is_brief:
                node.environment["JAVA_TOOL_OPTIONS"] = "-XX:TieredStopAtLevel=1"
            yield node


Shape = Dev | Separate | ApacheKafka
