"""The servers under test, with settings that make the cleaner run several times a second."""
import base64
import random
import re
import shutil
import signal
import subprocess
from abc import ABC, abstractmethod
from collections import Counter
from pathlib import Path

from benchlib.servers import binary
from suitelib import brokers
from sweeplib import cluster

from .client import TIMEOUT_S
from .model import CheckError, Log

SETTINGS: dict[str, object] = {
    "auto.create.topics.enable": "false",
    "group.initial.rebalance.delay.ms": 0,
    "log.cleaner.backoff.ms": 50,
    "log.cleaner.dedupe.buffer.size": 2 << 20,
    "log.cleaner.delete.retention.ms": 500,
    "log.cleaner.min.cleanable.ratio": 0,
    "log.index.size.max.bytes": 1 << 16,
    "log.retention.check.interval.ms": 200,
    "log.roll.ms": 150,
    "offsets.topic.num.partitions": 1,
    "transaction.remove.expired.transaction.cleanup.interval.ms": 200,
    "transaction.state.log.num.partitions": 1,
    "transactional.id.expiration.ms": 86_400_000,
}
# A line of Semel's log, or of Kafka's.
CLEANER_PASS = re.compile(r'(?: compacted partition="?| cleaned log )([\w.-]+)')


class Servers(ABC):
    is_semel = True
    folder: Path
    addresses: list[str]

    @abstractmethod
    def start(self, settings: dict[str, object] = SETTINGS) -> None:
        """Starts the processes that do not run."""

    @abstractmethod
    def kill(self) -> None:
        """Sends SIGKILL to every process."""

    @abstractmethod
    def grpc(self) -> str:
        """For the command line."""

    def kill_one(self, draw: random.Random) -> None:
        self.kill()

    def kill_coordinators(self) -> None:
        """Also removes their checkpoints, so that they must load their topics."""
        self.kill()

    def passes(self) -> Counter[str]:
        """The cleaner's passes over each partition, on the broker that has made the most."""
        most: Counter[str] = Counter()
        for log in self.folder.glob("*.log"):
            most |= Counter(CLEANER_PASS.findall(log.read_text(errors="replace")))
        return most

    def restore(self, log: Log, *flags: str) -> None:
        assert log.topic_id
        topic_id = base64.urlsafe_b64encode(log.topic_id.bytes).decode().rstrip("=")
        command = [binary("semel"), "--server", self.grpc(), f"--timeout={TIMEOUT_S}", "topic", "restore", log.topic, f"--id={topic_id}"]
        done = subprocess.run([*command, *flags], stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False,
                              env=cluster.environment() | {"XDG_CONFIG_HOME": str(self.folder)})
        if done.returncode:
            raise CheckError(f"semel topic restore: {done.stderr.strip()}")


class SemelCluster(Servers):
    """Three controllers, three brokers and both coordinators."""

    def __init__(self, folder: Path) -> None:
        self.folder, self.cluster = folder, cluster.Cluster(folder, next(cluster.free_sites()))
        self.addresses = [broker.kafka for broker in self.cluster.brokers]

    def start(self, settings: dict[str, object] = SETTINGS) -> None:
        self.cluster.settings |= settings
        for broker in self.cluster.brokers:
            self.cluster.configure(broker)
        for node in self.cluster.nodes:
            if node.process and node.process.poll() not in (None, -signal.SIGKILL):
                raise CheckError(f"{node.name} has ended by itself: {node.last_words()}")
        self.cluster.start()

    def kill(self) -> None:
        self.cluster.kill()

    def grpc(self) -> str:
        return ",".join(broker.grpc for broker in self.cluster.brokers)

    def kill_one(self, draw: random.Random) -> None:
        cluster.stop([draw.choice(self.cluster.brokers)], signal.SIGKILL)

    def kill_coordinators(self) -> None:
        cluster.stop(self.cluster.coordinators, signal.SIGKILL)
        for node in self.cluster.coordinators:
            shutil.rmtree(node.data)


class OneProcess(Servers):
    def __init__(self, folder: Path, server: brokers.Semel | brokers.Kafka, own_settings: dict[str, object]) -> None:
        self.folder, self.server, self.own_settings, self.addresses = folder, server, own_settings, [server.bootstrap]

    def start(self, settings: dict[str, object] = SETTINGS) -> None:
        self.server.set(*(f"{name}={value}" for name, value in (settings | self.own_settings).items())).start()

    def kill(self) -> None:
        if self.server.process:
            self.server.kill()

    def grpc(self) -> str:
        assert isinstance(self.server, brokers.Semel)
        return str(self.server.grpc)


class SemelDev(OneProcess):
    def __init__(self, folder: Path) -> None:
        super().__init__(folder, brokers.Semel(folder, [], None, 0), {"semel.topic.restore.window.ms": 86_400_000})


class Kafka(OneProcess):
    is_semel = False

    def __init__(self, folder: Path) -> None:
        super().__init__(folder, brokers.Kafka(folder, [], None, 0), {
            "log.initial.task.delay.ms": 0, "transaction.abort.timed.out.transaction.cleanup.interval.ms": 500,
            "broker.heartbeat.interval.ms": 500, "broker.session.timeout.ms": 3000})
        # The second compiler would only cost time.
        self.server.extra_environment = {"KAFKA_HEAP": "1g", "JAVA_TOOL_OPTIONS": "-XX:TieredStopAtLevel=1"}
