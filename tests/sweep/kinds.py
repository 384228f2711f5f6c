"""Every kind of stored file, and the faults that are left out for it, each with its reason."""
import dataclasses
import fnmatch
import re
from collections.abc import Iterator, Mapping
from pathlib import Path

from tests.rig.nodes import BROKER, CONTROLLER, COORDINATORS

from .history import DELETED, EVENTS, OFFSETS_TOPIC, TABLE, TRANSACTIONS_TOPIC, TRIMMED

FLIPS = ("flip-start", "flip-middle", "flip-end")
ZEROED, TRUNCATED, DELETE, OLDER, EIO, ENOSPC, EMPTY = "zeroed", "truncated", "deleted", "older", "eio", "enospc", "empty"
CONTENT = (*FLIPS, ZEROED, TRUNCATED)
FAULTS = (*CONTENT, DELETE, OLDER, EIO, ENOSPC, EMPTY)
RUNNING, STOPPED, CUT = "running", "stopped", "power-cut"
MOMENTS = (RUNNING, STOPPED, CUT)

# From a fault, or a fault and a moment, to the reason why it is left out.
Reasons = Mapping[str | tuple[str, str], str]


def without(faults: tuple[str, ...], reason: str, *moments: str) -> dict[str | tuple[str, str], str]:
    return {(fault, moment): reason for fault in faults for moment in moments or MOMENTS}


@dataclasses.dataclass(frozen=True, eq=False)
class Kind:
    name: str
    role: str
    # Of its name in a node's data directory, or in the directory of a partition of `topic`. Empty: that directory itself.
    pattern: str
    topic: str | None = None
    # Which of several gets the fault, the latest, or one in the middle.
    is_last: bool = True
    left_out: Reasons = dataclasses.field(default_factory=dict)
    # Whether it serves lookups, so that readers must also begin in the middle of the log.
    is_index: bool = False
    # Whether it is one of a log directory's lists, mostly of offsets. None is made from another, so they are damaged in the same run.
    is_offset_list: bool = False

    def reason_against(self, fault: str, moment: str) -> str | None:
        if self.pattern and fault == EMPTY:
            return "it is no directory"
        if not self.pattern and fault in CONTENT:
            return "a directory has no bytes"
        if fault == ENOSPC and (self.topic if not self.pattern else moment != RUNNING):
            return "a node that starts on a full disk finds it full for all files: those are the cases of its directory"
        if fault == EIO and self.topic and not self.pattern:
            return "each of its files has that case"
        return self.left_out.get((fault, moment))

    def files(self, folder: Path) -> list[Path]:
        """The latest comes last. Files that are written in turn do not say so by their names."""
        files = sorted(folder.glob(self.pattern)) if self.pattern else [folder]
        return sorted(files, key=lambda one: one.stat().st_mtime_ns) if self.pattern.endswith("[01]") else files


DAMAGE = (*CONTENT, DELETE, OLDER)
IMMUTABLE = without((OLDER,), "it is written once, so it has no older version")
NOT_WRITTEN = without((ENOSPC,), "it is not written again")
READ_AT_START = without(DAMAGE, "only a start reads it: the damage is overwritten, or is that after a stop", RUNNING)
REPLACED = READ_AT_START | without((EIO,), "a running node only writes it, and ENOSPC fails that write too", RUNNING)
ONLY_WRITTEN_AT_START = READ_AT_START | without((EIO, ENOSPC), "a running node does not use it", RUNNING)
LOCK = without((*CONTENT, OLDER, EIO, ENOSPC), "it is empty, and is neither read nor written") | without(
    (DELETE,), "a start makes it, as on a new disk", STOPPED, CUT)
RESERVE = without((*CONTENT, OLDER), "its content means nothing") | without(
    (DELETE, EIO), "it is made again each second, after a start as at any time", STOPPED, CUT)
SEAL = without((*CONTENT, EIO, ENOSPC), "it is empty: its name is its content")
READ_AT_RESTORE = without((*DAMAGE, EIO), "only a restore reads it, which finds the same after a stop", RUNNING)
SAME_IO = without((EIO, ENOSPC), "logs do their I/O alike in every topic")

# A log directory whose older version was copied while its broker ran. That of the others is from a clean stop.
SNAPSHOT = "log-directory-snapshot"

KINDS = [
    Kind("active-segment", BROKER, "*.log", EVENTS),
    Kind("closed-segment", BROKER, "*.log", EVENTS, is_last=False, left_out=NOT_WRITTEN),
    Kind("offset-index", BROKER, "*.index", EVENTS, is_last=False, is_index=True),
    Kind("time-index", BROKER, "*.timeindex", EVENTS, is_last=False, is_index=True),
    Kind("transaction-index", BROKER, "*.txnindex", EVENTS, is_last=False, is_index=True),
    Kind("digests", BROKER, "*.digests", EVENTS),
    Kind("producer-snapshot", BROKER, "*.snapshot", EVENTS, left_out=IMMUTABLE),
    Kind("producer-snapshot-copy", BROKER, "semel-producers-*", TRIMMED, left_out=IMMUTABLE | NOT_WRITTEN),
    Kind("leader-epochs", BROKER, "leader-epoch-checkpoint", EVENTS, left_out=REPLACED),
    Kind("partition-metadata", BROKER, "partition.metadata", EVENTS, left_out=IMMUTABLE | ONLY_WRITTEN_AT_START),
    Kind("key-run", BROKER, "*.keys", EVENTS, left_out=IMMUTABLE),
    Kind("key-manifest", BROKER, "semel-keys", EVENTS),
    Kind("segment-seal", BROKER, "semel-seal-[0-9]*", EVENTS, left_out=SEAL),
    Kind("head-seal", BROKER, "semel-seal-head-*", EVENTS, left_out=SEAL),
    Kind("first-segment-seal", BROKER, "semel-seal-first-*", TRIMMED, left_out=SEAL),
    Kind("last-segment-seal", BROKER, "semel-seal-last-*", EVENTS, left_out=SEAL),
    Kind("snapshot-seal", BROKER, "semel-seal-snapshot-*", EVENTS, left_out=SEAL),
    Kind("epochs-seal", BROKER, "semel-seal-epochs-*", EVENTS, left_out=SEAL),
    Kind("partition-directory", BROKER, "", EVENTS),
    Kind("compacted-segment", BROKER, "00000000000000000000.log", TABLE),
    Kind("first-copy", BROKER, "semel-first-copy", TABLE, left_out=IMMUTABLE | NOT_WRITTEN),
    Kind("offsets-segment", BROKER, "*.log", OFFSETS_TOPIC, left_out=SAME_IO),
    Kind("transactions-segment", BROKER, "*.log", TRANSACTIONS_TOPIC, left_out=SAME_IO),
    Kind("deleted-topic-segment", BROKER, "*.log", DELETED, left_out=SAME_IO | READ_AT_RESTORE),
    Kind("deleted-topic-start", BROKER, "semel-set-aside", DELETED, left_out=IMMUTABLE | NOT_WRITTEN | READ_AT_RESTORE),
    Kind("deleted-topic-start-copy", BROKER, "semel-start-*", DELETED, left_out=SEAL | IMMUTABLE | READ_AT_RESTORE),
    Kind("synced-ends", BROKER, "semel-synced", left_out=without((*CONTENT, DELETE, EIO), "a clean stop removes it", STOPPED)
         | without(DAMAGE, "only a start after a crash reads it", RUNNING)),
    Kind("journal", BROKER, "semel-journal-[01]", left_out=without((*CONTENT, DELETE, EIO), "a clean stop removes it", STOPPED)
         | without(DAMAGE, "only a start after a crash reads it", RUNNING)),
    Kind("clean-shutdown", BROKER, ".kafka_cleanshutdown", left_out=without((*CONTENT, DELETE, EIO), "a start removes it", RUNNING, CUT)
         | without((OLDER,), "a stop overwrites it", RUNNING)),
    Kind("meta-properties", BROKER, "meta.properties", left_out=IMMUTABLE | ONLY_WRITTEN_AT_START),
    Kind("recovery-points", BROKER, "recovery-point-offset-checkpoint", left_out=REPLACED, is_offset_list=True),
    Kind("log-starts", BROKER, "log-start-offset-checkpoint", left_out=REPLACED, is_offset_list=True),
    Kind("high-watermarks", BROKER, "replication-offset-checkpoint", left_out=REPLACED, is_offset_list=True),
    Kind("cleaner-offsets", BROKER, "cleaner-offset-checkpoint", left_out=REPLACED, is_offset_list=True),
    Kind("metadata-index", BROKER, "metadata-index-checkpoint", left_out=REPLACED),
    Kind("deleted-topic-ends", BROKER, "semel-ends", left_out=REPLACED | IMMUTABLE, is_offset_list=True),
    Kind("retention-settings", BROKER, "semel-retention", left_out=REPLACED, is_offset_list=True),
    Kind("manifest", BROKER, "semel-checkpoint-[01]", left_out=READ_AT_START),
    Kind("broker-reserve", BROKER, "semel-reserve", left_out=RESERVE),
    Kind("broker-lock", BROKER, ".lock", left_out=LOCK),
    Kind("log-directory", BROKER, ""),
    Kind(SNAPSHOT, BROKER, "", left_out=without((DELETE, EIO, ENOSPC, EMPTY), "that is a case of log-directory")),
    Kind("raft-log", CONTROLLER, "raft.log"),
    Kind("raft-synced", CONTROLLER, "raft.synced"),
    Kind("controller-reserve", CONTROLLER, "semel-reserve", left_out=RESERVE),
    Kind("controller-format", CONTROLLER, "conf", left_out=IMMUTABLE | ONLY_WRITTEN_AT_START),
    Kind("controller-lock", CONTROLLER, ".lock", left_out=LOCK),
    Kind("controller-directory", CONTROLLER, ""),
]
for _role in COORDINATORS:
    _short = _role.removesuffix("-coordinator")
    KINDS += [
        Kind(f"{_short}-checkpoints", _role, "*/db"),
        Kind(f"{_short}-checkpoints-config", _role, "*/conf", left_out=IMMUTABLE | ONLY_WRITTEN_AT_START),
        Kind(f"{_short}-checkpoints-snapshot", _role, "*/snap.*", left_out=IMMUTABLE | ONLY_WRITTEN_AT_START),
        Kind(f"{_short}-checkpoints-lock", _role, "*.lock", left_out=LOCK),
        Kind(f"{_short}-checkpoints-directory", _role, ""),
    ]

# What a listing may show though it has no cases.
WITHOUT_CASES = {
    r".*\.(tmp|deleted|cleaned)": "a start deletes it unread",
    r"\w+\.opening": "it is empty, and makes a coordinator delete its checkpoints, which has its cases",
    r"(.*/)?semel-tiered-cache": "it is empty, and is removed as soon as it is open",
    r"[^/]*-delete/.*": "it is being deleted",
    r"[^/]*-truncated/.*|.*-damaged|.*\.foreign": "it is set aside for the operator, and no node reads it",
    r".*/semel-(corrupt-ranges|truncated)": "only a fault makes it, so its damage would be a second one",
    r".*/semel-compaction-swap|.*\.swap": "it exists only while compaction replaces segments, which the log's crash tests cover",
}


def unknown_files(role: str, data: Path) -> Iterator[str]:
    """The files in a node's data directory that are of no kind."""
    for path in data.rglob("*"):
        name = str(path.relative_to(data))
        if not path.is_file() or any(re.fullmatch(pattern, name) for pattern in WITHOUT_CASES):
            continue
        patterns = [f"*/{kind.pattern}" if kind.topic else kind.pattern for kind in KINDS if kind.role == role and kind.pattern]
        if not any(fnmatch.fnmatchcase(name, pattern) for pattern in patterns):
            yield name
