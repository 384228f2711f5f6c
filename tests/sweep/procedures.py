"""The procedures of docs/how-to/recovery.md and the runbooks, followed exactly on the history's data. The verdict is that of a fault."""
import shutil
import signal
from collections.abc import Callable

from tests.rig import CheckError
from tests.rig.nodes import Node
from tests.rig.process import stop_all

from . import disks
from .cases import Run, Scene
from .cluster import require
from .history import (
    COMPACTED,
    DELETED,
    EVENTS,
    KEYED,
    LEADS,
    MOVED,
    SINGLES,
    SMALL_SEGMENTS,
    STOPPED_LAST,
    TABLE,
    TRIMMED,
    create,
    reassign,
)
from .kinds import RUNNING
from .trial import Trial

LATE = "late"


class Rehearsal(Trial):
    def play(self) -> None:
        disks.copy(self.snapshot.disks, self.cluster.data)
        self.cluster.spawn()
        self.verdict.reach(self.use)
        PROCEDURES[str(self.run.procedure)](self)
        self.verdict.reach(self.use)
        self.inspect()

    def stop_all(self) -> None:
        self.client.close_producers()
        for nodes in self.cluster.coordinators, self.cluster.brokers, self.cluster.controllers:
            stop_all(nodes)

    def lose_disk(self, node: Node) -> None:
        stop_all([node], signal.SIGKILL)
        shutil.rmtree(node.data)
        node.data.mkdir()

    def join(self, node: Node, other: Node) -> None:
        node.set_quorum(join=[other])
        node.spawn()

    def add_controllers(self, first: Node) -> None:
        for node in self.other_controllers(first):
            self.join(node, first)
        for node in self.other_controllers(first):
            words = ("cluster", "add-controller", str(node.number), node.grpc)
            require(lambda: self.cluster.run(*words).returncode == 0, f"{node.name} is a voter")  # noqa: B023  (called at once)

    def broker_lost_its_disk(self) -> None:
        self.lose_disk(self.broker)
        self.broker.spawn()
        self.verdict.reach(self.use)
        stop_all([self.cluster.brokers[1]])
        self.cluster.brokers[1].spawn()

    def controller_lost_its_disk(self) -> None:
        node = self.cluster.leading_controller()
        self.lose_disk(node)
        self.join(node, self.other_controllers(node)[0])
        self.verdict.reach(self.use)
        self.make_lead(node)

    def copy_of_the_stopped_cluster(self) -> None:
        self.stop_all()
        archive = self.cluster.folder / "backup.tar.gz"
        saved = [node.name for node in self.cluster.controllers + self.cluster.brokers]
        disks.run("tar", "-czf", archive, "-C", self.cluster.data, *saved)
        shutil.rmtree(self.cluster.data)
        self.cluster.data.mkdir()
        disks.run("tar", "-xzf", archive, "-C", self.cluster.data)
        self.cluster.spawn()

    def deleted_topic_is_replaced(self) -> None:
        """A client has made a topic of that name meanwhile."""
        log = self.model.logs[f"{DELETED}-0"]
        create(self.cluster, self.client, DELETED, [LEADS], {})
        self.verdict.reach(self.use)
        self.client.close_producers()
        self.model.logs[f"{DELETED}-0"] = log
        self.cluster.semel("topic", "restore", DELETED, "--replace", "--yes")

    def recover_from_backup(self) -> None:
        """After the backup, records are written, a partition moves away from all replicas but one, and a topic is created."""
        first, backup = self.cluster.leading_controller(), self.cluster.folder / "raft.log"
        shutil.copy(first.data / "raft.log", backup)
        settings = {topic: {name: set(values) for name, values in own.items()} for topic, own in self.model.topics.items()}
        reassign(self.cluster, self.client, f"{MOVED}-0", (1, 2))
        create(self.cluster, self.client, LATE, [LEADS], {})
        self.verdict.reach(self.use)
        self.client.close_producers()
        for node in self.cluster.controllers:
            self.lose_disk(node)
        shutil.copy(backup, first.data / "raft.log")
        disks.run(*map(str, first.command()), "--recover", "--accept-loss")
        first.spawn()
        self.add_controllers(first)
        self.model.topics = settings
        del self.model.replicas[f"{LATE}-0"]
        require(lambda: sum(cause.name == "logs_set_aside" for cause in self.cluster.health()) == 3, "health names the stray logs")
        for node in self.cluster.brokers:
            strays = list(node.data.glob(f"{LATE}-0.*-stray"))
            if not any(f"{LATE}-0 plain".encode() in segment.read_bytes() for stray in strays for segment in stray.glob("*.log")):
                raise CheckError(f"{node.name} has not kept the records of a topic that the backup lacks")
            for stray in strays:
                shutil.rmtree(stray)

    def rebuild_the_metadata(self) -> None:
        """Every controller is gone, and there is no backup."""
        self.stop_all()
        for node in self.cluster.controllers:
            self.lose_disk(node)
        first, rebuilt = self.cluster.controllers[0], self.cluster.folder / "rebuilt"
        self.cluster.semel("import", *(str(node.data) for node in self.cluster.brokers), "--in-place", "--yes", "--to", str(rebuilt))
        disks.copy(rebuilt / "controller", first.data)
        first.set_quorum()
        for node in [first, *self.cluster.brokers, *self.cluster.coordinators]:
            node.spawn()
        self.add_controllers(first)
        self.cluster.semel("config", "set", "min.insync.replicas=2")
        single = {"min.insync.replicas": "1"}
        for topic, settings in (EVENTS, KEYED), (SINGLES, KEYED | single), (TABLE, COMPACTED), (MOVED, single), (TRIMMED, SMALL_SEGMENTS):
            self.cluster.semel("topic", "alter", topic, "--yes", *(f"--set={name}={value}" for name, value in settings.items()))
            self.model.topics[topic] = {name: {value} for name, value in settings.items()}
        # The manual says that they are forgotten.
        for log in self.model.logs.values():
            log.keyed.clear()
        require(lambda: any(cause.name == "logs_set_aside" for cause in self.cluster.health()), "health names the deleted topic's logs")
        for stray in self.cluster.data.glob(f"broker-*/data/{DELETED}-0.*-stray"):
            shutil.rmtree(stray)


PROCEDURES: dict[str, Callable[[Rehearsal], None]] = {
    f"procedure/{one.__name__.replace('_', '-')}": one
    for one in (Rehearsal.broker_lost_its_disk, Rehearsal.controller_lost_its_disk, Rehearsal.copy_of_the_stopped_cluster,
                Rehearsal.deleted_topic_is_replaced, Rehearsal.recover_from_backup, Rehearsal.rebuild_the_metadata)
}


def runs() -> list[Run]:
    return [Run(Scene(RUNNING, STOPPED_LAST, is_alone=False), procedure=name) for name in PROCEDURES]
