"""Spring Kafka's retry topics, which copy a record's headers at each attempt. They are not transactional, so nothing is killed."""
from pathlib import Path

from tests.rig import jvm
from tests.suites.runner.count import check_count
from tests.suites.runner.ecosystem import PROGRAMS, Ecosystem
from tests.suites.runner.trial import Trial


class SpringRetry(Ecosystem):
    def fetch(self, home: Path) -> None:
        artifacts = [f"org.springframework.kafka:spring-kafka:{self.version}", jvm.LOGGER]
        jvm.build(home, PROGRAMS / "SpringRetry.java", artifacts, self.log(home))

    def start(self, trial: Trial) -> None:
        bootstrap = self.start_copy(trial)
        trial.flows[0].witness.create("in-retry")
        trial.start_tool(jvm.command(trial.home, f"-Dbootstrap={bootstrap}", "SpringRetry"))

    def disturb(self, trial: Trial) -> None:
        pass

    def verify(self, trial: Trial) -> str:
        [flow] = trial.flows
        check_count(flow.fed, flow.numbers(flow.read()))
        return f"{flow.fed} records once each, at their third attempt"


SUITE = SpringRetry(about="Spring Kafka, with retry topics", version="4.2.1", cases=("retries",))
