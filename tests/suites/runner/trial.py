"""One run of a tool: numbers flow through it while it and its brokers are killed, and its output is counted."""
import contextlib
import signal
import time
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any, Protocol

from tests.rig import run
from tests.rig.process import Process
from tests.rig.wait import polls

from . import brokers
from .count import check_count, check_order
from .witness import COMMITTED, PARTITIONS, UNCOMMITTED, Reader, Record, TrialError, Witness, read_all

# The feed: this many numbers in each step of a wait.
STEP_NUMBERS, STEP_S = 12, 0.05
WAIT_S = 120
RESTARTS_MAX = 5


class Source(Protocol):
    """The tool's input: a topic, a file or a table."""

    def write(self, numbers: range) -> None: ...

    def flush(self) -> None:
        """Returns when all that was written is stored."""


class Flow:
    """The numbers from 0 on, on their way from a source through the tool to a topic."""

    def __init__(self, source: Source, witness: Witness, topic: str, number_of: Callable[[bytes], int] = int) -> None:
        self.source, self.witness, self.topic, self.number_of = source, witness, topic, number_of
        self.reader = Reader(witness, topic, COMMITTED)
        self.fed = 0
        self.arrived: set[int] = set()

    def feed(self) -> None:
        self.source.write(range(self.fed, self.fed + STEP_NUMBERS))
        self.fed += STEP_NUMBERS

    def poll(self) -> None:
        self.arrived.update(self.number_of(record.value) for record in self.reader.poll())

    def has_reached(self, mark: int) -> bool:
        """Whether a number from `mark` on has arrived of each input partition."""
        return len({number % PARTITIONS for number in self.arrived if number >= mark}) == PARTITIONS

    def is_drained(self) -> bool:
        return self.has_reached(self.fed - PARTITIONS) and self.witness.is_settled(self.topic)

    def read(self, isolation: str = COMMITTED) -> list[Record]:
        return read_all(self.witness, self.topic, isolation)

    def numbers(self, records: Sequence[Record]) -> list[int]:
        return [self.number_of(record.value) for record in records]


class Tool(Process):
    """The program under test, in a session of its own, so that its children are killed with it."""

    # Called when the last process is gone, and its files are as the next one finds them.
    before_start: Callable[[], None] | None = None

    def start(self) -> None:
        if self.before_start:
            self.before_start()
        with self.log.open("a") as log:
            log.write("=== started\n")
        super().start()

    def kill(self) -> None:
        if self.should_run:
            run.kill(self.child)
        super().kill()


class Trial(contextlib.ExitStack):
    """Owns the processes of one run, and ends them on exit. Every wait feeds the flows and restarts a tool that has ended."""

    # The brokers that get killed.
    cluster: Any

    def __init__(self, home: Path, work: Path, peer: str, nodes: int) -> None:
        super().__init__()
        self.home, self.work, self.peer, self.nodes = home, work, peer, nodes
        self.flows: list[Flow] = []
        self.tool = Tool(work / "tool.log")
        self.tool_kills = self.broker_kills = self.restarts = 0
        self.is_feeding = True
        self.began = time.monotonic()

    def start_brokers(self, settings: Sequence[str] = (), peer: str | None = None, name: str = "brokers") -> Any:
        cluster = brokers.fresh(peer or self.peer, self.nodes, ["auto.create.topics.enable=false", *settings], self.work / name)
        self.callback(cluster.stop)
        cluster.start()
        return cluster

    def add_flow(self, flow: Flow) -> None:
        self.callback(flow.reader.close)
        self.flows.append(flow)

    def start_tool(self, command: Sequence[object], environment: Mapping[str, str] | None = None) -> None:
        self.tool.arguments = ["setsid", *command]
        self.tool.environment |= environment or {}
        self.callback(self.tool.kill)
        self.tool.start()

    def note(self, text: str) -> None:
        with (self.work / "trial.log").open("a") as log:
            print(f"{time.monotonic() - self.began:6.1f} s", *(f"{len(flow.arrived)}/{flow.fed}" for flow in self.flows), text, file=log)

    def until(self, what: str, condition: Callable[[], object]) -> None:
        self.note(f"waiting for {what}")
        for _ in polls(WAIT_S, STEP_S, STEP_S):
            if condition():
                return
            self.step()
        raise TrialError(f"waited {WAIT_S} s for {what}")

    def step(self) -> None:
        for flow in self.flows:
            if self.is_feeding:
                flow.feed()
            flow.poll()
        if self.tool.should_run and not self.tool.is_running():
            self.restarts += 1
            if self.restarts > RESTARTS_MAX:
                raise TrialError(f"the tool ended {self.restarts} times by itself")
            self.note("the tool ended by itself")
            self.tool.kill()
            self.tool.start()

    def progress(self) -> None:
        """Waits until numbers have arrived that are not fed yet: the tool works, and has caught up."""
        marks = [(flow, flow.fed) for flow in self.flows]
        self.until("new output", lambda: all(flow.has_reached(mark) for flow, mark in marks))

    def in_transaction(self) -> bool:
        return all(flow.witness.has_open_transaction(flow.topic) for flow in self.flows)

    def freeze(self, is_midway: Callable[[], bool]) -> None:
        """Stops the tool at a moment when `is_midway` holds, so that a kill is sure to interrupt its work."""

        def caught() -> bool:
            if not is_midway():
                return False
            self.tool.send(signal.SIGSTOP)
            # A commit that was already sent needs time to take effect.
            time.sleep(0.5)
            if is_midway():
                return True
            self.tool.send(signal.SIGCONT)
            return False

        self.until("a moment to kill the tool", caught)

    def kill(self, tool: bool = False, broker: bool = False) -> None:
        """Kills by SIGKILL, and starts again. Of a cluster of three, the brokers take turns, and the coordinators go each time."""
        self.note(f"killing: tool={tool} broker={broker}")
        if tool:
            self.tool_kills += 1
            self.tool.kill()
        if broker:
            servers = [self.cluster.brokers[self.broker_kills % self.nodes], *self.cluster.coordinators]
            self.broker_kills += 1
            for server in servers:
                server.kill()
            # The outage, long enough for requests to fail and for other brokers to take over.
            time.sleep(1)
            for server in servers:
                server.start()
        if tool:
            self.tool.start()

    def drain(self) -> None:
        """Ends the feed, and waits until the tool has passed everything on."""
        self.progress()
        self.is_feeding = False
        for flow in self.flows:
            flow.source.flush()
        self.until("the last numbers", lambda: all(flow.is_drained() for flow in self.flows))

    def check_exactly_once(self, flow: Flow) -> str:
        """Counts the output, as a new reader gets it and as the one did that read through the kills."""
        records = flow.read()
        check_count(flow.fed, flow.numbers(records))
        check_order((record.partition, flow.number_of(record.value)) for record in records)
        self.until("the first reader", lambda: len(flow.reader.records) >= len(records))
        if sorted(flow.reader.records) != records:
            raise TrialError("the reader that ran through the kills got other records than a new one")
        aborted = len(flow.read(UNCOMMITTED)) - len(records)
        if not aborted:
            raise TrialError("no record was aborted, so the kills interrupted nothing")
        return f"{flow.fed} records once each, {aborted} aborted"
