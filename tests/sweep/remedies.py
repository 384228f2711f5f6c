"""An operator who does what `semel cluster health` says, and nothing else."""
import collections
import shutil
import time

from tests.rig import CheckError
from tests.rig.cluster import Cause
from tests.rig.nodes import CONTROLLER, Node
from tests.rig.process import stop_all

from .client import Client, split
from .cluster import SweepCluster
from .faults import Fault
from .history import RECOVERY_TIMEOUT_S, is_single
from .kinds import ENOSPC

# How long the cluster gets to repair itself before a remedy is taken that gives data up.
GRACE_S = RECOVERY_TIMEOUT_S + 1
NEEDS_ELECTION = ("election_needed", "truncation_refused")
NODE_IS_DOWN = ("broker_fenced", "broker_unreachable", "controller_unreachable", "coordinator_unreachable", "shards_without_owner")


def last_words(node: Node) -> str:
    return " | ".join(node.output().splitlines()[-2:])


class Operator:
    def __init__(self, cluster: SweepCluster, client: Client, faults: list[Fault]) -> None:
        self.cluster, self.client, self.faults = cluster, client, faults
        self.done: list[str] = []
        self.restarts: collections.Counter[str] = collections.Counter()
        self.since: dict[tuple[str, str], float] = {}

    def observe(self, causes: list[Cause]) -> None:
        self.since = {(one.name, one.subject): self.since.get((one.name, one.subject), time.monotonic()) for one in causes}

    def has_lasted(self, cause: Cause) -> bool:
        return time.monotonic() - self.since[cause.name, cause.subject] > GRACE_S

    def node_of(self, cause: Cause) -> Node | None:
        """The node that a cause is about."""
        words = cause.subject.replace("coordinators", "coordinator").split()[:2]
        return next((one for one in self.cluster.nodes if "-".join(words) in (one.name, one.role)), None)

    def has_lost_directory(self, node: Node) -> bool:
        """What a running broker writes into an emptied directory has no topic id, and is set aside when it is next opened."""
        return any(fault.node is node and fault.case.name.startswith("partition-directory/") for fault in self.faults)

    def due(self, causes: list[Cause]) -> Cause | None:
        """The cause whose remedy is next. Nodes and disks come before anything that gives data up."""
        for cause in causes:
            node = self.node_of(cause)
            if node and cause.name == "disk_full" and f"free space on {node.name}" not in self.done:
                return cause
            if node and (cause.name == "disk_failed" or (cause.name in NODE_IS_DOWN and not node.is_running())):
                return cause
            if node and cause.name == "logs_set_aside" and self.has_lasted(cause) and self.has_lost_directory(node):
                return cause
        if any(cause.name in NODE_IS_DOWN for cause in causes):
            return None
        return next((cause for cause in causes if cause.name in NEEDS_ELECTION and self.has_lasted(cause)), None)

    def act(self, cause: Cause) -> None:
        self.cluster.note(f"the operator reads: {cause}; remedy: {cause.remedy}")
        self.since.clear()
        node = self.node_of(cause)
        if cause.name in NEEDS_ELECTION:
            self.elect_uncleanly(cause)
        elif node and cause.name == "disk_full":
            self.repair(node)
            self.done.append(f"free space on {node.name}")
        elif node and cause.name == "logs_set_aside":
            for stray in node.data.glob("*-stray"):
                shutil.rmtree(stray)
            self.done.append(f"delete the stray logs of {node.name}")
        elif node:
            self.restart(node)

    def repair(self, node: Node) -> None:
        for fault in self.faults:
            if fault.node is node:
                fault.repair()

    def restart(self, node: Node) -> None:
        """First on its repaired disk, and if that does not help, on a new one."""
        own = [fault for fault in self.faults if fault.node is node]
        # A controller's reserve is of no use if a file gets no space however much is free.
        must_run = any(fault.case.fault == ENOSPC and (fault.volume or node.role != CONTROLLER) for fault in own)
        if not node.is_running() and (not own or must_run):
            raise CheckError(f"{node.name} has ended{' on a full disk' if own else ''}: {last_words(node)}")
        stop_all([node])
        self.repair(node)
        self.restarts[node.name] += 1
        if self.restarts[node.name] > 2:
            raise CheckError(f"{node.name} fails on a new disk too: {last_words(node)}")
        if self.restarts[node.name] == 2:
            shutil.rmtree(node.data, ignore_errors=True)
            if node.role == CONTROLLER:
                node.set_quorum(join=[one for one in self.cluster.controllers if one is not node])
        self.done.append(f"{'restart' if self.restarts[node.name] == 1 else 'replace the disk of'} {node.name}")
        node.spawn()

    def elect_uncleanly(self, cause: Cause) -> None:
        """Only a partition with one replica may lose records by it."""
        named = cause.affected or {name for name, one in self.client.partitions().items() if one.leader < 0}
        for topic in sorted({split(partition)[0] for partition in named}):
            done = self.cluster.run("topic", "elect-leaders", topic, "--unclean", "--yes")
            self.cluster.note(f"unclean election in {topic}: {' '.join((done.stdout + done.stderr).split())}")
            if f"unclean election in {topic}" not in self.done:
                self.done.append(f"unclean election in {topic}")
        for partition in filter(is_single, named):
            self.client.model.logs[partition].accept_loss()
