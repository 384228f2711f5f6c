"""The command lines and configuration files of Semel's and Kafka's servers."""
import json
import re
import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path

from . import PROGRAMS, ROOT
from .net import fetch, port_of
from .process import Process
from .wait import TIMEOUT_S

BROKER, CONTROLLER = "broker", "controller"
COORDINATORS = ("transaction-coordinator", "group-coordinator")


class Node(Process):
    """One role of Semel. It keeps its addresses and data over restarts. A changed attribute takes effect at the next start."""

    def __init__(self, folder: Path, role: str, number: int, listeners: Mapping[str, str]) -> None:
        super().__init__(folder / f"{role}-{number}.log", ready=f"semel-{role} ready ")
        self.role, self.number, self.listeners = role, number, dict(listeners)
        self.programs, self.data = PROGRAMS, folder / "data" / self.name
        # Further keys of its configuration file, and the table `settings` there.
        self.keys: dict[str, object] = {}
        self.settings: dict[str, object] = {}

    @property
    def kafka(self) -> str:
        return self.listeners["kafka"]

    @property
    def grpc(self) -> str:
        return self.listeners["grpc"]

    def command(self) -> Sequence[object]:
        """Also writes the configuration file."""
        keys = self.keys | {f"{name}.listen": address for name, address in self.listeners.items()}
        if self.role == CONTROLLER:
            keys |= {"node-id": self.number, "data": self.data}
        elif self.role == BROKER:
            keys |= {"node-id": self.number, "log-dirs": [self.data]}
        elif self.role in COORDINATORS:
            keys["checkpoints"] = self.data
        keys |= {f'settings."{name}"': str(value) for name, value in self.settings.items()}
        config = self.log.with_suffix(".toml")
        config.write_text("".join(f"{key} = {json.dumps(value, default=str)}\n" for key, value in keys.items()))
        return [self.programs / f"semel-{self.role}", "--config", config, *self.arguments]

    def set_quorum(self, voters: Sequence[Node] = (), join: Sequence[Node] = ()) -> None:
        """Sets a controller's initial voters, or the controllers that it joins. With neither, it is the only voter."""
        self.keys = {key: value for key, value in self.keys.items() if not key.startswith(("voters.", "join"))}
        self.keys |= {"join": [one.grpc for one in join]} if join else {f"voters.{one.number}": one.grpc for one in voters}

    def version(self) -> str:
        return subprocess.check_output([str(self.command()[0]), "--version"], text=True).strip()

    def metrics(self, timeout_s: float = TIMEOUT_S) -> str:
        return fetch(f"http://{self.listeners['http']}/metrics", timeout_s)

    def metric(self, pattern: str, timeout_s: float = TIMEOUT_S) -> float:
        """The sum of all series whose name matches."""
        return sum(map(float, re.findall(rf"(?m)^{pattern}(?:{{.*}})? (\S+)$", self.metrics(timeout_s))))


class DevNode(Node):
    def command(self) -> Sequence[object]:
        return [self.programs / "semel", "dev", f"--data={self.data}", f"--broker-id={self.number}", *self.arguments,
                *(f"--{name}={address}" for name, address in self.listeners.items()),
                *(f"--set={name}={value}" for name, value in self.settings.items())]


class KafkaNode(Node):
    # ID@ADDRESS of the controller, in a cluster of several.
    voter = ""

    def command(self) -> Sequence[object]:
        place = [self.data, port_of(self.kafka)]
        words = ["member", *place, self.number, self.voter] if self.voter else ["run", *place]
        return [ROOT / "scripts/kafka", *words, *(f"{name}={value}" for name, value in self.settings.items())]

    def version(self) -> str:
        return subprocess.check_output([ROOT / "scripts/kafka", "version"], env=self.environment, text=True).strip()
