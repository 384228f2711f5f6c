"""A consume-transform-produce loop with KafkaJS."""
from pathlib import Path

from tests.rig import run
from tests.suites.runner.ecosystem import PROGRAMS, Ecosystem
from tests.suites.runner.trial import Trial


class KafkaJs(Ecosystem):
    def fetch(self, home: Path) -> None:
        done = home / f"fetched-{self.version}"
        if not done.exists():
            run.must(["npm", "install", "--silent", "--no-audit", "--no-fund", "--no-save", "--ignore-scripts", "--prefix", home,
                      f"kafkajs@{self.version}"], self.log(home))
            done.touch()

    def start(self, trial: Trial) -> None:
        trial.start_tool(["node", PROGRAMS / "kafkajs/copy.cjs", self.start_copy(trial)], {"NODE_PATH": str(trial.home / "node_modules")})


SUITE = KafkaJs(about="KafkaJS", version="2.2.4")
