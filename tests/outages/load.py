"""Transactional producers of both clients, their pauses, and a count of what they have stored."""
import collections
import itertools
import re
import signal
import sys
import time
from pathlib import Path

from tests.rig import ROOT, CheckError, clients, jvm
from tests.rig.cluster import Cluster
from tests.rig.process import stop_all
from tests.rig.wait import until

TOPIC, PARTITIONS, PRODUCERS = "transactions", 6, 3
LIBS = ROOT / ".tools/kafka/libs/*"
STEP = re.compile(r"(?m)^= (\S+) (\d+) (\w+) (\S+)\n")
# As docs/concepts/availability.md recommends.
SHORT_TIMEOUTS = {
    "java": ["request.timeout.ms=5000", "socket.connection.setup.timeout.ms=2000"],
    "librdkafka": ["socket.timeout.ms=5000", "request.timeout.ms=5000", "socket.connection.setup.timeout.ms=2000",
                   "reconnect.backoff.max.ms=1000", "metadata.recovery.strategy=none", "connections.max.idle.ms=5000"],
}


class Load:
    def __init__(self, cluster: Cluster, classes: Path, has_short_timeouts: bool) -> None:
        self.cluster = cluster
        clients.create(cluster, TOPIC, PARTITIONS)
        programs = {"java": [*jvm.JAVA, "-cp", f"{classes}:{LIBS}", "Transactions"],
                    "librdkafka": ["env", f"PYTHONPATH={ROOT}", sys.executable, "-m", "tests.outages.transactions"]}
        self.programs = {name: cluster.add(name, *program, cluster.bootstrap, TOPIC, PARTITIONS, name, PRODUCERS,
                                           *SHORT_TIMEOUTS[name] * has_short_timeouts) for name, program in programs.items()}

    def steps(self, client: str) -> list[tuple[str, int, str, float]]:
        return [(name, int(number), fate, float(at)) for name, number, fate, at in STEP.findall(self.programs[client].output())]

    def commits(self, client: str, since: float) -> list[list[float]]:
        """For each producer, when its transactions were committed."""
        steps = self.steps(client)
        return [[at for name, _, fate, at in steps if (name, fate) == (f"{client}-{number}", "committed") and at > since]
                for number in range(PRODUCERS)]

    def flows(self, since: float) -> bool:
        return all(len(times) >= 3 for client in self.programs for times in self.commits(client, since))

    def await_flow(self) -> None:
        since = time.time()
        until("commits of every producer", lambda: self.flows(since), 0.5)

    def pauses(self, since: float) -> dict[str, float]:
        """The longest time without a commit of any of a client's producers."""
        now = time.time()
        return {client: max(later - at for times in self.commits(client, since) for at, later in itertools.pairwise([since, *times, now]))
                for client in self.programs}

    def errors(self) -> list[str]:
        """Those after which a producer was made anew."""
        said = (line for program in self.programs.values() for line in program.output().splitlines() if line.startswith("# "))
        return sorted({line.partition("again: ")[2][:100] for line in said})

    def p99_ms(self, since: float, before: float) -> dict[str, float]:
        """Of the time from a transaction's beginning until its commit is acknowledged."""
        def of(client: str) -> float:
            steps = self.steps(client)
            begun = {(name, number): at for name, number, fate, at in steps if fate == "begun" and since <= at < before}
            times = sorted(at - begun[name, number] for name, number, fate, at in steps if fate == "committed" and (name, number) in begun)
            return 1000 * times[len(times) * 99 // 100]
        return {client: of(client) for client in self.programs}

    def check(self) -> int:
        """Ends the load. Each transaction must be whole, once and in order, or absent if it may be. Returns how many are stored."""
        stop_all(list(self.programs.values()), signal.SIGKILL)
        fates = {(name, number): fate for client in self.programs for name, number, fate, _ in self.steps(client)}
        names = {name for name, _ in fates}
        for name in names:
            # Ends its open transaction.
            clients.transactional(self.cluster, name)
        logs = collections.defaultdict(list)
        for record in clients.read(self.cluster, TOPIC):
            name, number = (record.value or b"").decode().split()
            logs[name, record.partition].append(int(number))
        for name in names:
            stored = logs[name, 0]
            own = {number: fate for (of, number), fate in fates.items() if of == name}
            expected = [number for number, fate in sorted(own.items()) if fate == "committed" or (fate == "unknown" and number in stored)]
            for partition in range(PARTITIONS):
                clients.check_equal(f"{name} in partition {partition}", expected, logs[name, partition])
            if (offset := clients.committed(self.cluster, name, TOPIC)[0]) != expected[-1]:
                raise CheckError(f"group {name} has the offset {offset}, and its last transaction is {expected[-1]}")
        return sum(len(logs[name, 0]) for name in names)
