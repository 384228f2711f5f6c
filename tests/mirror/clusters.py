"""Clusters as processes that keep their addresses and data when they are killed."""
import os
import signal
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

from benchlib.servers import ROOT, free_port

TIMEOUT_S = 120
SETTINGS = {
    "offsets.topic.num.partitions": 2, "transaction.state.log.num.partitions": 2, "group.initial.rebalance.delay.ms": 0,
    "auto.create.topics.enable": "false", "log.cleaner.backoff.ms": 300,
}
KAFKA_SETTINGS = {
    "log.cleaner.dedupe.buffer.size": 2 << 20, "log.index.size.max.bytes": 1 << 16, "zookeeper.connection.timeout.ms": TIMEOUT_S * 1000,
    # Kafka 4.4 can lose the markers of a transaction that it ends while its only broker is still starting.
    "transaction.abort.timed.out.transaction.cleanup.interval.ms": 20_000,
    # A restarted controller waits for this long before it lets its killed broker register again.
    "broker.session.timeout.ms": 4000, "broker.heartbeat.interval.ms": 500,
}
ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith("SEMEL_")}
# A process is killed when the thread that started it ends, so one thread starts them all.
SPAWNER = ThreadPoolExecutor(1)


def until(what: str, condition: Callable[[], Any], pause_s: float = 0.2) -> Any:
    deadline = time.monotonic() + TIMEOUT_S
    while not (result := condition()):
        assert time.monotonic() < deadline, f"timed out waiting for {what}"
        time.sleep(pause_s)
    return result


class Process:
    """Is killed when `stack` closes. It prints `ready` when it serves."""

    def __init__(self, stack: ExitStack, log: Path, ready: str, command: Sequence[object], **environment: str) -> None:
        self.log, self.ready, self.command, self.environment = log, ready, command, ENVIRONMENT | environment
        self.spawn()
        stack.callback(self.kill)

    def spawn(self) -> None:
        with self.log.open("ab") as log:
            self.log_start = log.tell()
            self.child = SPAWNER.submit(subprocess.Popen, ["setpriv", "--pdeathsig=KILL", *map(str, self.command)], cwd=self.log.parent,
                                        env=self.environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log).result()

    def output(self) -> str:
        return self.log.read_bytes()[self.log_start:].decode(errors="replace")

    def is_running(self) -> bool:
        return self.child.poll() is None

    def await_ready(self) -> None:
        until(f"the start of {self.log.stem}", lambda: self.ready in self.output() or not self.is_running(), 0.05)
        assert self.is_running(), f"{self.log.stem} has ended: {self.output()[-2000:]}"

    def kill(self) -> None:
        self.child.kill()
        self.child.wait()

    def restart(self) -> None:
        self.kill()
        self.spawn()
        self.await_ready()

    @contextmanager
    def frozen(self) -> Iterator[None]:
        self.child.send_signal(signal.SIGSTOP)
        os.waitid(os.P_PID, self.child.pid, os.WSTOPPED)
        try:
            yield
        finally:
            self.child.send_signal(signal.SIGCONT)


class Cluster:
    """`bootstrap` has the Kafka addresses, and `grpc` those for the `semel` command."""

    bootstrap = grpc = ""
    replicas = 1

    def __init__(self, stack: ExitStack, work: Path) -> None:
        work.mkdir(parents=True)
        self.stack, self.work, self.data = stack, work, work / "data"
        self.nodes: dict[str, Process] = {}

    def free_address(self) -> str:
        return f"127.0.0.1:{free_port()}"

    def add(self, name: str, ready: str, *command: object, **environment: str) -> None:
        self.nodes[name] = Process(self.stack, self.work / f"{name}.log", ready, command, **environment)

    def await_ready(self) -> None:
        for node in self.nodes.values():
            node.await_ready()

    def kill(self) -> None:
        for node in self.nodes.values():
            node.kill()

    def restart(self) -> None:
        self.kill()
        for node in self.nodes.values():
            node.spawn()
        self.await_ready()

    def check_no_panic(self) -> None:
        for name, node in self.nodes.items():
            _, found, rest = node.log.read_text(errors="replace").partition("panicked")
            assert not found, f"{name} panicked{rest[:1000]}"


class Kafka(Cluster):
    """One broker. `major` is 2, 3, or empty for the current release."""

    def __init__(self, stack: ExitStack, work: Path, major: str) -> None:
        super().__init__(stack, work)
        self.bootstrap, self.zookeeper = self.free_address(), None
        script, settings = ROOT / "scripts/kafka", SETTINGS | KAFKA_SETTINGS
        if major == "2":
            address = settings["zookeeper.connect"] = self.free_address()
            command = [script, "zookeeper", work / "zookeeper", address.split(":")[1]]
            self.zookeeper = Process(stack, work / "zookeeper.log", "", command, KAFKA_MAJOR=major)
        self.add("broker", "Kafka startTimeMs", script, "run", self.data, self.bootstrap.split(":")[1],
                 *(f"{name}={value}" for name, value in settings.items()),
                 KAFKA_MAJOR=major, KAFKA_HEAP="512m", JAVA_TOOL_OPTIONS="-XX:TieredStopAtLevel=1")
        self.await_ready()

    def restart(self) -> None:
        self.kill()
        if zookeeper := self.zookeeper:
            until("the end of the broker's ZooKeeper session", lambda: "Expiring session" in zookeeper.output())
        super().restart()


class Dev(Cluster):
    """`semel dev`."""

    def __init__(self, stack: ExitStack, work: Path, programs: Path) -> None:
        super().__init__(stack, work)
        self.bootstrap, self.grpc = self.free_address(), self.free_address()
        self.add("broker", "semel ready", programs / "semel", "dev", f"--data={self.data}", f"--kafka={self.bootstrap}",
                 f"--grpc={self.grpc}", "--http=127.0.0.1:0", "--no-console", "--no-registry", "--no-rest",
                 *(f"--set={name}={value}" for name, value in SETTINGS.items()))
        self.await_ready()


class Separate(Cluster):
    """Three brokers, a controller and both coordinators, each a process."""

    replicas = 3

    def __init__(self, stack: ExitStack, work: Path, programs: Path) -> None:
        super().__init__(stack, work)

        def add(name: str, grpc: str, *lines: str) -> None:
            (work / f"{name}.toml").write_text("\n".join([f'grpc.listen = "{grpc}"', 'http.listen = "127.0.0.1:0"', *lines]))
            program = f"semel-{name.rstrip('-123')}"
            self.add(name, f"{program} ready", programs / program, f"--config={name}.toml")

        voter = self.free_address()
        controllers = f'controllers = ["{voter}"]'
        add("controller", voter, "node-id = 1", 'data = "controller"', f'voters.1 = "{voter}"', "default-replication-factor = 3")
        brokers = {number: (self.free_address(), self.free_address()) for number in (1, 2, 3)}
        for number, (kafka, grpc) in brokers.items():
            add(f"broker-{number}", grpc, controllers, f"node-id = {number}", f'log-dirs = ["broker-{number}"]',
                f'kafka.listen = "{kafka}"', "[settings]", '"min.insync.replicas" = "2"',
                *(f'"{name}" = "{value}"' for name, value in SETTINGS.items()))
        self.await_ready()
        for kind in ("group", "transaction"):
            add(f"{kind}-coordinator", self.free_address(), controllers, f'checkpoints = "{kind}"')
        self.bootstrap, self.grpc = map(",".join, zip(*brokers.values(), strict=True))
        self.await_ready()
