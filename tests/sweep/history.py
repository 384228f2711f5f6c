"""The data that every case begins with. It is written once, and copied at each moment at which a case can begin."""
import copy
import dataclasses
import signal
from collections.abc import Callable
from pathlib import Path

from tests.rig import CheckError
from tests.rig.nodes import Node
from tests.rig.process import stop_all

from . import disks
from .client import GROUPS, WRITERS, Client, split
from .cluster import Site, SweepCluster, require
from .model import Log, Model

# Broker 1 gets every fault. It leads some partitions, follows in others, and has the only replica of a third sort.
LEADS: tuple[int, ...] = (1, 2, 3)
FOLLOWS: tuple[int, ...] = (2, 1, 3)
SINGLE: tuple[int, ...] = (1,)
WIDTH = 7
EVENTS, SINGLES, TABLE, MOVED, DELETED, TRIMMED = "events", "singles", "table", "moved", "deleted", "trimmed"
OFFSETS_TOPIC, TRANSACTIONS_TOPIC = "__consumer_offsets", "__transaction_state"
ASSIGNMENTS: dict[str, list[tuple[int, ...]]] = {
    EVENTS: [LEADS] * WIDTH + [FOLLOWS] * WIDTH,
    SINGLES: [SINGLE] * WIDTH,
    TABLE: [LEADS, FOLLOWS],
    TRIMMED: [LEADS, FOLLOWS],
    OFFSETS_TOPIC: [LEADS, FOLLOWS],
    TRANSACTIONS_TOPIC: [LEADS, FOLLOWS],
}
# Every batch gets an index entry, and a segment is closed when its index is full: after about nine batches.
SMALL_SEGMENTS = {"index.interval.bytes": "1", "segment.index.bytes": "120"}
KEYED = SMALL_SEGMENTS | {"semel.idempotency.keys": "true"}
COMPACTED = SMALL_SEGMENTS | {"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0.01", "delete.retention.ms": "100"}
# How the cluster came to rest: broker 1 stopped last, it stopped first, or the power went.
STOPPED_LAST, STOPPED_FIRST, POWER_CUT = "stopped-last", "stopped-first", "power-cut"
# In place of those, a new cluster.
BLANK = "blank"
RECOVERY_TIMEOUT_S = 2
RESERVE = "semel-reserve"
# A transaction cannot end while one of its partitions is offline, so those with one replica have their own.
SINGLES_WRITER = "writer-of-singles"


@dataclasses.dataclass(frozen=True)
class Snapshot:
    """The disks of all nodes, and what clients had been told by then."""

    disks: Path
    model: Model
    # The numbers of the controller that led, and of the one that stopped last.
    leading_controller: int
    last_controller: int
    # Earlier copies of the disks, the oldest first. That one is of a stopped cluster.
    earlier: tuple[Path, ...]
    # The bytes that were allocated to each node's reserve. A copy does not keep those beyond a file's length.
    reserved: dict[str, int]
    # After a power cut: the disks as the nodes saw them just before it.
    unsynced: Path | None = None


def is_single(partition: str) -> bool:
    return partition.startswith(f"{SINGLES}-")


def work(client: Client, partitions: list[str], turn: int, position: str = f"{EVENTS}-0") -> None:
    """One round of every kind of write. It goes on with the partitions that take the first."""
    client.write(partitions)
    partitions = [one for one in partitions if one not in client.findings]
    first, second = turn % 2, 1 - turn % 2
    singles, replicated = [one for one in partitions if is_single(one)], [one for one in partitions if not is_single(one)]
    client.transact(WRITERS[first], replicated, "abort", (GROUPS[first], position))
    client.transact(WRITERS[second], replicated, "commit", (GROUPS[first], position))
    for end in ("abort", "commit") if singles else ():
        client.transact(SINGLES_WRITER, singles, end)
    client.commit(GROUPS[second], position)
    client.alter(EVENTS)


def insist(client: Client, writes: Callable[[], None]) -> None:
    """Without a fault a write may still time out on a busy machine. The model allows for either outcome of that one."""
    for _ in range(3):
        client.findings = {}
        writes()
        if not client.findings:
            return
        if any(finding.final for finding in client.findings.values()):
            break
        client.close_producers()
    raise CheckError(f"without a fault: {client.findings}")


def start_new(cluster: SweepCluster) -> None:
    cluster.spawn()
    require(lambda: len(cluster.run("cluster", "brokers").stdout.split('"id"')) > len(cluster.brokers), "brokers register")
    cluster.await_health()
    cluster.semel("config", "set", "min.insync.replicas=2")


def elect_preferred(cluster: SweepCluster, client: Client) -> None:
    def is_done() -> bool:
        described = client.partitions()
        if described and all(one.leader == one.replicas[0] for one in described.values()):
            return True
        cluster.run("topic", "elect-leaders", "--yes")
        return False

    require(is_done, "the preferred replicas lead")


def create(cluster: SweepCluster, client: Client, topic: str, assignment: list[tuple[int, ...]], settings: dict[str, str]) -> None:
    flags = [f"--assign={index}={','.join(map(str, replicas))}" for index, replicas in enumerate(assignment)]
    cluster.semel("topic", "create", topic, *flags, *(f"--set={name}={value}" for name, value in settings.items()))
    client.model.topics[topic] = {name: {value} for name, value in ({"min.insync.replicas": "2"} | settings).items()}
    for index, replicas in enumerate(assignment):
        client.model.logs[f"{topic}-{index}"] = Log(is_compacted=topic == TABLE)
        client.model.replicas[f"{topic}-{index}"] = set(replicas)


def reassign(cluster: SweepCluster, client: Client, partition: str, replicas: tuple[int, ...]) -> None:
    topic, index = split(partition)
    cluster.semel("topic", "reassign", topic, f"--partition={index}", f"--replicas={','.join(map(str, replicas))}", "--yes")
    require(lambda: (one := client.partitions().get(partition)) and tuple(one.replicas) == replicas, f"{partition} has moved")
    if partition in client.model.replicas:
        client.model.replicas[partition] = set(replicas)


class History:
    def __init__(self, folder: Path, site: Site, can_mount: bool) -> None:
        self.folder, self.can_mount = folder, can_mount
        self.cluster, self.model = SweepCluster(folder / "cluster", site), Model()
        self.client = Client(self.cluster, self.model)
        self.snapshots: dict[str, Snapshot] = {}
        self.earlier: list[Path] = []
        self.turn = 0

    def write(self) -> dict[str, Snapshot]:
        volume = disks.Volume(self.cluster.data) if self.can_mount else None
        try:
            self.begin()
            self.rounds(2)
            self.stop_cleanly("early", self.cluster.brokers[::-1])
            self.earlier.append(self.snapshots["early"].disks)
            self.start()
            self.rounds(2)
            self.reorganise()
            self.rounds(1)
            insist(self.client, self.leave_open)
            self.stop_cleanly(STOPPED_LAST, self.cluster.brokers[::-1])
            self.start()
            self.rounds(1)
            insist(self.client, self.leave_open)
            self.stop_cleanly(STOPPED_FIRST, self.cluster.brokers)
            if volume:
                self.start()
                self.rounds(1)
                insist(self.client, self.leave_open)
                self.cut_power(volume)
        finally:
            self.client.close()
            self.cluster.kill()
            if volume:
                volume.remove()
        return self.snapshots

    def start(self) -> None:
        self.cluster.spawn()
        self.cluster.await_health()
        self.client = Client(self.cluster, self.model)
        elect_preferred(self.cluster, self.client)

    def begin(self) -> None:
        start_new(self.cluster)
        self.cluster.run("config", "set", f"semel.unclean.recovery.timeout.ms={RECOVERY_TIMEOUT_S * 1000}")
        create(self.cluster, self.client, EVENTS, ASSIGNMENTS[EVENTS], KEYED)
        create(self.cluster, self.client, SINGLES, ASSIGNMENTS[SINGLES], KEYED | {"min.insync.replicas": "1"})
        create(self.cluster, self.client, TABLE, [(2, 3)] * 2, COMPACTED)
        create(self.cluster, self.client, TRIMMED, ASSIGNMENTS[TRIMMED], SMALL_SEGMENTS)
        create(self.cluster, self.client, MOVED, [(1, 2)], {"min.insync.replicas": "1"})
        create(self.cluster, self.client, DELETED, [LEADS], {})
        self.cluster.await_health()
        self.rounds(1, keep=False)
        for topic in TABLE, OFFSETS_TOPIC, TRANSACTIONS_TOPIC:
            for index, replicas in enumerate(ASSIGNMENTS[topic]):
                reassign(self.cluster, self.client, f"{topic}-{index}", replicas)
        elect_preferred(self.cluster, self.client)

    def partitions(self) -> list[str]:
        return list(self.model.replicas)

    def rounds(self, count: int, keep: bool = True) -> None:
        for _ in range(count):
            self.turn += 1
            # Each round commits offsets that no later one overwrites.
            insist(self.client, lambda: work(self.client, self.partitions(), self.turn, f"{EVENTS}-{self.turn}"))
        if keep and self.earlier:
            self.keep_running_copy()

    def keep_running_copy(self) -> None:
        for node in self.cluster.nodes:
            node.send(signal.SIGSTOP)
        self.earlier.append(self.folder / f"running-{len(self.earlier)}")
        for node in self.faulty_nodes():
            disks.copy(node.data.parent, self.earlier[-1] / node.name)
        for node in self.cluster.nodes:
            node.send(signal.SIGCONT)

    def faulty_nodes(self) -> list[Node]:
        return [self.cluster.brokers[0], *self.cluster.controllers, *self.cluster.coordinators]

    def reorganise(self) -> None:
        reassign(self.cluster, self.client, f"{MOVED}-0", (3, 2))
        # In the middle of a segment, so that only the log start offset hides those records.
        for topic in EVENTS, SINGLES, DELETED:
            self.cluster.semel("topic", "delete-records", topic, "--all-partitions", "--before=1", "--yes")
        for partition, log in self.model.logs.items():
            log.start = int(split(partition)[0] in (EVENTS, SINGLES, DELETED))
        for index in range(len(ASSIGNMENTS[TRIMMED])):
            self.delete_first_segment(index)
        self.rounds(1, keep=False)
        self.client.close_producers()
        self.cluster.semel("topic", "delete", DELETED, "--yes")
        del self.model.topics[DELETED], self.model.replicas[f"{DELETED}-0"]

    def delete_first_segment(self, index: int) -> None:
        partition = f"{TRIMMED}-{index}"
        first, second, *_ = sorted((self.cluster.brokers[0].data / partition).glob("*.log"))
        self.model.logs[partition].start = start = int(second.stem)
        self.cluster.semel("topic", "delete-records", TRIMMED, f"--partition={index}", f"--before={start}", "--yes")
        require(lambda: not first.exists(), f"the first segment of {partition} is deleted")

    def leave_open(self) -> None:
        """A transaction that never ends, and records behind it. Many partitions are written at once, so they go through the journal."""
        self.client.transact(WRITERS[0], [one for one in self.partitions() if not is_single(one)], "open")
        self.client.transact(SINGLES_WRITER, list(filter(is_single, self.partitions())), "open")
        for _ in range(3):
            self.client.write(self.partitions())
        self.client.commit(GROUPS[0], f"{TABLE}-0")
        self.client.commit(GROUPS[1], f"{TABLE}-0")
        self.client.alter(TABLE)

    def stop_cleanly(self, name: str, brokers: list[Node]) -> None:
        leader = self.cluster.leading_controller()
        self.client.close()
        stop_all(self.cluster.coordinators)
        for broker in brokers:
            stop_all([broker])
        last, other = (one for one in self.cluster.controllers if one is not leader)
        for controller in other, leader, last:
            stop_all([controller])
        self.keep(name, leader, last)

    def cut_power(self, volume: disks.Volume) -> None:
        leader = self.cluster.leading_controller()
        insist(self.client, lambda: self.client.write(self.partitions()))
        for node in self.cluster.nodes:
            node.send(signal.SIGSTOP)
        disks.copy(self.cluster.data, unsynced := self.folder / "unsynced")
        volume.cut_power()
        self.cluster.kill()
        volume.restore_power()
        self.keep(POWER_CUT, leader, leader, unsynced)

    def keep(self, name: str, leader: Node, last: Node, unsynced: Path | None = None) -> None:
        disks.copy(self.cluster.data, self.folder / name)
        reserved = {node.name: path.stat().st_blocks * 512 for node in self.cluster.nodes if (path := node.data / RESERVE).exists()}
        self.snapshots[name] = Snapshot(self.folder / name, copy.deepcopy(self.model), leader.number, last.number, tuple(self.earlier),
                                        reserved, unsynced)
