"""The cases of the object store. One run has the faults of one kind of object in turn, and puts the object back after each."""
import dataclasses
import json
import random
import shutil
import time
from collections.abc import Callable
from pathlib import Path

from tests.rig import CheckError
from tests.rig.process import stop_all
from tests.rig.store import Directory

from .cases import Run, Scene
from .cluster import require
from .faults import damage
from .history import BLANK, EVENTS, KEYED, LEADS, SINGLE, create, insist, reassign, start_new, work
from .kinds import CONTENT, DELETE, RUNNING, TRUNCATED
from .trial import Outcome, Trial

# The object gets the content of another of its kind.
SWAPPED = "swapped"
BATCHES, MANIFEST, PAGE, CUT, DATA, CLAIM = "tiered-batches", "tiered-manifest", "tiered-page", "backup-cut", "backup-data", "claim"
# Under the cluster's prefix.
PATTERNS = {BATCHES: "tiered/*/*/*.batches", MANIFEST: "tiered/*/*/*.manifest", PAGE: "tiered/*/*/*.page", CUT: "backup/cuts/*",
            DATA: "backup/data/*", CLAIM: "claims/*"}
TIERED = "tiered"
# The second has objects with the same offsets and sizes, to be swapped in.
PARTITIONS = [f"{TIERED}-0", f"{TIERED}-1"]
OBJECTS_PER_PAGE = 512
# Data objects are read by ranges, and no range has the header.
DATA_HEADER_BYTES = 8


def runs(is_named: Callable[[str], bool]) -> list[Run]:
    # Only the name of a claim is read.
    faults = {kind: [DELETE] if kind == CLAIM else [*CONTENT, DELETE, SWAPPED] for kind in PATTERNS}
    names = ([name for fault in faults[kind] if is_named(name := f"bucket/{kind}/{fault}")] for kind in PATTERNS)
    return [Run(Scene(RUNNING, BLANK, is_alone=False), objects=chosen) for chosen in names if chosen]


class ObjectTrial(Trial):
    passed = 0

    @property
    def bucket(self) -> Path:
        return self.cluster.folder / "bucket"

    @property
    def kind(self) -> str:
        return self.run.objects[0].split("/")[1]

    def outcomes(self) -> list[Outcome]:
        return [dataclasses.replace(one, failure=None) if at < self.passed else one for at, one in enumerate(super().outcomes())]

    def play(self) -> None:
        self.begin()
        for name in self.run.objects:
            self.try_fault(name)
            self.verdict.reach(self.use)
            self.inspect()
            if unknown := [path for path in self.bucket.glob("[!.]*/**/[!.]*")
                           if path.is_file() and not any(map(path.match, PATTERNS.values()))]:
                raise CheckError(f"the bucket has objects of a kind without cases: {unknown[:5]}")
            self.passed += 1

    def begin(self) -> None:
        self.cluster.configure(Directory(self.cluster.folder).settings() | {"remote.log.manager.task.interval.ms": 100})
        start_new(self.cluster)
        create(self.cluster, self.client, EVENTS, [LEADS], KEYED)
        settings = {"remote.storage.enable": "true", "local.retention.ms": "1", "segment.ms": "1", "min.insync.replicas": "1"}
        create(self.cluster, self.client, TIERED, [LEADS, LEADS], settings)
        self.verdict.reach(self.use)
        insist(self.client, lambda: work(self.client, PARTITIONS, 0))
        if self.kind == PAGE:
            # Syncing three replicas of so many segments would take most of the run.
            for partition in PARTITIONS:
                reassign(self.cluster, self.client, partition, SINGLE)
            for _ in range(OBJECTS_PER_PAGE):
                # A batch that is later by more than segment.ms begins a segment, and so an object.
                time.sleep(0.002)
                insist(self.client, lambda: self.client.write(PARTITIONS))
            require(self.is_offloaded, "the page's records are uploaded")
            for partition in PARTITIONS:
                reassign(self.cluster, self.client, partition, LEADS)
        self.take_cut()

    def objects(self, kind: str) -> list[Path]:
        return sorted(path for path in self.bucket.glob(f"*/{PATTERNS[kind]}") if not path.name.startswith("."))

    def is_offloaded(self) -> bool:
        """Whether every replica has one segment, which begins after the last record."""
        return all(int(segment.stem) >= self.model.logs[partition].end
                   for partition in PARTITIONS for segment in self.cluster.data.glob(f"broker-*/data/{partition}/*.log"))

    def take_cut(self, is_wanted: Callable[[int], bool] = lambda _: True) -> int:
        """Backups are on only for this long, so that nothing repairs an object before it is judged. Returns the cut's number."""
        since, wanted = time.time() * 1000, list[int]()

        def is_taken() -> bool:
            listed = json.loads(self.cluster.run("backup", "list", f"--from={self.bucket.as_uri()}").stdout or "[]")
            wanted.extend(cut["cut"] for cut in listed[-1:] if cut["time_ms"] > since and is_wanted(cut["cut"]))
            return bool(wanted)

        self.cluster.semel("config", "set", "semel.backup.interval.ms=500", "--yes")
        require(is_taken, "there is a new, intact cut")
        self.cluster.semel("config", "set", "semel.backup.interval.ms=0", "--yes")
        return wanted[0]

    def refusal(self, action: str, cut: int) -> str:
        """What `semel backup ACTION` prints if it fails."""
        target = self.cluster.folder / "restored"
        flags = [f"--to={target}", "--offset-gap=0"] if action == "restore" else []
        done = self.cluster.run("backup", action, f"--from={self.bucket.as_uri()}", f"--cut={cut}", *flags)
        shutil.rmtree(target, ignore_errors=True)
        if done.returncode not in (0, 1):
            raise CheckError(f"semel backup {action} ends with {done.returncode}: {done.stderr}")
        return done.stdout + done.stderr if done.returncode else ""

    def choose(self) -> tuple[Path, Path, int]:
        """An object, another of its kind, and a cut that needs all of the first."""
        require(self.is_offloaded, "the tiered records have left the brokers' disks")
        earlier, cut = self.objects(DATA), self.take_cut()
        found = self.objects(self.kind)
        if self.kind == DATA:
            target = max(set(found) - set(earlier), key=lambda path: path.stat().st_size)
            return target, max(earlier, key=lambda path: path.stat().st_size), field(target, 0)
        if self.kind == CUT:
            return next(path for path in found if field(path, 0) == cut), found[0], cut
        if self.kind == CLAIM:
            return found[0], found[-1], cut
        target, twin = (self.listed([path for path in self.objects(MANIFEST) if path.parent.name == index]) for index in "01")
        return target, twin, cut

    def listed(self, manifests: list[Path]) -> Path:
        """The newest manifest, or an object in the middle of it."""
        newest = max(manifests, key=lambda path: (field(path, 3), field(path, 2)))
        named = [path for path in (newest, *map(newest.with_name, newest.read_text().splitlines())) if path.match(PATTERNS[self.kind])]
        return named[len(named) // 2]

    def try_fault(self, name: str) -> None:
        (target, other, cut), fault = self.choose(), name.rpartition("/")[2]
        content = target.read_bytes()
        self.cluster.note(f"{name}: {target}")
        if fault == DELETE:
            target.unlink()
        elif fault == SWAPPED:
            shutil.copyfile(other, target)
        else:
            self.cluster.note(damage(target, fault, random.Random(f"{self.seed} {name}"), DATA_HEADER_BYTES * (self.kind == DATA)))
        if self.kind in (MANIFEST, PAGE):
            if refusal := self.refusal("verify", cut) or self.refusal("restore", cut):
                raise CheckError(f"a list can be rebuilt from the objects' names, and the cut fails without it: {refusal}")
            self.remove_restored()
        elif self.kind != CLAIM:
            # Nothing but its own object has a cut's name.
            self.check_refusals(cut, str(cut) if (self.kind, fault) == (CUT, DELETE) else target.name)
        if self.kind not in (CUT, DATA):
            self.check_reads(target)
        # Brokers find other damage to data only as fast as they read the backup again.
        elif self.kind == CUT or fault in (DELETE, TRUNCATED):
            self.take_cut(lambda later: not self.refusal("verify", later))
        target.write_bytes(content)
        if refusal := self.refusal("verify", cut):
            raise CheckError(f"the object is back, and the cut still fails: {refusal}")

    def check_refusals(self, cut: int, culprit: str) -> None:
        for action in ("verify", "restore"):
            if culprit not in (refusal := self.refusal(action, cut)):
                raise CheckError(f"semel backup {action} does not report {culprit}: {refusal or 'it succeeds'}")
        self.remove_restored()

    def remove_restored(self) -> None:
        """A restore copies tiered objects to the prefix of its new cluster."""
        for prefix in self.bucket.glob("[!.]*"):
            if not (prefix / "backup").exists():
                shutil.rmtree(prefix)

    def check_reads(self, target: Path) -> None:
        """A reader stops at lost records, and health names their object. Without any other object it reads everything."""
        def is_right() -> bool:
            self.client.findings, self.client.timeout = {}, 2
            self.client.read(dict.fromkeys(PARTITIONS))
            for partition, finding in self.client.findings.items():
                if finding.final or "stands still" not in finding.text:
                    raise CheckError(f"{partition}: {finding.text}")
            if self.kind != BATCHES:
                return not self.client.findings
            is_reported = any(one.name == "tiered_read_failing" and target.name in one.message for one in self.cluster.health())
            return is_reported and list(self.client.findings) == PARTITIONS[:1]

        # The next leader has nothing in its cache.
        leader = self.cluster.brokers[self.client.partitions()[PARTITIONS[0]].leader - 1]
        stop_all([leader])
        leader.spawn()
        require(is_right, "a read stops and health names the object" if self.kind == BATCHES else "all records can be read")
        insist(self.client, lambda: self.client.write(PARTITIONS))


def field(path: Path, index: int) -> int:
    return int(path.name.split("_")[index])
