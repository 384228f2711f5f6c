"""Shows that a trial can fail: a copier with a planted fault must get the verdict that names it."""
from tests.rig import ROOT
from tests.suites.runner.ecosystem import PROGRAMS, Ecosystem
from tests.suites.runner.trial import Trial
from tests.suites.runner.witness import TrialError

VERDICTS = {"loses": "lost", "doubles": "doubled", "reorders": "out of order"}


class Controls(Ecosystem):
    def start(self, trial: Trial) -> None:
        trial.start_tool([ROOT / ".tools/clients/bin/python", PROGRAMS / "faulty_copy.py", self.start_copy(trial), trial.work.name])

    def verify(self, trial: Trial) -> str:
        try:
            counts = super().verify(trial)
        except TrialError as error:
            if VERDICTS[trial.work.name] not in str(error):
                raise
            return f"noticed: {error}"
        raise TrialError(f"the fault was not noticed: {counts}")


SUITE = Controls(about="copiers with planted faults", version="1", cases=tuple(VERDICTS))
