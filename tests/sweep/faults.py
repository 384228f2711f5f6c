"""Does to a file what a case says."""
import errno
import random
import shutil
from pathlib import Path

from tests.rig import CheckError
from tests.rig.nodes import Node

from . import disks
from .cases import Case
from .history import DELETED, RESERVE, Snapshot
from .kinds import DELETE, EIO, EMPTY, ENOSPC, FLIPS, OLDER, SNAPSHOT, TRUNCATED, ZEROED

SECTOR = 512
# A flip falls within so many bytes of its place.
WINDOW = 24


class Fault:
    """One fault on one node."""

    def __init__(self, case: Case, partition: str | None, node: Node, snapshot: Snapshot) -> None:
        self.case, self.partition, self.node, self.snapshot = case, partition, node, snapshot
        self.rules = node.log.with_suffix(".rules")
        self.volume: disks.Volume | None = None

    def prepare(self, launcher: Path) -> None:
        """Before the node's data is put in place."""
        if self.case.fault == ENOSPC and not self.case.kind.pattern:
            self.volume = disks.Volume(self.node.data.parent)
        elif self.case.fault in (EIO, ENOSPC) and not self.rules.exists():
            self.rules.write_text("")
            self.node.launcher += [str(launcher), str(self.rules)]

    def folder(self) -> Path:
        if self.case.kind.topic == DELETED:
            return next(self.node.data.glob(f"{self.partition}.*"))
        return self.node.data / (self.partition or "")

    def target(self) -> Path:
        kind, files = self.case.kind, self.case.kind.files(self.folder())
        if self.case.fault == OLDER and not files:
            files = [self.folder() / old.name for copy in self.snapshot.earlier for old in kind.files(self.in_copy(copy, self.folder()))]
        if not files:
            raise CheckError(f"{self.folder()} has no {kind.pattern}")
        if kind.is_last:
            # The active segment may have just begun.
            return ([one for one in files if one.exists() and one.stat().st_size] or files)[-1]
        closed = files[:-1] or files
        changed = [one for one in closed if self.case.fault == OLDER and self.older(one) is not None]
        return changed[-1] if changed else closed[min(2, len(closed) - 1)]

    def in_copy(self, copy: Path, path: Path) -> Path:
        found = copy / path.relative_to(self.node.data.parents[1])
        # The directory of a deleted topic had another name then.
        is_renamed = self.case.kind.topic == DELETED and path != self.folder() and not found.parent.exists()
        return found.parent.with_name(str(self.partition)) / path.name if is_renamed else found

    def older(self, path: Path) -> bytes | None:
        now = path.read_bytes() if path.exists() else None
        versions = (old.read_bytes() for copy in self.snapshot.earlier if (old := self.in_copy(copy, path)).exists())
        return next((version for version in versions if version != now), None)

    def inject(self, seed: int) -> str:
        """Returns what was done."""
        fault, kind = self.case.fault, self.case.kind
        if self.volume:
            if not self.node.is_running() and (reserved := self.snapshot.reserved.get(self.node.name)):
                disks.run("fallocate", "--keep-size", f"--length={reserved}", self.node.data / RESERVE)
            self.volume.fill()
            return f"filled {self.node.data.parent}"
        if fault in (EIO, ENOSPC):
            # Also the files of that kind that are made later, and the temporary file by which one is replaced.
            pattern = f"{self.target()}" if kind.pattern.endswith(("*.log", "[01]")) else f"{self.folder() / kind.pattern}*"
            with self.rules.open("a") as rules:
                print(errno.EIO if fault == EIO else errno.ENOSPC, pattern, file=rules)
            return f"{fault} for {pattern}"
        self.write_back()
        path = self.target()
        if not kind.pattern:
            self.replace_directory(path)
        elif fault == DELETE:
            path.unlink()
        elif fault == OLDER and "seal" in kind.name:
            self.put_names_back()
        else:
            return f"{fault} {path}: {self.change(path, random.Random(f'{seed} {self.case.name}'))}"
        return f"{fault} {path}"

    def write_back(self) -> None:
        """Gives a file that is missing or empty after a power cut its latest content: neither its writes nor its removal were synced."""
        if not self.snapshot.unsynced or not self.case.kind.pattern or self.case.fault == OLDER:
            return
        path = self.target() if self.case.kind.files(self.folder()) else None
        if path and path.stat().st_size:
            return
        folders = [self.in_copy(copy, self.folder()) for copy in (*self.snapshot.earlier, self.snapshot.unsynced)]
        places = {old: self.folder() / old.relative_to(folder) for folder in folders for old in self.case.kind.files(folder)}
        # If its content came and went between two copies, the latest file of its kind takes its place.
        if latest := max(reversed(places), key=lambda old: (old.stat().st_size > 0, places[old] == path), default=None):
            shutil.copy(latest, path or places[latest])

    def replace_directory(self, path: Path) -> None:
        # By a rename, as a running node goes on writing there.
        gone = path.rename(self.node.data.parent / f"gone-{path.name}")
        shutil.rmtree(gone, ignore_errors=True)
        if self.case.fault == EMPTY:
            path.mkdir(exist_ok=True)
        elif self.case.fault == OLDER:
            disks.copy(self.in_copy(self.snapshot.earlier[int(self.case.kind.name == SNAPSHOT)], path), path)

    def put_names_back(self) -> None:
        for path in self.case.kind.files(self.folder()):
            path.unlink()
        for old in self.case.kind.files(self.in_copy(self.snapshot.earlier[0], self.folder())):
            (self.folder() / old.name).touch()

    def change(self, path: Path, draw: random.Random) -> str:
        """In place, so that a node which has the file open sees it."""
        fault = self.case.fault
        if fault == OLDER:
            # A file that no copy has was empty once.
            return f"{path.write_bytes(self.older(path) or b'')} bytes"
        return damage(path, fault, draw)

    def repair(self) -> None:
        """The disk works again, and has room."""
        if self.volume:
            self.volume.relieve()
        elif self.rules.exists():
            self.rules.write_text("")

    def remove(self) -> None:
        if self.volume:
            self.volume.remove()


def damage(path: Path, fault: str, draw: random.Random, unread: int = 0) -> str:
    """Flips, zeroes or truncates. A flip spares the first `unread` bytes. Returns what was done."""
    with path.open("r+b", buffering=0) as file:
        content = file.read()
        # Space that is only allocated holds nothing.
        used = len(content.rstrip(b"\0\n")) if content.endswith((bytes(WINDOW), b"\n")) else len(content)
        if not (used := used or len(content)):
            raise CheckError(f"{path} is empty")
        if fault == TRUNCATED:
            file.truncate(used // 2)
            return f"to {used // 2} of {used} bytes"
        if fault == ZEROED:
            at = file.seek(used // 2 // SECTOR * SECTOR)
            file.write(bytes(min(SECTOR, len(content) - at)))
            return f"the sector at {at} of {used} bytes"
        window = max(1, min(WINDOW, used // 3))
        at = file.seek(max(unread, FLIPS.index(fault) * (used - window) // 2) + draw.randrange(window))
        # A low bit leaves a digit a digit, so that a text still parses.
        bit = draw.randrange(3)
        file.write(bytes([content[at] ^ 1 << bit]))
        return f"bit {bit} of byte {at} of {used}"
