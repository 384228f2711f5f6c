"""A consume-transform-produce loop with sarama."""
import re
from pathlib import Path

from tests.rig import run
from tests.suites.runner.ecosystem import PROGRAMS, Ecosystem
from tests.suites.runner.trial import Trial

MODULE = PROGRAMS / "sarama"


class Sarama(Ecosystem):
    def fetch(self, home: Path) -> None:
        run.must(["go", "build", "-buildvcs=false", "-o", home / "copy", "."], self.log(home), cwd=MODULE)

    def start(self, trial: Trial) -> None:
        trial.start_tool([trial.home / "copy", self.start_copy(trial)])


SUITE = Sarama(about="sarama", version=re.findall(r"IBM/sarama v(\S+)", (MODULE / "go.mod").read_text())[0])
