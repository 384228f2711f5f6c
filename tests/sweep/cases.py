"""The cases, and which of them share one run of a cluster."""
import dataclasses
from collections.abc import Iterator

from tests.rig.nodes import BROKER, CONTROLLER

from .history import ASSIGNMENTS, DELETED, EVENTS, FOLLOWS, LEADS, POWER_CUT, SINGLES, STOPPED_FIRST, STOPPED_LAST
from .kinds import CUT, EIO, ENOSPC, FAULTS, KINDS, MOMENTS, RUNNING, STOPPED, Kind

# What the node with the fault is. LAST has stopped last, and starts first, alone. SINGLE has the only replica.
LEADER, FOLLOWER, LAST, SINGLE = "leader", "follower", "last", "single"
ROLES = (LEADER, FOLLOWER, LAST, SINGLE)


@dataclasses.dataclass(frozen=True)
class Case:
    kind: Kind
    fault: str
    role: str
    moment: str

    @property
    def name(self) -> str:
        return f"{self.kind.name}/{self.fault}/{self.role}/{self.moment}"

    def reason_against(self) -> str | None:
        if self.role == SINGLE and (self.kind.role != BROKER or self.kind.topic not in (None, EVENTS)):
            return "only plain topics have partitions with one replica here"
        if self.role != LEADER and self.kind.role not in (BROKER, CONTROLLER):
            return "coordinators do not replicate their files"
        if self.role == LAST and self.moment == RUNNING:
            return "a running node has not stopped"
        if self.role == LEADER and self.moment == STOPPED and self.kind.role == BROKER:
            return "leadership goes to the broker that stops last"
        if self.role == FOLLOWER and self.moment == CUT and self.kind.topic == DELETED:
            return "a deleted topic has no leader"
        return self.kind.reason_against(self.fault, self.moment)

    @property
    def needs_mount(self) -> bool:
        return self.moment == CUT or (self.fault == ENOSPC and not self.kind.pattern)

    @property
    def scene(self) -> Scene:
        """For a controller or coordinator any scene of that moment will do."""
        if self.moment == RUNNING:
            return Scene(RUNNING, STOPPED_LAST, is_alone=False)
        if self.moment == CUT:
            return Scene(CUT, POWER_CUT, is_alone=self.role == LAST and self.kind.role == BROKER)
        is_last = self.role != FOLLOWER and self.kind.role == BROKER
        return Scene(STOPPED, STOPPED_LAST if is_last else STOPPED_FIRST, is_alone=is_last)

    @property
    def takes_broker(self) -> bool:
        """Whether it is about a whole log directory. One I/O error can fail that, or mark it as full."""
        return self.kind.role == BROKER and (self.kind.topic is None or self.fault in (EIO, ENOSPC))

    def goes_with(self, other: Case) -> bool:
        """Whether one log directory can have both."""
        are_lists = self.kind.is_offset_list and other.kind.is_offset_list and self.fault not in (EIO, ENOSPC)
        return self.fault == other.fault and (self.kind is other.kind or are_lists)

    def partitions(self) -> list[str]:
        """Those in which broker 1 has this role."""
        if self.kind.topic == DELETED:
            return [f"{DELETED}-0"]
        if self.role == SINGLE:
            return [f"{SINGLES}-{index}" for index in range(len(ASSIGNMENTS[SINGLES]))]
        fitting = (LEADS, FOLLOWS) if self.role == LAST or self.moment == STOPPED else (LEADS,) if self.role == LEADER else (FOLLOWS,)
        return [f"{topic}-{index}" for topic in ([self.kind.topic] if self.kind.topic else ASSIGNMENTS)
                for index, replicas in enumerate(ASSIGNMENTS[topic]) if replicas in fitting]


@dataclasses.dataclass(frozen=True)
class Scene:
    moment: str
    snapshot: str
    # Whether broker 1 starts before the others.
    is_alone: bool


@dataclasses.dataclass
class Run:
    """Cases with at most one fault for each partition, for the controllers, and for each coordinator.

    A fault of a whole log directory is the only one of its broker. It is several cases, as that broker has every role at once.
    """

    scene: Scene
    # Each with the partition whose file is damaged, if it is a partition's.
    cases: list[tuple[Case, str | None]] = dataclasses.field(default_factory=list)
    # In place of cases, the name of a procedure of the manual that is rehearsed.
    procedure: str | None = None
    # In place of cases, the names of faults of one kind of object in the object store.
    objects: list[str] = dataclasses.field(default_factory=list)

    def names(self) -> list[str]:
        return [self.procedure] if self.procedure else self.objects or [case.name for case, _ in self.cases]

    def admit(self, case: Case) -> bool:
        if case.scene != self.scene and (case.kind.role == BROKER or case.moment != self.scene.moment):
            return False
        rivals = [(other, place) for other, place in self.cases if other.kind.role == case.kind.role]
        if rivals and case.kind.role != BROKER:
            return False
        if any((case.takes_broker or other.takes_broker) and not case.goes_with(other) for other, _ in rivals):
            return False
        # A shard's checkpoint could hide the damage of its log, or the other way round.
        if any(is_shard(one) and two.kind.role not in (BROKER, CONTROLLER)
               for other, _ in self.cases for one, two in ((case, other), (other, case))):
            return False
        taken = {place for _, place in rivals}
        free = [one for one in case.partitions() if one not in taken] if case.kind.topic else [None]
        if free:
            self.cases.append((case, free[0]))
        return bool(free)


def is_shard(case: Case) -> bool:
    return (case.kind.topic or "").startswith("__")


def combinations() -> Iterator[Case]:
    return (Case(kind, fault, role, moment) for kind in KINDS for fault in FAULTS for role in ROLES for moment in MOMENTS)


def pack(cases: list[Case]) -> list[Run]:
    runs: list[Run] = []
    for case in cases:
        # From the end, so that controllers and coordinators join the runs with the fewest cases.
        if not any(run.admit(case) for run in (runs if case.kind.role == BROKER else reversed(runs))):
            runs.append(Run(case.scene))
            runs[-1].admit(case)
    return runs
