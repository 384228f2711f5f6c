"""Suites of the tools around Kafka. Each is one trial: a subclass says how to fetch and start its tool."""
import dataclasses
import shutil
from collections.abc import Iterator, Sequence
from pathlib import Path

from tests.rig import ROOT, run

from .suite import FAILED, PASSED, Suite
from .trial import Flow, Trial
from .witness import TrialError, Witness, Writer

PROGRAMS = ROOT / "tests/suites/ecosystem"


@dataclasses.dataclass
class Ecosystem(Suite):
    """By default the tool copies the topic `in` to `out` in transactions, and there are three kills."""

    own_brokers: bool = True
    cases: tuple[str, ...] = ("kills",)

    is_trial = True

    def fetch(self, home: Path) -> None:
        """Fetches and builds the tool; quick when that is done."""

    def start(self, trial: Trial) -> None:
        """Starts the tool, and what else it needs."""
        raise NotImplementedError

    def start_copy(self, trial: Trial) -> str:
        """Starts brokers with a flow from `in` to `out`. Returns their addresses."""
        trial.cluster = trial.start_brokers(self.settings)
        witness = Witness(trial.cluster.bootstrap)
        witness.create("in")
        witness.create("out")
        trial.add_flow(Flow(Writer(witness, "in"), witness, "out"))
        return str(trial.cluster.bootstrap)

    def is_midway(self, trial: Trial) -> bool:
        """Whether the tool has written output that it has not committed."""
        return trial.in_transaction()

    def disturb(self, trial: Trial) -> None:
        """Kills the tool, then the broker, then both, each time in the middle of its work."""
        trial.progress()
        trial.freeze(lambda: self.is_midway(trial))
        trial.kill(tool=True)
        trial.progress()
        trial.until("a moment to kill the broker", lambda: self.is_midway(trial))
        trial.kill(broker=True)
        trial.progress()
        trial.freeze(lambda: self.is_midway(trial))
        trial.kill(tool=True, broker=True)

    def verify(self, trial: Trial) -> str:
        """Raises TrialError, or returns the counts."""
        return "; ".join(trial.check_exactly_once(flow) for flow in trial.flows)

    def prepare(self, home: Path) -> None:
        home.mkdir(parents=True, exist_ok=True)
        run.must([ROOT / "scripts/tools", "python"], self.log(home))
        self.fetch(home)

    def tests(self, home: Path, bootstrap: str, only: Sequence[str]) -> Iterator[tuple[str, str, str]]:
        """`bootstrap` names the peer."""
        if bootstrap not in ("semel", "kafka"):
            raise SystemExit(f"suites: {self.name} kills its brokers, so it starts them itself and takes no --at")
        for case in (case for case in self.cases if not only or case in only):
            work = home / bootstrap / case
            shutil.rmtree(work, ignore_errors=True)
            work.mkdir(parents=True)
            try:
                with Trial(home, work, bootstrap, self.nodes) as trial:
                    outcome = PASSED, self.run_trial(trial)
            except TrialError as error:
                outcome = FAILED, f"{error} (logs: {work.relative_to(ROOT)})"
            yield case, *outcome

    def outcomes(self, home: Path, bootstrap: str, only: Sequence[str]) -> Iterator[tuple[str, str, str]]:
        """A wrong count gets no second try."""
        return self.tests(home, bootstrap, only)

    def run_trial(self, trial: Trial) -> str:
        self.start(trial)
        self.disturb(trial)
        trial.drain()
        counts = self.verify(trial)
        trial.note("passed")
        return f"{counts}; kills: {trial.tool_kills} of the tool, {trial.broker_kills} of the broker; {trial.restarts} other restarts"
