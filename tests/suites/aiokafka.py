"""A consume-transform-produce loop with aiokafka."""
import sys
from pathlib import Path

from tests.rig import run
from tests.suites.runner.ecosystem import PROGRAMS, Ecosystem
from tests.suites.runner.trial import Trial


class Aiokafka(Ecosystem):
    def fetch(self, home: Path) -> None:
        if not (home / f"packages/aiokafka-{self.version}.dist-info").exists():
            run.must([sys.executable, "-m", "pip", "install", "--quiet", "--upgrade", "--target", home / "packages",
                      f"aiokafka=={self.version}"], self.log(home))

    def start(self, trial: Trial) -> None:
        trial.start_tool([sys.executable, PROGRAMS / "aiokafka_copy.py", self.start_copy(trial)],
                         {"PYTHONPATH": str(trial.home / "packages")})


SUITE = Aiokafka(about="aiokafka", version="0.15.0")
