"""One run of a cluster: the history's data with the faults of some cases, and what became of each."""
import copy
import dataclasses
import itertools
import re
import shutil
import time
from pathlib import Path

from tests.rig import CheckError
from tests.rig.nodes import BROKER, CONTROLLER, Node
from tests.rig.presets import ELECTION_TIMEOUT_S, SESSION_TIMEOUT_S
from tests.rig.process import stop_all
from tests.rig.wait import wait_for

from . import disks
from .cases import FOLLOWER, LAST, LEADER, Case, Run
from .client import METADATA, Client
from .cluster import TIMEOUT_S, Site, SweepCluster, metric, require
from .faults import Fault
from .history import DELETED, EVENTS, LEADS, RECOVERY_TIMEOUT_S, Snapshot, elect_preferred, insist, work
from .kinds import CUT, EIO, ENOSPC, RUNNING, unknown_files
from .remedies import Operator
from .verdict import Verdict


@dataclasses.dataclass(frozen=True)
class Outcome:
    case: str
    # None: it has passed.
    failure: str | None
    # What the operator had to do in that run.
    remedies: tuple[str, ...]
    # Whether a partition with one replica has lost records or stays damaged, as health has reported.
    is_loss_reported: bool
    # Whether it is a case of I/O errors in which the node never touched such a file.
    is_idle: bool = False
    # The first cause of each failure that `semel explain` was run for. Only the first outcome of a run has them.
    explained: tuple[str, ...] = ()


class Trial:
    def __init__(self, run: Run, snapshot: Snapshot, folder: Path, site: Site, launcher: Path, seed: int) -> None:
        self.run, self.snapshot, self.launcher, self.seed = run, snapshot, launcher, seed
        self.scrubs = any(partition or (case.moment == RUNNING and case.kind.role == BROKER) for case, partition in run.cases)
        self.cluster = SweepCluster(folder, site, self.scrubs)
        self.broker = self.cluster.brokers[0]
        self.model = copy.deepcopy(snapshot.model)
        self.client = Client(self.cluster, self.model)
        self.faults: list[Fault] = []
        for case, partition in run.cases:
            node = self.node_for(case)
            if partition or all(fault.case.kind is not case.kind for fault in self.faults):
                self.faults.append(Fault(case, partition, node, snapshot))
        self.owned = {case: [partition] if partition else case.partitions() for case, partition in run.cases if case.kind.role == BROKER}
        self.operator = Operator(self.cluster, self.client, self.faults)
        self.verdict = Verdict(self.cluster, self.client, self.operator, {one for own in self.owned.values() for one in own})
        self.turn = 0

    def node_for(self, case: Case) -> Node:
        if case.kind.role != CONTROLLER:
            return next(node for node in self.cluster.nodes if node.role == case.kind.role)
        leader, last = self.snapshot.leading_controller, self.snapshot.last_controller
        follower = next(one.number for one in self.cluster.controllers if one.number not in (leader, last))
        return self.cluster.controllers[{LEADER: leader, FOLLOWER: follower, LAST: last}[case.role] - 1]

    def outcomes(self) -> list[Outcome]:
        failure = None
        try:
            self.play()
        except CheckError as error:
            failure = str(error)
            self.cluster.note(f"FAILED: {failure}")
        finally:
            self.cluster.kill()
            self.client.close()
            for fault in self.faults:
                fault.remove()
        lost = self.verdict.reported | {name for name, log in self.model.logs.items() if log.forgiven}
        outcomes = [] if self.run.cases else [Outcome(name, failure, tuple(self.operator.done), bool(lost)) for name in self.run.names()]
        for case, _ in self.run.cases:
            own = self.owned.get(case, [])
            reason = next((self.verdict.failed[one] for one in own if one in self.verdict.failed), failure)
            outcomes.append(Outcome(case.name, reason, tuple(self.operator.done), bool(lost.intersection(own)), self.is_idle(case)))
        outcomes[0] = dataclasses.replace(outcomes[0], explained=tuple(self.verdict.auditor.counts.elements()))
        return outcomes

    def is_idle(self, case: Case) -> bool:
        node = self.node_for(case)
        has_rules = node.log.with_suffix(".rules").exists()
        return has_rules and node.log.exists() and b"failing-io: refused" not in node.log.read_bytes()

    def play(self) -> None:
        for fault in self.faults:
            fault.prepare(self.launcher)
        disks.copy(self.snapshot.disks, self.cluster.data)
        if self.run.scene.moment == RUNNING:
            self.damage_while_running()
        else:
            self.inject()
            self.start()
        if any(fault.case.kind.topic == DELETED for fault in self.faults):
            self.restore_topic()
        self.await_scrub()
        self.verdict.reach(self.use)
        self.promote()
        self.inspect()

    def inspect(self) -> None:
        for node in self.cluster.nodes:
            # sled panics on a store that it cannot open. Coordinators catch that, and delete their checkpoints.
            if panic := re.search(r"panicked at (?!\S*/sled-).*\n.*", node.log.read_text(errors="replace")):
                raise CheckError(f"{node.name} has panicked: {' '.join(panic[0].splitlines())}")
            if unknown := sorted(unknown_files(node.role, node.data)):
                raise CheckError(f"{node.name} has files of a kind without cases: {unknown[:5]}")

    def inject(self) -> None:
        for fault in self.faults:
            self.cluster.note(f"{fault.case.name}: {fault.inject(self.seed)}")

    def damage_while_running(self) -> None:
        self.cluster.spawn()
        self.cluster.await_health()
        for fault in self.faults:
            if fault.node.role == CONTROLLER and (self.cluster.leading_controller() is fault.node) != (fault.case.role == LEADER):
                self.make_lead(fault.node if fault.case.role == LEADER else self.other_controllers(fault.node)[0])
                self.cluster.await_health()
        elect_preferred(self.cluster, self.client)
        insist(self.client, lambda: self.client.write(self.verdict.partitions()))
        self.inject()
        self.verdict.reach(self.use)
        self.await_scrub()
        self.verdict.reach(self.nothing)
        # What is damaged may be in memory too, and a deleted file may still be open.
        damaged = [node for node in self.cluster.nodes if any(fault.node is node for fault in self.faults)]
        self.cluster.note(f"restarting {[node.name for node in damaged]}")
        for node in reversed(damaged):
            stop_all([node])
            node.spawn()

    def start(self) -> None:
        for fault in self.faults:
            if fault.node.role == CONTROLLER and fault.case.role == LAST:
                fault.node.spawn()
                wait_for(lambda: metric(fault.node, "process_threads") or not fault.node.is_running(), TIMEOUT_S)  # noqa: B023
                # Long enough to stand for election.
                time.sleep(2 * ELECTION_TIMEOUT_S)
        for node in self.cluster.nodes:
            if not node.child and (node.role != BROKER or node is self.broker or not self.run.scene.is_alone):
                node.spawn()
        if self.run.scene.is_alone:
            # Until it leads, or the controllers have had the time to decide against that.
            limit = RECOVERY_TIMEOUT_S + 1 + (SESSION_TIMEOUT_S if self.run.scene.moment == CUT else 0)
            wait_for(lambda: not self.broker.is_running() or self.leads_all(), limit)
            self.cluster.note("starting the other brokers")
            for node in self.cluster.brokers[1:]:
                node.spawn()

    def leads_all(self) -> bool:
        described = self.client.partitions()
        return bool(described) and all(one.leader == self.broker.number for name, one in described.items()
                                       if self.broker.number in one.replicas and self.verdict.is_judged(name))

    def await_scrub(self) -> None:
        """Until a whole pass has been made since the damage."""
        if not any(fault.partition and fault.case.fault not in (EIO, ENOSPC) for fault in self.faults):
            return
        levels: list[float] = []

        def has_passed() -> bool:
            levels.append(metric(self.broker, "semel_log_scrubbed_bytes_total"))
            # The counter stands still between two passes.
            rests = {level for level, later in itertools.pairwise(levels) if level == later}
            return len(rests) > 2 or not self.broker.is_running()

        # A broker whose directory has failed reads nothing.
        wait_for(has_passed, 6)

    def restore_topic(self) -> None:
        self.verdict.reach(self.nothing)
        self.cluster.semel("topic", "restore", DELETED, "--yes")
        self.model.topics[DELETED] = {}
        self.model.replicas[f"{DELETED}-0"] = set(LEADS)

    def nothing(self, _: list[str]) -> None:
        """Health alone."""

    def use(self, partitions: list[str]) -> None:
        """Writes of every kind, and then everything is read."""
        self.turn += 1
        self.client.repeat(partitions)
        work(self.client, [one for one in partitions if one not in self.client.findings], self.turn)
        self.client.check_metadata()
        self.client.check_offsets()
        self.client.read(dict.fromkeys(partitions))

    def use_and_search(self, partitions: list[str]) -> None:
        self.use(partitions)
        indexed = [one for case, own in self.owned.items() if case.kind.is_index for one in own if one in partitions]
        offsets = {one: list(self.model.logs[one].expected()) for one in indexed}
        while offsets := {one: rest for one, rest in offsets.items() if rest and one not in self.client.findings}:
            targets = {one: rest.pop() for one, rest in offsets.items()}
            self.client.look_up(targets)
            if len(next(iter(offsets.values()))) % 3 == 0:
                self.client.read(dict(targets))

    def promote(self) -> None:
        """That the other replicas serve the model says nothing of the damaged one, so that one is made the leader."""
        has_broker = any(fault.node is self.broker for fault in self.faults)
        controllers = [fault.node for fault in self.faults if fault.node.role == CONTROLLER]
        if not controllers and not self.scrubs and (not has_broker or self.leads_all()):
            return
        for node in controllers:
            self.make_lead(node)
        for _ in range(4):
            if has_broker and not self.leads_all():
                self.cluster.note("making broker 1 the leader")
                self.cluster.run("topic", "elect-leaders", "--yes")
                stop_all([self.cluster.brokers[1]])
                self.cluster.brokers[1].spawn()
            if any(fault.partition and fault.partition.startswith("__") for fault in self.faults):
                # A shard's log is read only when the shard is loaded.
                stop_all(self.cluster.coordinators)
                for node in self.cluster.coordinators:
                    shutil.rmtree(node.data)
                    node.spawn()
            self.verdict.reach(self.use_and_search)
            if not has_broker or wait_for(self.leads_all, 1):
                return
        for name, one in self.client.partitions().items():
            if self.broker.number in one.replicas and one.leader != self.broker.number and self.verdict.is_judged(name):
                self.verdict.fail(name, "the damaged replica is in sync, and cannot be made the leader")

    def other_controllers(self, node: Node) -> list[Node]:
        return [one for one in self.cluster.controllers if one is not node]

    def make_lead(self, node: Node) -> None:
        """A controller wins the election against one whose log is shorter."""
        if (leader := self.cluster.leading_controller()) is node:
            return
        self.cluster.note(f"making {node.name} the leader")
        behind = next(one for one in self.other_controllers(node) if one is not leader)
        stop_all([behind])

        def is_written() -> bool:
            self.client.findings.pop(METADATA, None)
            self.client.alter(EVENTS)
            return METADATA not in self.client.findings or not node.is_running()

        require(is_written, f"{node.name} and one other controller take a change")
        stop_all([leader])
        behind.spawn()
        require(lambda: not node.is_running() or self.cluster.leading_controller() is node, f"{node.name} leads")
        leader.spawn()
