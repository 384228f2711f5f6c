"""The sources and targets of mirrors."""
import subprocess
from contextlib import ExitStack, closing
from pathlib import Path

from tests.rig import ROOT
from tests.rig.cluster import Cluster
from tests.rig.net import free_address, port_of
from tests.rig.presets import QUICK_SETTINGS
from tests.rig.process import Process
from tests.rig.relay import Relay
from tests.rig.shapes import ApacheKafka, Dev, Separate
from tests.rig.wait import TIMEOUT_S, until

KAFKA_SETTINGS = {
    "log.cleaner.dedupe.buffer.size": 2 << 20, "log.index.size.max.bytes": 1 << 16, "zookeeper.connection.timeout.ms": TIMEOUT_S * 1000,
    # Kafka 4.4 can lose the markers of a transaction that it ends while its only broker is still starting.
    "transaction.abort.timed.out.transaction.cleanup.interval.ms": 20_000,
    # A restarted controller waits for this long before it lets its killed broker register again.
    "broker.session.timeout.ms": 4000, "broker.heartbeat.interval.ms": 500,
}
# Each is a shape and its settings.
DEV = Dev(flags=["--no-console", "--no-registry", "--no-rest"]), QUICK_SETTINGS
SEPARATE = Separate(controller_keys={"default-replication-factor": 3}), QUICK_SETTINGS | {"min.insync.replicas": 2}
AUTHORIZER = {"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users": "User:ANONYMOUS"}
OPEN_AUTHORIZER = {"authorizer.class.name": AUTHORIZER["authorizer.class.name"], "allow.everyone.if.no.acl.found": "true"}
WITH_REGISTRY = Dev(flags=["--no-console", "--no-rest"], listeners=["registry"]), QUICK_SETTINGS


class FarKafka(Cluster):
    """Three brokers that are 20 ms away, with ACLs, a quota for the mirror, and a schema registry."""

    def __init__(self, stack: ExitStack, work: Path, programs: Path) -> None:
        super().__init__(work, ApacheKafka(brokers=(0, 1, 2), heap="512m", is_brief=True), QUICK_SETTINGS | KAFKA_SETTINGS | AUTHORIZER)
        relays = [stack.enter_context(closing(Relay(broker.kafka, 0.02))) for broker in self.brokers]
        for broker, relay in zip(self.brokers, relays, strict=True):
            broker.settings |= {"advertised.listeners": f"EXTERNAL://{relay.address}", "broker.session.timeout.ms": 20_000}
        self.bootstrap = ",".join(relay.address for relay in relays)
        self.registry = registry_url(stack.enter_context(Cluster(work / "registry", *WITH_REGISTRY, programs)))

    def start(self) -> None:
        super().start()
        quota = ["--entity-type=clients", "--entity-name=semel-mirror", "--alter", "--add-config=consumer_byte_rate=20000"]
        tool = [ROOT / "scripts/kafka", "tool", "org.apache.kafka.tools.ConfigCommand", f"--bootstrap-server={self.bootstrap}"]
        subprocess.run([str(word) for word in tool + quota], check=True, timeout=TIMEOUT_S)


def registry_url(cluster: Cluster) -> str:
    return f"http://{cluster.brokers[0].listeners['registry']}"


class Kafka(Cluster):
    """One broker. `major` is 2, 3, or empty for the current release."""

    def __init__(self, stack: ExitStack, work: Path, major: str) -> None:
        super().__init__(work, ApacheKafka(heap="512m", is_brief=True), QUICK_SETTINGS | KAFKA_SETTINGS)
        [broker], self.zookeeper = self.brokers, None
        broker.ready, broker.environment["KAFKA_MAJOR"] = "Kafka startTimeMs", major
        if major == "2":
            address = broker.settings["zookeeper.connect"] = free_address()
            command = [ROOT / "scripts/kafka", "zookeeper", work / "zookeeper", port_of(address)]
            self.zookeeper = stack.enter_context(Process(work / "zookeeper.log", command, environment=broker.environment))

    def restart(self) -> None:
        self.kill()
        if zookeeper := self.zookeeper:
            until("the end of the broker's ZooKeeper session", lambda: "Expiring session" in zookeeper.output())
        super().restart()
