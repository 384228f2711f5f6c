"""The servers under test, with settings that make the cleaner run several times a second."""
import base64
import re
from collections import Counter
from pathlib import Path

from tests.rig import Settings
from tests.rig.cluster import Cluster
from tests.rig.presets import FAILOVER_SETTINGS, FAILOVER_SHAPE, PLAIN_LOGS
from tests.rig.shapes import ApacheKafka, Dev, Shape
from tests.rig.wire.client import Client

from . import TIMEOUT_S
from .model import Log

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
TARGETS: dict[str, tuple[Shape, Settings]] = {
    "semel": (FAILOVER_SHAPE, FAILOVER_SETTINGS),
    "dev": (Dev(), {"semel.topic.restore.window.ms": 86_400_000}),
    "kafka": (ApacheKafka(is_brief=True), {
        "log.initial.task.delay.ms": 0, "transaction.abort.timed.out.transaction.cleanup.interval.ms": 500,
        "broker.heartbeat.interval.ms": 500, "broker.session.timeout.ms": 3000}),
}


class Servers(Cluster):
    def __init__(self, folder: Path, target: str) -> None:
        super().__init__(folder, *TARGETS[target])
        self.is_semel = target != "kafka"
        for node in self.nodes if self.is_semel else []:
            node.environment = PLAIN_LOGS

    def start(self, settings: Settings = SETTINGS) -> None:
        """Starts the processes that do not run. Requests to a cluster of several go on meanwhile."""
        self.check_running()
        self.configure(settings)
        self.spawn()
        if len(self.nodes) == 1:
            self.nodes[0].await_ready()

    def passes(self) -> Counter[str]:
        """The cleaner's passes over each partition, on the broker that has made the most."""
        most: Counter[str] = Counter()
        for log in self.folder.glob("*.log"):
            most |= Counter(CLEANER_PASS.findall(log.read_text(errors="replace")))
        return most

    def restore(self, log: Log, *flags: str) -> None:
        assert log.topic_id
        topic_id = base64.urlsafe_b64encode(log.topic_id.bytes).decode().rstrip("=")
        self.semel(f"--timeout={TIMEOUT_S}", "topic", "restore", log.topic, f"--id={topic_id}", *flags)


class TableClient(Client):
    """Also knows whose servers these are, since the checks allow Kafka more."""

    def __init__(self, servers: Servers) -> None:
        super().__init__(servers.bootstrap, TIMEOUT_S)
        self.is_semel = servers.is_semel
