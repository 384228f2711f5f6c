"""A cluster of real processes, and the `semel` command against it."""
import json
import secrets
import signal
import subprocess
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Self

from . import PROGRAMS, CheckError, Settings
from .net import free_address
from .nodes import BROKER, CONTROLLER, COORDINATORS, Node
from .process import ENVIRONMENT, Process, stop_all
from .shapes import Shape
from .store import Store
from .wait import TIMEOUT_S, until


@dataclass(frozen=True)
class Cause:
    """One finding of `semel cluster health`. `affected` is empty unless it is the whole list."""

    name: str
    subject: str
    message: str
    remedy: str
    affected: frozenset[str]

    def __str__(self) -> str:
        return f"{self.name} ({self.subject}: {self.message})"


class Cluster:
    """Keeps its logs and configuration in `folder`, and all data under `data`. A `with` block starts it, and kills it at the end.

    The brokers get `settings`, and those of `store`. Unless `security` is None, all nodes get its settings and a node secret, with
    which the `semel` command authenticates too. Listeners take their addresses from `addresses`, or get free ones.
    """

    command_timeout_s = 2 * TIMEOUT_S

    def __init__(self, folder: Path, shape: Shape, settings: Settings | None = None, programs: Path = PROGRAMS,
                 security: Settings | None = None, store: Store | None = None, addresses: Iterable[str] = ()) -> None:
        self.folder, self.programs, self.store = folder.absolute(), programs.absolute(), store
        self.data = self.folder / "data"
        self.data.mkdir(parents=True, exist_ok=True)
        self.nodes = list(shape.nodes(self.folder, iter(addresses or iter(free_address, None))))
        self.controllers = [node for node in self.nodes if node.role == CONTROLLER]
        self.brokers = [node for node in self.nodes if node.role == BROKER]
        self.coordinators = [node for node in self.nodes if node.role in COORDINATORS]
        self.processes: dict[str, Process] = {node.name: node for node in self.nodes}
        self.bootstrap, self.replicas = ",".join(node.kafka for node in self.brokers), min(len(self.brokers), 3)
        self.login: list[object] = []
        # Of the `semel` command.
        self.environment = ENVIRONMENT | {"XDG_CONFIG_HOME": str(self.folder)}
        if security is not None:
            secret = self.folder / "node.secret"
            secret.touch(0o600)
            secret.write_text(secrets.token_hex(32))
            self.login, security = ["--node-secret-file", secret], {**security, "semel.node.secret.file": secret}
        for node in self.nodes:
            node.programs, node.settings = self.programs, dict(security or {})
        self.configure({**(settings or {}), **(store.settings() if store else {})})

    def __enter__(self) -> Self:
        try:
            self.start()
        except BaseException:
            self.kill()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()

    def configure(self, settings: Settings) -> None:
        """Changes the brokers' settings for their next start."""
        for node in self.brokers:
            node.settings |= settings

    def broker(self, number: int) -> Node:
        return next(node for node in self.brokers if node.number == number)

    def running_brokers(self) -> list[Node]:
        return [node for node in self.brokers if node.is_running()]

    @property
    def grpc(self) -> str:
        return ",".join(node.grpc for node in self.running_brokers() or self.brokers)

    def spawn(self) -> None:
        """Starts all nodes that do not run, without waiting."""
        for node in self.nodes:
            if not node.is_running():
                node.spawn()

    def start(self) -> None:
        """Returns when all nodes are ready. The coordinators come last, so that all brokers are there for their topics."""
        for stage in self.controllers + self.brokers, self.coordinators:
            for node in stage:
                node.spawn()
            for node in stage:
                node.await_ready()

    def add(self, name: str, *command: object) -> Process:
        """Starts an application that is checked and killed with the nodes."""
        process = self.processes[name] = Process(self.folder / f"{name}.log", command)
        process.spawn()
        return process

    def stop(self) -> None:
        """Each node hands over what it leads to those that are left, which needs the controllers."""
        for node in self.coordinators + self.brokers + self.controllers:
            node.stop()

    def kill(self) -> None:
        stop_all(list(self.processes.values()), signal.SIGKILL)

    def restart(self) -> None:
        """Kills all nodes, and starts them at the same time."""
        self.kill()
        self.spawn()
        for node in self.nodes:
            node.await_ready()

    def check_running(self) -> None:
        for process in self.processes.values():
            process.check_running()

    def check_no_panic(self) -> None:
        for node in self.nodes:
            if rest := node.log.read_text(errors="replace").partition("panicked")[2]:
                raise CheckError(f"{node.name} panicked{rest[:1000]}")

    def version(self) -> str:
        return self.brokers[0].version()

    def command(self, *words: object) -> list[str]:
        return [str(word) for word in (self.programs / "semel", f"--server={self.grpc}", "--output=json", *self.login, *words)]

    def run(self, *words: object, stdin: str = "") -> subprocess.CompletedProcess[str]:
        """Runs a `semel` command that may fail, without the user's profiles."""
        try:
            return subprocess.run(self.command(*words), cwd=self.folder, env=self.environment,
                                  input=stdin, capture_output=True, text=True, timeout=self.command_timeout_s, check=False)
        except subprocess.TimeoutExpired:
            raise CheckError(f"semel {' '.join(map(str, words))} does not end") from None

    def semel(self, *words: object, stdin: str = "") -> str:
        """The output of a `semel` command that must succeed."""
        done = self.run(*words, stdin=stdin)
        if done.returncode:
            raise CheckError(f"semel {' '.join(map(str, words))}: {done.stdout[-2000:]}{done.stderr.strip()}")
        return done.stdout

    def query(self, *words: object) -> Any:
        return json.loads(self.semel(*words))

    def health(self) -> list[Cause]:
        # How full the machine's own disk is does not matter here.
        done = self.run("cluster", "health", "--min-free-disk=0")
        if not done.stdout:
            return [Cause("no_response", "cluster", done.stderr.strip(), "", frozenset())]
        return [Cause(one["cause"], one["subject"], one["message"], one["remedy"],
                      frozenset(one["affected"] if len(one["affected"]) == one["affected_count"] else ()))
                for one in json.loads(done.stdout)["causes"]]

    def leading_controller(self) -> Node:
        def find() -> Node | None:
            leader = json.loads(self.run("cluster", "status").stdout or "{}").get("controller_leader")
            return next((node for node in self.controllers if node.number == leader and node.is_running()), None)

        return until("a leading controller", find, timeout_s=40)

    def metric(self, pattern: str) -> float:
        """The sum over the brokers that run."""
        return sum(node.metric(pattern) for node in self.running_brokers())


def parse_settings(settings: Iterable[str]) -> dict[str, str]:
    """Each is NAME=VALUE. The last value of a name counts."""
    return dict(setting.split("=", 1) for setting in settings)
