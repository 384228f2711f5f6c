"""Three controllers, three brokers and both coordinators, as processes on a loopback address of their own."""
import dataclasses
import json
import os
import re
import signal
import socket
import subprocess
import time
import urllib.request
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Any

from benchlib.servers import binary

BROKER, CONTROLLER = "broker", "controller"
COORDINATORS = ("transaction-coordinator", "group-coordinator")
ELECTION_TIMEOUT_S, SESSION_TIMEOUT_S = 1, 3
# Of one cluster: 20 for each role.
PORTS = 80
# How long any one thing may take. Only a failure waits that long.
TIMEOUT_S = 40
BROKER_SETTINGS = {
    "auto.create.topics.enable": "false",
    "broker.heartbeat.interval.ms": 500,
    "log.retention.check.interval.ms": 1000,
    "log.cleaner.backoff.ms": 500,
    "log.cleaner.dedupe.buffer.size": 1 << 20,
    "log.segment.delete.delay.ms": 0,
    "offsets.topic.num.partitions": 2,
    "replica.fetch.backoff.ms": 100,
    "replica.high.watermark.checkpoint.interval.ms": 1000,
    "replica.lag.time.max.ms": 4000,
    "semel.journal.bytes": 4 << 20,
    "semel.topic.restore.window.ms": 86_400_000,
    "transaction.state.log.num.partitions": 2,
}


class SweepError(Exception):
    """The reason why a run of a cluster cannot go on."""


def wait_for(condition: Callable[[], object], seconds: float = TIMEOUT_S) -> bool:
    """Whether the condition came true in that time."""
    deadline, pause = time.monotonic() + seconds, 0.02
    while not condition():
        if time.monotonic() > deadline:
            return False
        time.sleep(pause)
        pause = min(pause * 1.5, 0.3)
    return True


def require(condition: Callable[[], object], what: str) -> None:
    if not wait_for(condition):
        raise SweepError(f"waited {TIMEOUT_S} s in vain until {what}")


@dataclasses.dataclass(frozen=True)
class Cause:
    """One finding of `semel cluster health`. `affected` is empty unless it is the whole list."""

    name: str
    subject: str
    message: str
    remedy: str
    affected: frozenset[str]

    def __str__(self) -> str:
        return f"{self.name} ({self.subject}: {self.message})"


@dataclasses.dataclass(frozen=True)
class Site:
    """A cluster's addresses. The controllers' are in their data, so a copy of that runs only at the same site."""

    host: str
    first_port: int

    def is_free(self) -> bool:
        """Another program may listen on all addresses."""
        for port in range(self.first_port, self.first_port + PORTS):
            with socket.socket() as probe:
                try:
                    probe.bind((self.host, port))
                except OSError:
                    return False
        return True


def free_sites() -> Iterator[Site]:
    """On a loopback address that is made of this process's id, and below the ports that the kernel gives out."""
    pid = os.getpid()
    host = f"127.{64 + (pid >> 16)}.{pid >> 8 & 255}.{pid & 255}"
    yield from filter(Site.is_free, (Site(host, port) for port in range(20_000, 32_000, PORTS)))
    raise SweepError(f"too few ports of {host} are free for so many jobs")


class Node:
    """One process. Its data is a folder of `disk`, on which a file system can be mounted."""

    def __init__(self, folder: Path, site: Site, role: str, number: int) -> None:
        self.role, self.number, self.name = role, number, f"{role}-{number}"
        port = site.first_port + 20 * (BROKER, CONTROLLER, *COORDINATORS).index(role) + 3 * number
        self.grpc, self.http, self.kafka = (f"{site.host}:{port + n}" for n in range(3))
        self.disk = folder / "disks" / self.name
        self.data = self.disk / "data"
        self.config, self.log = folder / f"{self.name}.toml", folder / f"{self.name}.log"
        self.launcher: list[str] = []
        self.process: subprocess.Popen[bytes] | None = None

    def command(self, *flags: str) -> list[str]:
        return [*self.launcher, str(binary(f"semel-{self.role}")), "--config", str(self.config), *flags]

    def start(self, *flags: str) -> None:
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(self.command(*flags), stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=environment())

    def is_running(self) -> bool:
        return self.process is not None and self.process.poll() is None

    def send(self, number: signal.Signals) -> None:
        if self.process:
            self.process.send_signal(number)
            if number == signal.SIGSTOP and self.process.returncode is None:
                # Its threads change files until the last one has stopped.
                os.waitid(os.P_PID, self.process.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)

    def last_words(self) -> str:
        return " | ".join(self.log.read_text(errors="replace").splitlines()[-2:])

    def metric(self, name: str) -> float:
        """The sum of its series; 0 if the node does not respond."""
        try:
            with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(f"http://{self.http}/metrics", timeout=5) as response:
                return sum(map(float, re.findall(rf"^{name}(?:{{.*}})? (\S+)$", response.read().decode(), re.MULTILINE)))
        except OSError:
            return 0


def environment() -> dict[str, str]:
    """A node would take SEMEL_ variables for its settings."""
    kept = {name: value for name, value in os.environ.items() if not name.startswith("SEMEL_") and name != "RUST_LOG"}
    return kept | {"NO_COLOR": "1", "RUST_BACKTRACE": "0"}


def stop(nodes: Iterable[Node], how: signal.Signals = signal.SIGTERM) -> None:
    running = [node for node in nodes if node.is_running()]
    for node in running:
        node.send(how)
    for node in running:
        if not wait_for(lambda: not node.is_running()):  # noqa: B023  (called at once)
            raise SweepError(f"{node.name} does not stop")


class Cluster:
    def __init__(self, folder: Path, site: Site, scrubs: bool = False) -> None:
        self.folder = folder
        self.settings = BROKER_SETTINGS | ({"semel.log.scrub.interval.ms": 1} if scrubs else {})
        self.controllers = [Node(folder, site, CONTROLLER, number) for number in (1, 2, 3)]
        self.brokers = [Node(folder, site, BROKER, number) for number in (1, 2, 3)]
        self.coordinators = [Node(folder, site, role, 1) for role in COORDINATORS]
        self.nodes = [*self.controllers, *self.brokers, *self.coordinators]
        self.disks = folder / "disks"
        self.disks.mkdir(parents=True)
        for node in self.nodes:
            self.configure(node)

    def configure(self, node: Node, join: Iterable[Node] = (), is_alone: bool = False) -> None:
        known = f"controllers = {json.dumps([one.grpc for one in self.controllers])}"
        if node.role == CONTROLLER:
            lines = [f"node-id = {node.number}", f'data = "{node.data}"', "auto-leader-rebalance-enable = false",
                     f"election-timeout-ms = {ELECTION_TIMEOUT_S * 1000}", "heartbeat-interval-ms = 200",
                     f"broker-session-timeout-ms = {SESSION_TIMEOUT_S * 1000}"]
            if others := [one.grpc for one in join]:
                lines.append(f"join = {json.dumps(others)}")
            elif not is_alone:
                lines += [f'voters.{one.number} = "{one.grpc}"' for one in self.controllers]
        elif node.role == BROKER:
            lines = [f"node-id = {node.number}", f'log-dirs = ["{node.data}"]', known, f'kafka.listen = "{node.kafka}"']
            lines += [f'settings."{name}" = "{value}"' for name, value in self.settings.items()]
        else:
            lines = [known, f'checkpoints = "{node.data}"']
        node.config.write_text("\n".join([*lines, f'grpc.listen = "{node.grpc}"', f'http.listen = "{node.http}"', ""]))

    def start(self) -> None:
        """Those that were never started, or were stopped."""
        for node in self.nodes:
            if not node.is_running():
                node.start()

    def note(self, text: str) -> None:
        """Adds to the run's own log, with the nodes' form of the time."""
        now = time.time()
        with (self.folder / "sweep.log").open("a") as log:
            print(f"{time.strftime('%FT%T', time.gmtime(now))}.{int(now % 1 * 1000):03}Z {text}", file=log)

    def run(self, *words: str) -> subprocess.CompletedProcess[str]:
        servers = ",".join(one.grpc for one in [one for one in self.brokers if one.is_running()] or self.brokers)
        command = [str(binary("semel")), "--server", servers, "--output", "json", *words]
        try:
            return subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=2 * TIMEOUT_S, check=False,
                                  env=environment() | {"XDG_CONFIG_HOME": str(self.folder)})
        except subprocess.TimeoutExpired:
            raise SweepError(f"semel {' '.join(words)} does not end") from None

    def semel(self, *words: str) -> Any:
        """What a command prints that must succeed."""
        done = self.run(*words)
        if done.returncode:
            raise SweepError(f"semel {' '.join(words)}: {done.stderr.strip()}")
        return json.loads(done.stdout or "null")

    def health(self) -> list[Cause]:
        # How full the machine's own disk is does not matter here.
        done = self.run("cluster", "health", "--min-free-disk", "0")
        if not done.stdout:
            return [Cause("no_response", "cluster", done.stderr.strip(), "", frozenset())]
        return [Cause(one["cause"], one["subject"], one["message"], one["remedy"],
                      frozenset(one["affected"] if len(one["affected"]) == one["affected_count"] else ()))
                for one in json.loads(done.stdout)["causes"]]

    def await_health(self) -> None:
        if not wait_for(lambda: not self.health()):
            raise SweepError(f"not healthy without a fault: {'; '.join(map(str, self.health()))}")

    def leading_controller(self) -> Node:
        found: list[Node] = []

        def is_known() -> bool:
            described = json.loads(self.run("cluster", "status").stdout or "{}")
            found.extend(one for one in self.controllers if one.number == described.get("controller_leader") and one.is_running())
            return bool(found)

        require(is_known, "a controller leads")
        return found[0]

    def kill(self) -> None:
        stop(self.nodes, signal.SIGKILL)
