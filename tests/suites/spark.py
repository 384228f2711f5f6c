"""Spark's structured streaming, with two queries that read `in`. The file sink promises each record once. The Kafka sink has no
transactions and promises it at least once: a record may be repeated once for each restart that replays its batch, and no other."""
import json
from collections import Counter
from pathlib import Path

from tests.rig import jvm
from tests.suites.runner.count import check_count
from tests.suites.runner.ecosystem import PROGRAMS, Ecosystem
from tests.suites.runner.trial import Trial
from tests.suites.runner.witness import PARTITIONS, TrialError

OPENS = ("java.lang", "java.lang.invoke", "java.net", "java.nio", "java.util", "java.util.concurrent", "sun.nio.ch", "sun.util.calendar")


def last_batch(folder: Path) -> int:
    return max((int(file.name) for file in folder.glob("[0-9]*")), default=-1)


def unfinished(checkpoint: Path) -> set[int]:
    """The numbers of the batch that a query has planned and not committed, if that is not its first."""
    batch = last_batch(checkpoint / "offsets")
    if batch < 1 or batch == last_batch(checkpoint / "commits"):
        return set()
    begin, end = (json.loads((checkpoint / f"offsets/{id}").read_text().splitlines()[-1])["in"] for id in (batch - 1, batch))
    return {offset * PARTITIONS + int(partition) for partition in end for offset in range(begin[partition], end[partition])}


def in_files(folder: Path) -> list[int]:
    """The numbers in the files that the sink's log lists, which are those that Spark's readers take."""
    logs = (folder / "_spark_metadata").glob("[0-9]*")
    names = {Path(json.loads(line)["path"]).name for log in logs for line in log.read_text().splitlines()[1:]}
    return [int(line) for name in names for line in (folder / name).read_text().split()]


class Spark(Ecosystem):
    replays: Counter[int]

    def fetch(self, home: Path) -> None:
        artifacts = [f"org.apache.spark:spark-{name}_2.13:{self.version}" for name in ("sql", "sql-kafka-0-10")]
        jvm.build(home, PROGRAMS / "SparkCopy.java", artifacts, self.log(home))

    def start(self, trial: Trial) -> None:
        self.replays = Counter()
        opens = [f"--add-opens=java.base/{package}=ALL-UNNAMED" for package in OPENS]
        trial.start_tool(jvm.command(trial.home, *opens, f"-Djava.io.tmpdir={trial.work}", "SparkCopy", self.start_copy(trial)),
                         {"SPARK_LOCAL_IP": "127.0.0.1"})
        trial.tool.before_start = lambda: self.replays.update(unfinished(trial.work / "to-kafka"))

    def is_midway(self, trial: Trial) -> bool:
        """Whether a part of a batch that is not committed is in the output."""
        trial.flows[0].poll()
        return bool(unfinished(trial.work / "to-kafka") & trial.flows[0].arrived)

    def verify(self, trial: Trial) -> str:
        flow, files = trial.flows[0], trial.work / "files"
        trial.until("the last files", lambda: set(in_files(files)).issuperset(range(flow.fed - PARTITIONS, flow.fed)))
        check_count(flow.fed, in_files(files))
        repeated = check_count(flow.fed, flow.numbers(flow.read()), self.replays)
        if not repeated:
            raise TrialError("no record was repeated, so the kills interrupted nothing")
        return f"{flow.fed} records once each in files; all in the topic, and {repeated} repeats, all of replayed batches"


SUITE = Spark(about="Spark structured streaming", version="4.3.0")
