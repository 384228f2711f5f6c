"""Gives each job a history and then one run after another, and prints what became of them."""
import collections
import contextlib
import dataclasses
import functools
import multiprocessing
import multiprocessing.connection
import os
import shutil
import signal
import time
from collections.abc import Callable
from pathlib import Path

from tests.rig import CheckError
from tests.rig.wait import wait_for

from . import disks
from .cases import Run
from .cluster import Site, free_site
from .history import BLANK, History, Snapshot
from .kinds import unknown_files
from .model import Model
from .objects import ObjectTrial
from .procedures import Rehearsal
from .trial import Outcome, Trial

# For a client that hangs. Everything else has a timeout of its own.
RUN_TIMEOUT_S = 600


@dataclasses.dataclass(frozen=True)
class Plan:
    runs: list[Run]
    folder: Path
    seed: int
    jobs: int
    can_mount: bool
    keep: bool
    verbose: bool
    # The file to which each result is added, in the format of tests/checks.sh.
    passed: Path | None

    @property
    def launcher(self) -> Path:
        return self.folder / "failing-io"


class Task:
    """A process with its own process group, since librdkafka can abort on the bytes of a damaged batch and leave nodes behind."""

    def __init__(self, folder: Path, action: Callable[[], object]) -> None:
        self.folder, self.begin = folder, time.monotonic()
        self.pipe, theirs = multiprocessing.Pipe(duplex=False)

        def work() -> None:
            os.setpgid(0, 0)
            try:
                theirs.send(action())
            except CheckError as error:
                theirs.send(str(error))

        self.process = multiprocessing.get_context("fork").Process(target=work)
        self.process.start()
        theirs.close()

    def is_over(self) -> bool:
        return self.pipe.poll() or time.monotonic() - self.begin > RUN_TIMEOUT_S

    def end(self) -> object:
        """What the action returned, or a text that says why it did not."""
        result: object = None
        with contextlib.suppress(EOFError):
            result = self.pipe.recv() if self.pipe.poll() else "it does not end"
        assert self.process.pid
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self.process.pid, signal.SIGKILL)
        self.process.kill()
        self.process.join()
        if result is None:
            # The next run has the same ports.
            wait_for(self.has_no_nodes, 5)
        for image in self.folder.glob("*/*.ext4"):
            disks.remove(image)
        return "the client's process has crashed" if result is None else result

    def has_no_nodes(self) -> bool:
        try:
            os.killpg(self.process.pid or 0, 0)
        except ProcessLookupError:
            return True
        return False


def write_history(folder: Path, site: Site, can_mount: bool) -> dict[str, Snapshot]:
    history = History(folder, site, can_mount)
    snapshots = history.write()
    copies = {one for snapshot in snapshots.values() for one in (snapshot.disks, *snapshot.earlier)}
    unknown = {f"{node.role}: {Path(name).name}" for node in history.cluster.nodes for one in copies
               for name in unknown_files(node.role, one / node.data.relative_to(history.cluster.data))}
    if unknown:
        raise CheckError(f"these files are of a kind without cases; add it to tests/sweep/kinds.py: {sorted(unknown)}")
    return snapshots


def play(plan: Plan, run: Run, snapshot: Snapshot, folder: Path, site: Site) -> list[Outcome]:
    trial = Rehearsal if run.procedure else ObjectTrial if run.objects else Trial
    return trial(run, snapshot, folder, site, plan.launcher, plan.seed).outcomes()


class Job:
    def __init__(self, plan: Plan, number: int, site: Site) -> None:
        self.plan, self.site, folder = plan, site, plan.folder / f"history-{number}"
        self.snapshots = {BLANK: Snapshot(folder, Model(), 0, 0, (), {})}
        self.run: Run | None = None
        needs_history = any(run.scene.snapshot != BLANK for run in plan.runs)
        self.task = Task(folder, functools.partial(write_history, folder, self.site, plan.can_mount) if needs_history else dict)

    def begin(self, number: int, run: Run) -> None:
        self.run, folder = run, self.plan.folder / f"run-{number}"
        self.task = Task(folder, functools.partial(play, self.plan, run, self.snapshots[run.scene.snapshot], folder, self.site))

    def end(self) -> list[Outcome]:
        result = self.task.end()
        if isinstance(result, dict):
            self.snapshots |= result
            return []
        if not self.run:
            raise CheckError(f"the history in {self.task.folder}: {result}")
        outcomes = result if isinstance(result, list) else [Outcome(name, str(result), (), False) for name in self.run.names()]
        self.show(outcomes)
        if self.plan.passed:
            with self.plan.passed.open("a") as passed:
                passed.writelines(f"FAILED {one.case}\n" if one.failure else f"{one.case}\n" for one in outcomes)
        if not self.plan.keep and not any(one.failure for one in outcomes):
            shutil.rmtree(self.task.folder)
        return outcomes

    def show(self, outcomes: list[Outcome]) -> None:
        reasons: dict[str, list[str]] = collections.defaultdict(list)
        for one in outcomes:
            if one.failure:
                reasons[one.failure].append(one.case)
            elif self.plan.verbose:
                notes = [f"{time.monotonic() - self.task.begin:.0f} s", *one.remedies]
                notes += ["loss reported"] * one.is_loss_reported + ["the file was not touched"] * one.is_idle
                print(f"ok {one.case}: {', '.join(notes)}", flush=True)
        for reason, cases in reasons.items():
            print(f"FAILED {' '.join(cases)}\n  {reason}\n  logs: {self.task.folder}", flush=True)


def run(plan: Plan) -> bool:
    """Whether every case has passed."""
    begin = time.monotonic()
    disks.run("cc", "-std=gnu23", "-O2", "-Wall", "-o", plan.launcher, Path(__file__).with_name("failing_io.c"))
    waiting = collections.deque(enumerate(plan.runs))
    jobs: list[Job] = []
    outcomes: list[Outcome] = []
    try:
        jobs.extend(Job(plan, number, free_site()) for number in range(min(plan.jobs, len(plan.runs))))
        while jobs:
            multiprocessing.connection.wait([job.task.pipe for job in jobs], timeout=5)
            for job in [job for job in jobs if job.task.is_over()]:
                jobs.remove(job)
                outcomes += job.end()
                if waiting:
                    job.begin(*waiting.popleft())
                    jobs.append(job)
    finally:
        for job in jobs:
            job.task.end()
    passed = [one for one in outcomes if not one.failure]
    explained = collections.Counter(cause for one in outcomes for cause in one.explained)
    print(f"sweep: explain was run for {explained.total()} failures", *(f"{n} {cause}" for cause, n in explained.most_common()), sep="; ")
    print(f"sweep: {len(passed)} of {len(outcomes)} cases passed, in {len(plan.runs)} runs and {time.monotonic() - begin:.0f} s with seed "
          f"{plan.seed}; {sum(bool(one.remedies) for one in passed)} in runs that needed the operator, "
          f"{sum(one.is_loss_reported for one in passed)} with a reported loss in the only replica")
    return len(passed) == len(outcomes)
