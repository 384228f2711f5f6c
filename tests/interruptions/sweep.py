"""Lists the steps of a scene in a first run, and then runs each step with each signal."""
import fnmatch
import itertools
import random
import shutil
import signal
import tempfile
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from tests.rig import CheckError

from .trial import FIRST, TWICE, Interruption, Outcome, Scene, Trial

SIGNALS = {one.name: one for one in (signal.SIGINT, signal.SIGTERM, signal.SIGKILL)}
# Each case reads all that its cluster has stored.
CASES_PER_CLUSTER = 40


@dataclass(frozen=True)
class Choice:
    """Which cases of a scene to run, and what to show of them."""

    steps: Sequence[str] = ()
    signals: Sequence[str] = tuple(SIGNALS)
    sample: int | None = None
    seed: int = 1
    keep: bool = False
    verbose: bool = False


class Sweep:
    """The cases of one scene."""

    def __init__(self, scene: Scene, launcher: Path, choice: Choice) -> None:
        self.scene, self.launcher, self.choice = scene, launcher, choice
        self.trial: Trial | None = None
        self.counts: Counter[str] = Counter()
        self.exit_s, self.uses = 0.0, 0

    def run(self) -> Counter[str]:
        try:
            listed = self.attempt([Interruption("", signal.SIGTERM)])
            for case in self.cases(listed.steps) if listed else ():
                if outcome := self.attempt(case):
                    self.counts["passed" if outcome.is_reached else "not reached"] += 1
        finally:
            self.discard()
        steps = len(listed.steps) if listed else 0
        print(f"{self.scene}: {steps} steps; {summary(self.counts)}; slowest exit {self.exit_s:.1f} s", flush=True)
        return self.counts

    def cases(self, steps: list[str]) -> list[list[Interruption]]:
        draw, signals = random.Random(f"{self.choice.seed} {self.scene}"), [SIGNALS[name] for name in self.choice.signals]
        chosen = [step for step in steps if matches(step, self.choice.steps)]
        if not chosen:
            print(f"FAILED {self.scene}: no step has such a name. The steps are: {', '.join(steps)}")
            self.counts["failed"] += 1
        cases = [[Interruption(*pair)] for pair in itertools.product(chosen, signals)]
        if self.scene.moment == TWICE:
            cases = [[*case, Interruption(draw.choice(steps), draw.choice(signals))] for case in cases]
        if not self.choice.sample or self.choice.sample >= len(cases):
            return cases
        # One from each stretch of the steps.
        bounds = [len(cases) * index // self.choice.sample for index in range(self.choice.sample + 1)]
        return [draw.choice(cases[start:end]) for start, end in itertools.pairwise(bounds)]

    def attempt(self, case: list[Interruption]) -> Outcome | None:
        name = f"{self.scene}: {', then '.join(map(str, case))}"
        if not self.trial:
            self.trial, self.uses = Trial(self.scene, Path(tempfile.mkdtemp(dir=self.launcher.parent)), self.launcher), 0
        try:
            outcome = self.trial.run(case)
        except (CheckError, OSError) as error:
            print(f"FAILED {name}\n  {error}\n  logs: {self.trial.cluster.folder}", flush=True)
            self.counts["failed"] += 1
            self.discard(keep=True)
            return None
        if self.choice.verbose:
            print(f"{'ok' if outcome.is_reached else 'not reached'} {name}, exit after {outcome.exit_s:.1f} s", flush=True)
        self.exit_s, self.uses = max(self.exit_s, outcome.exit_s), self.uses + 1
        if self.scene.moment == FIRST or self.uses == CASES_PER_CLUSTER:
            self.discard()
        return outcome

    def discard(self, keep: bool = False) -> None:
        if self.trial:
            self.trial.close()
            if not keep and not self.choice.keep:
                shutil.rmtree(self.trial.cluster.folder)
        self.trial = None


def matches(name: str, patterns: Sequence[str]) -> bool:
    return any(fnmatch.fnmatchcase(name, f"*{pattern}*") for pattern in patterns or [""])


def summary(counts: Counter[str]) -> str:
    return ", ".join(f"{counts[result]} {result}" for result in ("passed", "not reached", "failed"))
