"""A consume-transform-produce loop with sarama."""
import re
from pathlib import Path

from suitelib import run
from suitelib.ecosystem import PROGRAMS, Ecosystem
from suitelib.trial import Trial

MODULE = PROGRAMS / "sarama"


class Sarama(Ecosystem):
    def fetch(self, home: Path) -> None:
        run.must(["go", "build", "-buildvcs=false", "-o", home / "copy", "."], self.log(home), cwd=MODULE)

    def start(self, trial: Trial) -> None:
        trial.start_tool([trial.home / "copy", self.start_copy(trial)])


SUITE = Sarama(about="sarama", version=re.findall(r"IBM/sarama v(\S+)", (MODULE / "go.mod").read_text())[0])
