"""Three hosts, set up as the manual's production checklist says."""
import json
import shutil
import subprocess
import time
from pathlib import Path

from tests.rig import PROGRAMS, CheckError
from tests.rig.cluster import Cause, Cluster
from tests.rig.net import free_address
from tests.rig.nodes import BROKER, CONTROLLER, COORDINATORS, Node
from tests.rig.presets import PLAIN_LOGS
from tests.rig.shapes import Separate, listen
from tests.rig.wait import until

from .clock import Clock
from .store import Bucket

REGISTRY = "registry"
CERTIFICATE_DAYS = 150
MONITOR_INTERVAL_S = 2
NODES = {"semel.node.principals": "CN=semel-node"}
ACCESS = {"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users": "User:CN=admin"}
# A day lasts seconds, so whatever runs on a timer runs more often. What depends on the wall clock has its default.
TIMERS = {
    "log.retention.check.interval.ms": 1000, "log.cleaner.backoff.ms": 1000, "log.segment.delete.delay.ms": 1000,
    "remote.log.manager.task.interval.ms": 1000, "producer.id.expiration.check.interval.ms": 2000,
    "offsets.retention.check.interval.ms": 2000, "transaction.remove.expired.transaction.cleanup.interval.ms": 2000,
    "group.initial.rebalance.delay.ms": 0,
}
BROKERS = {"sasl.enabled.mechanisms": "SCRAM-SHA-512", "semel.journal.bytes": 8 << 20,
           "offsets.topic.num.partitions": 3, "transaction.state.log.num.partitions": 3}
# A year of few records must still fill the metadata log many times.
SHAPE = Separate(controllers=3, listeners=["rest"], controller_keys={"snapshot-entries": 512, "keep-entries": 128})
CLUSTER = ["semel.backup.interval.ms=2s"]
# What an earlier release needs to survive the loss of a host.
EARLIER = {"default.replication.factor": 3, "min.insync.replicas": 2}


class Site(Cluster):
    def __init__(self, folder: Path, programs: Path, clock: Clock, bucket: Bucket) -> None:
        super().__init__(folder, SHAPE, BROKERS | TIMERS | ACCESS | bucket.settings(), programs)
        self.clock, self.bucket, addresses = clock, bucket, iter(free_address, None)
        self.registry = Node(folder, REGISTRY, 1, {"http": next(addresses), "rest": next(addresses)})
        for node in [*(Node(folder, role, 2, listen(addresses)) for role in COORDINATORS), self.registry]:
            node.keys["controllers"] = [one.grpc for one in self.controllers]
            self.nodes.append(node)
            self.coordinators.append(node)
            self.processes[node.name] = node
        for node in self.nodes:
            node.programs, node.environment = programs, PLAIN_LOGS | clock.environment
            node.keys["tls.dir"] = folder / "node"
            node.settings |= NODES | (ACCESS | ({} if programs == PROGRAMS.absolute() else EARLIER) if node.role == CONTROLLER else {})
        self.environment |= clock.environment
        self.login, self.ca = ["--tls-dir", folder / "admin"], folder / "ca.crt"
        self.openssl("-days", 3650, "-subj", "/CN=semel-ca", "-addext", "keyUsage=keyCertSign", "-keyout", "ca.key", "-out", self.ca)
        self.issue_certificates()

    def openssl(self, *words: object) -> None:
        command = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-noenc", *map(str, words)]
        subprocess.run(command, cwd=self.folder, check=True, capture_output=True)

    def issue_certificates(self) -> None:
        """Swaps whole folders, as Kubernetes does."""
        for name, subject in ("node", "semel-node"), ("admin", "admin"):
            new = self.folder / f"{name}-{self.clock.now_ms()}"
            new.mkdir()
            shutil.copy(self.ca, new)
            self.openssl("-days", self.clock.day + CERTIFICATE_DAYS, "-CA", self.ca, "-CAkey", "ca.key", "-subj", f"/CN={subject}",
                         "-addext", "basicConstraints=CA:FALSE", "-addext", "subjectAltName=IP:127.0.0.1",
                         "-keyout", new / "tls.key", "-out", new / "tls.crt")
            (link := self.folder / "link").symlink_to(new)
            link.rename(self.folder / name)

    def start(self) -> None:
        super().start()
        self.semel("config", "set", "--yes", *CLUSTER)
        for node in self.controllers:
            node.set_quorum(join=self.controllers)

    def health(self) -> list[Cause]:
        """Without the holds of groups that are away, which are no fault."""
        return [cause for cause in super().health() if cause.name not in ("retention_held", "retention_hold_given_up")]

    def await_health(self) -> None:
        found: list[object] = []

        def is_healthy() -> bool:
            found[:] = self.health()
            return not found

        until(lambda: f"health, which reports {', '.join(map(str, found))}", is_healthy, 0.5)

    def alarms(self) -> list[Cause]:
        """What health reports twice in a row, like the brokers' own monitor. A busy machine can delay a node's response."""
        if not (first := {(cause.name, cause.subject) for cause in self.health()}):
            return []
        time.sleep(MONITOR_INTERVAL_S)
        return [cause for cause in self.health() if (cause.name, cause.subject) in first]

    def roll(self) -> None:
        for node in self.nodes:
            if node.stop() != 0:
                raise CheckError(f"{node.name} has not stopped cleanly: see {node.log}")
            node.start()
            if node.role in (BROKER, CONTROLLER):
                self.await_in_sync()

    def await_in_sync(self) -> None:
        behind = {"broker_fenced", "controller_unreachable", "controller_lagging", "partitions_under_replicated", "no_response"}
        until("all replicas", lambda: not behind & {cause.name for cause in self.health()}, 0.3)

    def replace_host(self, number: int) -> None:
        lost = [node for node in self.nodes if node.number == number and node.role != REGISTRY]
        for node in lost:
            node.kill()
            shutil.rmtree(node.data, ignore_errors=True)
        until("the loss of the host to show", lambda: any(cause.name == "broker_fenced" for cause in self.health()), 0.5)
        for node in lost:
            node.spawn()
        for node in lost:
            node.await_ready()
        self.await_in_sync()

    def store_flags(self, is_read_only: bool) -> list[str]:
        settings = self.bucket.settings(self.bucket.reader_keys if is_read_only else None)
        return [f"--from={settings.pop('semel.object.store.url')}", *(f"--set={name}={value}" for name, value in settings.items())]

    def backup(self, *words: object) -> dict[str, object]:
        """A command that needs no cluster, with keys that can only read."""
        command = [str(word) for word in (self.programs / "semel", "backup", *words, "--output=json", *self.store_flags(True))]
        done = subprocess.run(command, env=self.environment, capture_output=True, text=True, timeout=self.command_timeout_s, check=False)
        if done.returncode:
            raise CheckError(f"semel backup {words[0]}: {done.stdout[-1000:]}{done.stderr}")
        return json.loads(done.stdout)

    def await_cut(self) -> None:
        """Waits for a cut with all that has been acknowledged."""
        now_s = self.clock.now_ms() / 1000
        until("a cut", lambda: max(node.metric("semel_broker_backup_last_cut_timestamp_seconds") for node in self.brokers) > now_s)
