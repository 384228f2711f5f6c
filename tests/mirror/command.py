"""One mirror: the `semel mirror` commands, and checks that do not rely on them."""
import subprocess
from dataclasses import dataclass
from typing import Any

from tests.rig import clients
from tests.rig.cluster import Cluster
from tests.rig.wait import TIMEOUT_S, until
from tests.rig.wire import raw


@dataclass(frozen=True)
class Mirror:
    """Copies the topics and groups whose names begin with its own and a hyphen."""

    name: str
    source: Cluster
    target: Cluster

    def attempt(self, verb: str, *flags: str) -> subprocess.CompletedProcess[str]:
        return self.target.run("mirror", verb, self.name, *flags)

    def run(self, verb: str, *flags: str) -> Any:
        return self.target.query("mirror", verb, self.name, *flags)

    def refusal(self, verb: str, *flags: str) -> str:
        done = self.attempt(verb, *flags)
        assert done.returncode != 0, f"semel mirror {verb} {self.name} {' '.join(flags)} has succeeded: {done.stdout}"
        return done.stdout + done.stderr

    def create(self, *flags: str) -> None:
        self.run("create", f"--from={self.source.bootstrap}", f"--topics={self.name}-.*", f"--groups={self.name}-.*",
                 f"--replication-factor={self.target.replicas}", *flags)

    def move(self, verb: str, *flags: str) -> Any:
        """Returns the evidence of a cutover or a rollback."""
        return self.run(verb, "--quiet-for=200ms", f"--wait={TIMEOUT_S}s", *flags)["evidence"]

    def await_obstacle(self, verb: str, word: str, quiet_for: str = "200ms") -> None:
        """Every attempt to move must fail, and in the end for a reason with that word."""
        until(f"a {verb} that waits for {word}", lambda: word in self.refusal(verb, f"--quiet-for={quiet_for}", "--wait=0"))

    def status(self) -> Any:
        return self.run("describe")

    def await_stop(self, topic: str) -> str:
        def reason() -> str | None:
            return next((one["stopped"] for one in self.status()["topics"] if one["name"] == topic), None)

        return until(f"the stop of {topic}", reason, 0.5)

    def await_same_ends(self, topic: str) -> None:
        def ends(cluster: Cluster) -> object:
            return raw.ends(cluster, topic), raw.ends(cluster, topic, committed=True)

        until(f"the same end offsets of {topic}", lambda: ends(self.source) == ends(self.target))

    def check_records(self, topic: str) -> None:
        """Both sides must have the same end offsets now, and the same committed records."""
        clients.check_equal(f"the ends of {topic}", raw.ends(self.source, topic), raw.ends(self.target, topic))
        records = clients.read(self.source, topic)
        assert records, f"{topic} is empty"
        clients.check_equal(topic, records, clients.read(self.target, topic))

    def await_copy(self, topic: str) -> None:
        """Once the copy has caught up, it must have the source's batches byte for byte."""
        self.await_same_ends(topic)
        until(f"the log start of {topic}", lambda: raw.offset(self.source, topic, 0, -2) == raw.offset(self.target, topic, 0, -2))
        for partition in raw.leaders(self.source, topic):
            clients.check_equal(f"{topic}-{partition}", raw.log(self.source, topic, partition), raw.log(self.target, topic, partition))
        self.check_records(topic)
