"""A batch listener of Spring Kafka's, in the transactions of its container."""
from pathlib import Path

from suitelib import jvm
from suitelib.ecosystem import PROGRAMS, Ecosystem
from suitelib.trial import Trial


class Spring(Ecosystem):
    def fetch(self, home: Path) -> None:
        artifacts = [f"org.springframework.kafka:spring-kafka:{self.version}", jvm.LOGGER]
        jvm.build(home, PROGRAMS / "SpringCopy.java", artifacts, self.log(home))

    def start(self, trial: Trial) -> None:
        trial.start_tool(jvm.command(trial.home, f"-Dbootstrap={self.start_copy(trial)}", "SpringCopy"))


SUITE = Spring(about="Spring Kafka", version="4.2.1")
