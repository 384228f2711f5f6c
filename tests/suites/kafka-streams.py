"""A Kafka Streams topology in exactly-once mode, which copies each record's headers to two records."""
from pathlib import Path

from tests.rig import jvm
from tests.suites.runner.ecosystem import PROGRAMS, Ecosystem
from tests.suites.runner.trial import Trial


class Streams(Ecosystem):
    def fetch(self, home: Path) -> None:
        jvm.build(home, PROGRAMS / "StreamsCopy.java", [f"org.apache.kafka:kafka-streams:{self.version}", jvm.LOGGER], self.log(home))

    def start(self, trial: Trial) -> None:
        trial.start_tool(jvm.command(trial.home, "StreamsCopy", self.start_copy(trial), trial.work / "state"))


SUITE = Streams(about="Kafka Streams", version="4.3.2")
