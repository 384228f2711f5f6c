"""Kafka Connect with an exactly-once source: the lines of a file that grows."""
from pathlib import Path

from tests.suites.runner import connect
from tests.suites.runner.ecosystem import Ecosystem
from tests.suites.runner.trial import Flow, Trial
from tests.suites.runner.witness import Witness

FILE_CONNECTOR = "org.apache.kafka:connect-file:4.3.1"


class Lines:
    def __init__(self, file: Path) -> None:
        self.file = file
        file.touch()

    def write(self, numbers: range) -> None:
        with self.file.open("a") as file:
            file.writelines(f"{number}\n" for number in numbers)

    def flush(self) -> None:
        """Each write closes the file."""


class Connect(Ecosystem):
    def fetch(self, home: Path) -> None:
        connect.fetch(home, FILE_CONNECTOR, self.log(home))

    def start(self, trial: Trial) -> None:
        trial.cluster = trial.start_brokers()
        witness, lines = Witness(trial.cluster.bootstrap), Lines(trial.work / "numbers.txt")
        witness.create("out")
        trial.add_flow(Flow(lines, witness, "out"))
        connect.start_source(trial, {"connector.class": "FileStreamSource", "file": str(lines.file), "topic": "out"})


SUITE = Connect(about="Kafka Connect, file source", version=connect.VERSION)
