"""A Flink job with an exactly-once Kafka sink. Its transactions outlive it: one that a checkpoint covers is committed by the next start."""
from collections import Counter
from pathlib import Path

from tests.rig import jvm
from tests.suites.runner.ecosystem import PROGRAMS, Ecosystem
from tests.suites.runner.trial import Trial
from tests.suites.runner.witness import UNCOMMITTED, TrialError

CONNECTOR = "5.0.0-2.2"


def hold(trial: Trial, point: str) -> str:
    """Makes the job stand still at that point of a checkpoint, with records in its transaction. Returns the checkpoint's id."""
    request, answer = trial.work / point, trial.work / "held"
    answer.unlink(missing_ok=True)
    trial.progress()
    request.touch()
    trial.until(f"the job to stop {point}", lambda: answer.exists() and answer.read_text() and trial.in_transaction())
    request.unlink()
    return answer.read_text()


def kill_before_commit(trial: Trial, broker: bool) -> None:
    """Kills between a checkpoint and its commit. The records of that transaction must then appear without being written again."""
    flow, checkpoint = trial.flows[0], hold(trial, "before-commit")
    trial.until("the checkpoint to complete", lambda: any(trial.work.glob(f"checkpoints/*/chk-{checkpoint}/_metadata")))
    pending = set(flow.numbers(flow.read(UNCOMMITTED))) - set(flow.numbers(flow.read()))
    if not pending:
        raise TrialError(f"checkpoint {checkpoint} has no records that wait for its commit")
    before = Counter(flow.numbers(flow.read(UNCOMMITTED)))
    trial.kill(tool=True, broker=broker)
    trial.until(f"the commit of checkpoint {checkpoint}", lambda: pending <= flow.arrived)
    after = Counter(flow.numbers(flow.read(UNCOMMITTED)))
    if any(after[number] != before[number] for number in pending):
        raise TrialError(f"the records of checkpoint {checkpoint} were written again, not committed")


class Flink(Ecosystem):
    def fetch(self, home: Path) -> None:
        artifacts = [f"org.apache.flink:flink-{name}:{self.version}" for name in ("clients", "streaming-java", "connector-base")]
        jvm.build(home, PROGRAMS / "FlinkCopy.java", [*artifacts, f"org.apache.flink:flink-connector-kafka:{CONNECTOR}", jvm.LOGGER],
                  self.log(home))

    def start(self, trial: Trial) -> None:
        trial.start_tool(jvm.command(trial.home, f"-Djava.io.tmpdir={trial.work}", "FlinkCopy", self.start_copy(trial)))

    def disturb(self, trial: Trial) -> None:
        hold(trial, "before-checkpoint")
        trial.kill(tool=True)
        trial.progress()
        trial.until("an open transaction", trial.in_transaction)
        trial.kill(broker=True)
        kill_before_commit(trial, broker=False)
        kill_before_commit(trial, broker=True)


SUITE = Flink(about=f"Flink, with its Kafka connector {CONNECTOR}", version="2.2.1")
