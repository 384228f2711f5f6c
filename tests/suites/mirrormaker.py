"""MirrorMaker 2 in exactly-once mode between Apache Kafka (`a`) and the peer (`b`), both ways at once. Both ask for logins and enforce
ACLs, and MirrorMaker is no super user. Beside the records it must bring over a topic's settings, its ACLs and a group's offsets."""
import dataclasses
from pathlib import Path

from tests.rig import ROOT, jvm, run
from tests.rig.net import free_port
from tests.suites.runner import brokers, connect
from tests.suites.runner.ecosystem import Ecosystem
from tests.suites.runner.suite import AUTHORIZER
from tests.suites.runner.trial import Flow, Trial
from tests.suites.runner.witness import PARTITIONS, TIMEOUT_S, TrialError, Witness, Writer, read_all

PASSWORDS = {user: f"{user}-password" for user in ("admin", "mirror", "reader")}
SECURITY = "org.apache.kafka.common.security"
# Kafka's controller takes its broker for ANONYMOUS.
KAFKA = ("listener.security.protocol.map=EXTERNAL:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT", "super.users=User:admin;User:ANONYMOUS",
         "sasl.enabled.mechanisms=PLAIN", "sasl.mechanism.inter.broker.protocol=PLAIN",
         f'listener.name.external.plain.sasl.jaas.config={SECURITY}.plain.PlainLoginModule required username="admin" '
         f'password="{PASSWORDS["admin"]}" ' + " ".join(f'user_{user}="{password}"' for user, password in PASSWORDS.items()) + ";")
SEMEL = ("sasl.enabled.mechanisms=SCRAM-SHA-512", "super.users=User:admin")
RETENTION_MS = "86400123"


@dataclasses.dataclass
class Side:
    """One of the two clusters."""

    name: str
    other: str
    peer: str

    def start(self, trial: Trial) -> None:
        is_semel = self.peer == "semel"
        self.mechanism, self.module = ("SCRAM-SHA-512", "scram.ScramLoginModule") if is_semel else ("PLAIN", "plain.PlainLoginModule")
        self.cluster = trial.start_brokers([AUTHORIZER[0], *(SEMEL if is_semel else KAFKA)], self.peer, self.name)
        if is_semel:
            brokers.add_users(self.cluster, PASSWORDS)
        self.witness, self.copy = self.login("admin"), f"{self.other}.numbers"
        # Kafka would refuse to create a topic with Semel's own setting.
        self.witness.create("numbers", {"retention.ms": RETENTION_MS, **({"semel.durability": "fsync"} if is_semel else {})})
        self.allow("reader", "TOPIC", "numbers", "READ", "WRITE")
        # As a source.
        self.allow("mirror", "TOPIC", "numbers", "READ", "DESCRIBE_CONFIGS")
        self.allow("mirror", "GROUP", f"readers-{self.name}", "DESCRIBE")
        # As a target.
        self.allow("mirror", "TOPIC", f"{self.other}.*", "CREATE", "READ", "WRITE", "ALTER", "DESCRIBE_CONFIGS", "ALTER_CONFIGS")
        self.allow("mirror", "GROUP", f"readers-{self.other}", "READ")
        self.allow("mirror", "BROKER", "kafka-cluster", "ALTER")
        # As a worker.
        self.allow("mirror", "TOPIC", "mm2-*", "CREATE", "READ", "WRITE", "DESCRIBE_CONFIGS")
        self.allow("mirror", "TOPIC", "heartbeats", "CREATE")
        self.allow("mirror", "GROUP", f"{self.other}-mm2", "READ")
        self.allow("mirror", "TRANSACTIONAL_ID", f"{self.other}-mm2*", "WRITE")
        self.allow("mirror", "TRANSACTIONAL_ID", f"connect-cluster-{self.other}-mm2", "WRITE")

    def login(self, user: str) -> Witness:
        return Witness(self.cluster.bootstrap, {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": self.mechanism,
                                                "sasl.username": user, "sasl.password": PASSWORDS[user]})

    def allow(self, user: str, kind: str, name: str, *operations: str) -> None:
        """A name that ends with `*` is a prefix."""
        pattern = "PREFIXED" if name.endswith("*") else "LITERAL"
        rules = [self.witness.requests.AclBinding(kind, name.rstrip("*"), pattern, f"User:{user}", "*", operation, "ALLOW")
                 for operation in operations]
        for created in self.witness.admin.create_acls(rules).values():
            created.result(TIMEOUT_S)

    def settings(self) -> dict[str, object]:
        """MirrorMaker's, for this cluster and for the flow from it."""
        jaas = f'{SECURITY}.{self.module} required username="mirror" password="{PASSWORDS["mirror"]}";'
        cluster = {**connect.WORKER, "bootstrap.servers": self.cluster.bootstrap, "security.protocol": "SASL_PLAINTEXT",
                   "sasl.mechanism": self.mechanism, "sasl.jaas.config": jaas, "consumer.isolation.level": "read_committed"}
        flow = {"enabled": "true", "topics": "numbers", "groups": f"readers-{self.name}", "replication.factor": -1,
                "checkpoints.topic.replication.factor": -1, "offset-syncs.topic.replication.factor": -1, "emit.heartbeats.enabled": "false",
                "sync.group.offsets.enabled": "true", "offset.lag.max": 0,
                "config.properties.exclude": r"semel\..*,min\.insync\.replicas",
                "transaction.boundary": "interval", "transaction.boundary.interval.ms": 1000,
                **{f"{task}.interval.seconds": 2 for task in ("emit.checkpoints", "sync.group.offsets", "sync.topic.acls")}}
        return ({f"{self.name}.{key}": value for key, value in cluster.items()}
                | {f"{self.name}->{self.other}.{key}": value for key, value in flow.items()})

    def commit(self, trial: Trial, offset: int) -> None:
        """Moves this side's group to that offset in each partition. A coordinator that is still loading refuses."""
        kafka = self.witness.kafka
        offsets = [kafka.TopicPartition("numbers", partition, offset) for partition in range(PARTITIONS)]
        request = kafka.ConsumerGroupTopicPartitions(f"readers-{self.name}", offsets)

        def is_committed() -> bool:
            response = self.witness.admin.alter_consumer_group_offsets([request])[request.group_id]
            return not response.exception(TIMEOUT_S) and not any(each.error for each in response.result().topic_partitions)

        trial.until(f"a commit on {self.name}", is_committed)

    def translated_offsets(self) -> dict[int, int]:
        group = f"readers-{self.other}"
        found = self.witness.admin.list_consumer_group_offsets([self.witness.kafka.ConsumerGroupTopicPartitions(group)])[group]
        return {each.partition: each.offset for each in found.result(TIMEOUT_S).topic_partitions if each.topic == self.copy}

    def check_copy(self, trial: Trial) -> None:
        """The other side's settings, ACLs and group must have followed its records."""
        requests, admin = self.witness.requests, self.witness.admin
        topic = requests.ConfigResource("TOPIC", self.copy)
        if admin.describe_configs([topic])[topic].result(TIMEOUT_S)["retention.ms"].value != RETENTION_MS:
            raise TrialError(f"{self.copy} lacks its source's retention.ms")
        rules = requests.AclBindingFilter("TOPIC", self.copy, "LITERAL", "User:reader", None, "ANY", "ANY")
        # MirrorMaker leaves out the right to write.
        if (rights := [rule.operation.name for rule in admin.describe_acls(rules).result(TIMEOUT_S)]) != ["READ"]:
            raise TrialError(f"the reader's rights on {self.copy} are {rights}")
        # Markers and aborted records lie between these, so they are not the source's offsets.
        ends = {record.partition: record.offset + 1 for record in read_all(self.login("reader"), self.copy)}
        trial.until(f"the group's offsets in {self.copy}", lambda: self.translated_offsets() == ends)


class MirrorMaker(Ecosystem):
    sides: tuple[Side, Side]

    def fetch(self, home: Path) -> None:
        run.must([ROOT / "scripts/tools", "java"], self.log(home))
        jvm.fetch_jars(home / "libs", [*connect.RUNTIME, f"org.apache.kafka:connect-mirror:{self.version}"], self.log(home))

    def start(self, trial: Trial) -> None:
        if trial.nodes != 1:
            raise SystemExit("suites: mirrormaker runs between two single brokers")
        self.sides = a, b = Side("a", "b", "kafka"), Side("b", "a", trial.peer)
        for side in self.sides:
            side.start(trial)
            side.commit(trial, 0)
        trial.cluster = b.cluster
        for source, target in ((a, b), (b, a)):
            trial.add_flow(Flow(Writer(source.witness, "numbers"), target.witness, target.copy))
        settings = {"clusters": "a,b", "dedicated.mode.enable.internal.rest": "true", "listeners": f"http://127.0.0.1:{free_port()}"}
        file = jvm.properties(trial.work / "mm2.properties", settings | a.settings() | b.settings())
        trial.start_tool(jvm.command(trial.home, "org.apache.kafka.connect.mirror.MirrorMaker", file))

    def verify(self, trial: Trial) -> str:
        counts = super().verify(trial)
        for side, flow in zip(self.sides, trial.flows, strict=True):
            side.commit(trial, flow.fed // PARTITIONS)
        for side in self.sides:
            side.check_copy(trial)
        return counts


SUITE = MirrorMaker(about="MirrorMaker 2, from Apache Kafka and to it", version=connect.VERSION)
