"""Kafka Streams with exactly-once moves to Semel and back in mid-run, while processes are killed."""
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

from tests.rig import clients, totals
from tests.rig.cluster import Cluster
from tests.rig.process import Process, stop_all
from tests.rig.totals import CHANGELOG, GROUP, INPUT, OUTPUT, REPARTITION
from tests.rig.wait import TIMEOUT_S, until
from tests.rig.wire import raw

from .command import Mirror

PARTITIONS = 3
ENDING = {"StateFilters": ["PrepareCommit", "PrepareAbort"]}


def streams(mirror: Mirror) -> None:
    """Kafka Streams moves to three brokers and back, with kills in every phase, and its results are exact."""
    source, target, trial = mirror.source, mirror.target, Trial(mirror)
    for topic in (INPUT, OUTPUT):
        clients.create(source, topic, PARTITIONS)
    with trial.running_on(source):
        mirror.create()
        until("the first copied results", lambda: sum(raw.ends(target, OUTPUT)))
        # Broker 1 supervises the mirror.
        trial.kill_in_turn(source, "broker-1", "application", "kafka", "controller-1", "broker-2")
    trial.move("cutover", "promoting")
    with trial.running_on(target):
        trial.kill_in_turn(target, "broker-3", "application", "kafka", "controller-1")
        mirror.run("copy-back")
        cut = raw.ends(source, OUTPUT)
        until("the first results that are copied back", lambda: raw.ends(source, OUTPUT) != cut)
        trial.kill_in_turn(target, "broker-1", "kafka", "application", "controller-1", "broker-2", "transaction-coordinator-1")
    trial.move("rollback", "rolling-back")
    with trial.running_on(source, to_the_end=True):
        trial.kill_in_turn(source, "application", "broker-1", "controller-1", "kafka")
    trial.check_results()


class Trial:
    def __init__(self, mirror: Mirror) -> None:
        self.mirror, self.work, self.start = mirror, mirror.target.folder, time.monotonic()
        self.processes = mirror.target.processes | {"kafka": mirror.source.brokers[0]}
        self.sent = self.kills = 0
        totals.build(self.work)

    def say(self, text: str) -> None:
        print(f"{time.monotonic() - self.start:4.0f} s  {text}")

    @contextmanager
    def running_on(self, cluster: Cluster, to_the_end: bool = False) -> Iterator[None]:
        """Runs the application and feeds it. It is then killed with input left, unless it is to run to the end."""
        def feed() -> None:
            clients.send(sender, INPUT, map(str, range(self.sent, self.sent + 30)), self.sent // 30 % PARTITIONS)
            self.sent += 30

        sender = clients.producer(cluster)
        with Process(self.work / "application.log", totals.command(self.work, cluster.bootstrap, self.work)) as application:
            self.processes["application"] = application
            with clients.repeating(feed, 0.2):
                self.await_progress(cluster)
                yield
            if to_the_end:
                until("the last results", lambda: len(clients.read(cluster, OUTPUT)) >= self.sent, 1)
                stop_all([application], timeout_s=TIMEOUT_S)
            else:
                self.kill("application")
                feed()

    def await_progress(self, cluster: Cluster) -> None:
        """Waits for committed results that are written from now on."""
        def has_results() -> bool:
            if any(stable <= end for stable, end in zip(raw.ends(cluster, OUTPUT, committed=True), ends, strict=True)):
                return False
            return any(record.offset >= ends[record.partition] for record in clients.read(cluster, OUTPUT))

        ends = raw.ends(cluster, OUTPUT)
        until("new results", has_results, 1)

    def kill(self, name: str) -> None:
        self.processes[name].check_running()
        self.processes[name].kill()
        self.kills += 1

    def kill_in_turn(self, cluster: Cluster, *names: str) -> None:
        for name in names:
            self.say(f"killing {name} in the phase {self.mirror.status()['phase']}")
            with ExitStack() as stack:
                if name == "kafka" and cluster is self.mirror.source:
                    # The transaction may be open, but not ending: see KAFKA_SETTINGS.
                    stack.enter_context(self.processes["application"].frozen())
                    until("Kafka's markers", lambda: not raw.call(cluster.bootstrap, "ListTransactions", 0, ENDING)["TransactionStates"])
                self.kill(name)
            self.processes[name].restart()
            self.await_progress(cluster)

    def move(self, verb: str, last_step: str) -> None:
        """Interrupts the move with each kind of process, and then completes it."""
        mirror = self.mirror
        mirror.move(verb, "--dry-run")
        # The controller comes last, because the move usually completes when it returns.
        for name in ("broker-1", "kafka", "controller-1"):
            self.interrupt(verb, last_step, name)
        self.say(f"{verb}: {mirror.move(verb)}")
        for topic in (INPUT, OUTPUT):
            mirror.check_records(topic)
        sides = (mirror.source, mirror.target)
        clients.check_equal(CHANGELOG, *(sorted(table(side).values()) for side in sides))
        for topic in (REPARTITION, CHANGELOG):
            clients.check_equal(f"the ends of {topic}", *(raw.ends(side, topic) for side in sides))
        for topic in (INPUT, REPARTITION):
            clients.check_equal(f"the offsets in {topic}", *(clients.committed(side, GROUP, topic) for side in sides))
        assert sum(clients.committed(mirror.target, GROUP, INPUT)) < self.sent, "the application was not in mid-run"

    def interrupt(self, verb: str, last_step: str, name: str) -> None:
        def entries() -> int:
            # The phase is too short for polling with a command.
            return sum(node.output().count(f'phase="{last_step}"') for node in self.mirror.target.nodes)

        before = entries()
        words = self.mirror.target.command("mirror", verb, self.mirror.name, f"--wait={TIMEOUT_S}s")
        with Process(self.work / f"{verb}.log", words) as command:
            until(last_step, lambda: entries() > before or not command.is_running(), 0.002)
            self.kill(name)
        self.say(f"killed {name} and the {verb} command {'while' if entries() > before else 'after'} {last_step}")
        self.processes[name].restart()

    def check_results(self) -> None:
        totals, seen = Counter(), []
        for record in clients.read(self.mirror.source, OUTPUT):
            number, total = map(int, record.value.split())
            seen.append(number)
            totals[record.key] += number
            assert total == totals[record.key], f"{record} should have the total {totals[record.key]}"
        clients.check_equal("the processed numbers", range(self.sent), sorted(seen))
        assert {key: int(record.value.split()[1]) for key, record in table(self.mirror.source).items()} == totals
        assert not self.mirror.status()["alarm"]
        self.say(f"{self.sent} records were processed exactly once, with {self.kills} kills")


def table(cluster: Cluster) -> dict[bytes, clients.Record]:
    return {record.key: record for record in clients.read(cluster, CHANGELOG)}
