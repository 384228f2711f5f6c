"""A batch listener of Spring Kafka's, in the transactions of its container."""
from pathlib import Path

from tests.rig import jvm
from tests.suites.runner.ecosystem import PROGRAMS, Ecosystem
from tests.suites.runner.trial import Trial


class Spring(Ecosystem):
    def fetch(self, home: Path) -> None:
        artifacts = [f"org.springframework.kafka:spring-kafka:{self.version}", jvm.LOGGER]
        jvm.build(home, PROGRAMS / "SpringCopy.java", artifacts, self.log(home))

    def start(self, trial: Trial) -> None:
        trial.start_tool(jvm.command(trial.home, f"-Dbootstrap={self.start_copy(trial)}", "SpringCopy"))


SUITE = Spring(about="Spring Kafka", version="4.2.1")
