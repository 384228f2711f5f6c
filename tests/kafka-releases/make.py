"""Makes the archives in this directory with real releases of Apache Kafka, which it fetches with Maven.

  .tools/clients/bin/python -m tests.kafka-releases.make [SCENARIO...]

NAME.tar.gz has the directories of a stopped cluster and the broker's server.properties. NAME.txt is what contents.py read from that
cluster just before it stopped. `semel import` must refuse an archive that has no such file.
"""
import base64
import signal
import sys
import tarfile
import tempfile
import uuid
from collections.abc import Callable
from pathlib import Path

from tests.rig import ROOT, Settings, jvm, run
from tests.rig.net import free_address
from tests.rig.process import Process, stop_all

from .contents import TIMEOUT_S, Contents, wait_for

HERE = Path(__file__).resolve().parent
COMMON: Settings = {
    "offsets.topic.num.partitions": 2, "offsets.topic.replication.factor": 1, "transaction.state.log.num.partitions": 2,
    "transaction.state.log.replication.factor": 1, "transaction.state.log.min.isr": 1, "group.initial.rebalance.delay.ms": 0,
    "log.retention.ms": -1, "log.index.size.max.bytes": 4096, "log.cleaner.dedupe.buffer.size": 2 << 20, "super.users": "User:ANONYMOUS",
    "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT", "auto.create.topics.enable": "false",
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer", "broker.session.timeout.ms": 20_000,
}
SNAPSHOTS: Settings = {"metadata.log.max.record.bytes.between.snapshots": 1024}


class Cluster:
    """Broker 1, and controller 9 if that is a separate process. Paths are relative, so the archives contain none of this machine's."""

    def __init__(self, work: Path, release: str) -> None:
        self.work, self.data, self.release = work, work / "data", release
        self.data.mkdir()
        self.id = base64.urlsafe_b64encode(b"a" + uuid.uuid4().bytes[1:]).decode().rstrip("=")
        self.address, self.quorum_address = free_address(), free_address()
        self.processes: dict[str, Process] = {}
        self.quorum = {"controller.listener.names": "CONTROLLER", "controller.quorum.voters": f"9@{self.quorum_address}"}
        plaintext, controller = f"PLAINTEXT://{self.address}", f"CONTROLLER://{self.quorum_address}"
        self.broker = {**self.quorum, "process.roles": "broker", "node.id": 1, "listeners": plaintext, "log.dirs": "log"}
        self.controller = {**self.quorum, "process.roles": "controller", "node.id": 9, "listeners": controller, "log.dirs": "controller"}
        self.combined = {**self.broker, "process.roles": "broker,controller", "listeners": f"{plaintext},{controller}",
                         "advertised.listeners": plaintext, "controller.quorum.voters": f"1@{self.quorum_address}"}

    def java(self, *arguments: object) -> list[str]:
        home = ROOT / ".tools/kafka-releases" / self.release
        home.mkdir(parents=True, exist_ok=True)
        jvm.fetch_jars(home / "libs", [f"org.apache.kafka:kafka_2.13:{self.release}", jvm.LOGGER], home / "fetch.log")
        return [str(part) for part in jvm.command(home, *arguments)]

    def tool(self, *arguments: object) -> None:
        run.must(self.java(*arguments), self.work / "tools.log", cwd=self.data)

    def spawn(self, name: str, *arguments: object) -> None:
        self.processes[name] = Process(self.work / f"{name}.log", ["env", f"--chdir={self.data}", *self.java(*arguments)])
        self.processes[name].spawn()

    def await_line(self, name: str, text: str) -> None:
        wait_for(f"{text!r} from {name}", lambda: self.processes[name].check_running() or text in self.processes[name].output())

    def start(self, name: str, settings: Settings, *format_options: str) -> None:
        file = jvm.properties(self.data / f"{name}.properties", {**COMMON, **settings})
        if "process.roles" in settings and not (self.data / str(settings["log.dirs"]).split(",")[0]).exists():
            self.tool("kafka.tools.StorageTool", "format", f"--cluster-id={self.id}", "-c", file, *format_options)
        self.spawn(name, "kafka.Kafka", file)
        self.await_line(name, "Kafka startTimeMs")

    def stop(self, *names: str, kill: bool = False) -> None:
        for process in map(self.processes.pop, names):
            stop_all([process], signal.SIGKILL if kill else signal.SIGTERM, TIMEOUT_S)

    def fill(self) -> None:
        Contents(self.address).fill(tuple(map(int, self.release.split("."))))

    def archive(self, name: str) -> None:
        with tarfile.open(HERE / f"{name}.tar.gz", "w:gz", format=tarfile.GNU_FORMAT) as archive:
            archive.add(self.data, ".")

    def finish(self, name: str, kill: bool = False) -> None:
        contents = Contents(self.address)
        contents.transact("last").commit_transaction(TIMEOUT_S)
        contents.transact("open", 3)
        (HERE / f"{name}.txt").write_text("".join(f"{line}\n" for line in contents.lines()))
        self.stop(*reversed(self.processes), kill=kill)
        self.archive(name)


def combined(settings: Settings, *format_options: str, kill: bool = False) -> Callable[[Cluster, str], None]:
    def scenario(cluster: Cluster, name: str) -> None:
        cluster.start("server", {**cluster.combined, **settings}, *format_options)
        cluster.fill()
        cluster.finish(name, kill)
    return scenario


def separate(cluster: Cluster, name: str) -> None:
    cluster.start("controller", cluster.controller)
    cluster.start("server", {**cluster.broker, "metadata.log.dir": "broker-metadata"})
    cluster.fill()
    cluster.finish(name)


def dynamic_quorum(cluster: Cluster, name: str) -> None:
    settings = {"controller.quorum.voters": "", "controller.quorum.bootstrap.servers": cluster.quorum_address, **SNAPSHOTS}
    combined(settings, "--standalone")(cluster, name)


def upgraded(cluster: Cluster, name: str) -> None:
    cluster.start("server", cluster.combined)
    cluster.fill()
    cluster.stop("server")
    cluster.archive(cluster.release)
    cluster.release = "3.3.2"
    cluster.start("server", {**cluster.combined, "inter.broker.protocol.version": "3.2"})
    cluster.tool("kafka.admin.FeatureCommand", "--bootstrap-server", cluster.address, "upgrade", "--metadata", "3.3")
    cluster.stop("server")
    cluster.release = "3.9.1"
    cluster.start("server", cluster.combined)
    cluster.finish(name)


def migrated(cluster: Cluster, name: str) -> None:
    address = free_address()
    file = jvm.properties(cluster.work / "zoo.cfg", {"dataDir": cluster.work / "zookeeper", "clientPortAddress": "127.0.0.1",
                                                     "clientPort": address.split(":")[1], "admin.enableServer": "false"})
    cluster.spawn("zookeeper", "org.apache.zookeeper.server.ZooKeeperServerMain", file)
    broker = {"broker.id": 1, "listeners": cluster.broker["listeners"], "log.dirs": "log", "zookeeper.connect": address,
              "authorizer.class.name": "kafka.security.authorizer.AclAuthorizer"}
    cluster.start("server", broker)
    cluster.fill()
    cluster.id = Contents(cluster.address).admin.list_topics().cluster_id
    cluster.stop("server")
    cluster.archive(f"{cluster.release}-zookeeper")
    migration = {"zookeeper.metadata.migration.enable": "true", "zookeeper.connect": address, "inter.broker.listener.name": "PLAINTEXT"}
    cluster.start("controller", {**cluster.controller, **migration})
    cluster.start("server", {**broker, **cluster.quorum, **migration, "inter.broker.protocol.version": cluster.release[:3]})
    cluster.await_line("controller", "to DUAL_WRITE state")
    cluster.stop("server")
    cluster.start("server", cluster.broker)
    cluster.stop("server", "controller", "zookeeper")
    cluster.archive(f"{cluster.release}-migrating")
    cluster.start("controller", cluster.controller)
    cluster.start("server", cluster.broker)
    cluster.finish(name)


# Each name begins with the release that creates the cluster.
SCENARIOS = {
    "3.3.2-snapshots": combined(SNAPSHOTS),
    "3.6.2-separate-controller": separate,
    "3.4.1-killed": combined({"metadata.log.dir": "metadata", "log.message.timestamp.difference.max.ms": 7_200_000}, kill=True),
    "3.5.2-two-log-dirs": combined({"log.dirs": "log,log2", **SNAPSHOTS}),
    "3.9.1-at-metadata-3.5": combined(SNAPSHOTS, "--release-version", "3.5"),
    "3.9.1-migrated": migrated,
    "3.2.3-upgraded": upgraded,
    "4.0.0-dynamic-quorum": dynamic_quorum,
    "3.7.2-two-log-dirs": combined({"log.dirs": "log,log2"}),
    "3.8.1": combined({}),
    "4.1.0-separate-controller": separate,
    "4.2.0": combined(SNAPSHOTS),
    "4.3.1-killed": combined({}, kill=True),
}

if __name__ == "__main__":
    for chosen in sys.argv[1:] or SCENARIOS:
        with tempfile.TemporaryDirectory() as directory:
            kafka = Cluster(Path(directory), chosen.split("-")[0])
            try:
                SCENARIOS[chosen](kafka, chosen)
            finally:
                kafka.stop(*kafka.processes, kill=True)
        print(chosen, flush=True)
