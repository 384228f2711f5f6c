"""A cluster in which one process is interrupted, case after case, and the checks after each."""
import re
import shutil
import threading
import time
from collections.abc import Sequence
from concurrent.futures import Future
from pathlib import Path
from signal import SIGINT, SIGKILL, SIGTERM, Signals
from typing import NamedTuple

from tests.rig import CheckError, binary
from tests.rig.cluster import Cluster
from tests.rig.net import fetch, free_address
from tests.rig.nodes import BROKER, CONTROLLER, COORDINATORS, Node
from tests.rig.presets import PLAIN_LOGS, QUICK_SETTINGS
from tests.rig.process import Process
from tests.rig.shapes import Dev, Separate, Shape
from tests.rig.steps import Tracer
from tests.rig.wait import until, wait_for

from .workload import TIMEOUT_S, Workload

DEV, REGISTRY, CONSOLE = "dev", "registry", "console"
FIRST, RESTART, RECOVERY, TWICE, NEW_DISK, STOP = "first-start", "restart", "after-kill", "twice", "new-disk", "stop"
SHAPES: dict[str, Shape] = {
    DEV: Dev(flags=(), listeners=(CONSOLE, REGISTRY, "rest")), "single": Separate([1]), "three": Separate(controllers=3),
}
# A stop that waits in vain gives up after 5 s at the earliest.
EXIT_TIMEOUT_S = 4.8
ALARM = re.compile(r" ERROR |panicked| WARN .*(in time|timed out, stopping|still running|damaged|differs|missing)")


class Scene(NamedTuple):
    shape: str
    role: str
    moment: str

    def __str__(self) -> str:
        return "/".join(self)

    def true_alarm(self) -> str | None:
        """A pattern of what the logs have reason to report."""
        if self.moment == NEW_DISK:
            # An unfinished copy of a compacted log starts over.
            return "may have lost records|replicas are missing|dropping the damaged part"
        causes = {CONTROLLER: "no_quorum", **dict.fromkeys(COORDINATORS, "shards_without_owner")}
        return causes.get(self.role) if self.shape == "single" else None


SCENES = [
    *(Scene(shape, role, moment)
      for shape, roles in {DEV: [DEV], "single": [CONTROLLER, BROKER, *COORDINATORS], "three": [CONTROLLER, BROKER]}.items()
      for role in roles for moment in (FIRST, RESTART, RECOVERY, TWICE, STOP)),
    Scene("three", BROKER, NEW_DISK),
    # These two have no files.
    *(Scene("single", REGISTRY, moment) for moment in (FIRST, RESTART, STOP)),
    *(Scene("single", CONSOLE, moment) for moment in (RESTART, STOP)),
]


class Interruption(NamedTuple):
    step: str
    signal: Signals

    def __str__(self) -> str:
        return f"{self.signal.name} at '{self.step}'"


class Outcome(NamedTuple):
    # Those of the first interrupted start or stop, up to the signal.
    steps: list[str]
    # False if a step did not occur in this run. The signal then came after the last one.
    is_reached: bool
    exit_s: float


def stop_cleanly(process: Process) -> None:
    if (status := process.stop()) != 0:
        raise CheckError(f"an uninterrupted stop of {process.name} ends with status {status}")


class Trial:
    """After a case has failed, and after a first start, it cannot be used again."""

    def __init__(self, scene: Scene, folder: Path, launcher: Path) -> None:
        self.scene, self.launcher = scene, launcher
        settings = QUICK_SETTINGS | {"semel.journal.bytes": 4 << 20, "min.insync.replicas": 2 if scene.shape == "three" else 1}
        self.cluster = cluster = Cluster(folder, SHAPES[scene.shape], settings)
        self.registry, self.console = (cluster.nodes[0].listeners.get(name) for name in (REGISTRY, CONSOLE))
        self.victim: Process
        if scene.role == REGISTRY:
            self.registry = free_address()
            self.victim = Node(folder, REGISTRY, 1, {"rest": self.registry, "http": free_address()})
            self.victim.keys["controllers"] = [node.grpc for node in cluster.controllers]
        elif scene.role == CONSOLE:
            self.console = free_address()
            command = [binary("semel"), "console", f"--server={cluster.grpc}", f"--listen={self.console}"]
            self.victim = Process(folder / "console.log", command, "semel console http")
        else:
            self.victim = next(node for node in cluster.nodes if scene.role in (node.role, DEV))
        cluster.processes[self.victim.name] = self.victim
        for process in cluster.processes.values():
            process.environment = PLAIN_LOGS
        self.workload: Future[Workload] = Future()
        self.checked = dict.fromkeys(cluster.processes, 0)

    def close(self) -> None:
        self.cluster.kill()
        if self.workload.done() and not self.workload.exception():
            self.workload.result().client.close()

    def run(self, interruptions: Sequence[Interruption]) -> Outcome:
        """One interrupted start or stop for each, and then a start that must serve everything."""
        self.prepare()
        outcomes = [self.interrupt_stop(one) if self.scene.moment == STOP else self.interrupt_start(one) for one in interruptions]
        self.victim.start()
        was_clean = self.scene.moment in (RESTART, TWICE) and all(one.signal != SIGKILL for one in interruptions)
        if was_clean and "was not closed properly" in self.victim.output():
            raise CheckError("the logs are recovered although every stop was clean")
        self.await_health()
        self.check_and_write()
        if self.console:
            fetch(f"http://{self.console}/")
        self.cluster.check_running()
        self.check_logs()
        return Outcome(outcomes[0].steps, all(one.is_reached for one in outcomes), max(one.exit_s for one in outcomes))

    def prepare(self) -> None:
        """Leaves all processes running, but for the victim of an interrupted start."""
        others = [process for process in self.cluster.processes.values() if process is not self.victim]
        if self.scene.moment == FIRST:
            for process in others:
                process.spawn()
            if self.scene.role not in (CONTROLLER, DEV):
                self.cluster.controllers[0].await_ready()
            # The first requests create topics and logs, which is a part of a first start.
            threading.Thread(target=self.begin_workload, daemon=True).start()
            return
        if not self.workload.done():
            self.cluster.start()
            if not self.victim.is_running():
                self.victim.start()
            self.workload.set_result(Workload(self.cluster, self.registry))
        if self.scene.moment == STOP:
            return
        if self.scene.role == CONTROLLER:
            self.victim = self.cluster.leading_controller()
        if self.scene.moment == RECOVERY:
            self.victim.kill()
        else:
            stop_cleanly(self.victim)
        if self.scene.moment == NEW_DISK:
            assert isinstance(self.victim, Node)
            shutil.rmtree(self.victim.data)

    def begin_workload(self) -> None:
        try:
            self.workload.set_result(Workload(self.cluster, self.registry))
        except Exception as error:
            self.workload.set_exception(error)

    def check_and_write(self) -> None:
        workload = self.workload.result()
        workload.check_and_commit()
        workload.write()

    def interrupt_start(self, interruption: Interruption) -> Outcome:
        tracer = Tracer(self.launcher, self.victim)
        tracer.spawn(*interruption)

        def is_over() -> bool:
            if tracer.has_signalled.wait(0.05) or not self.victim.is_running():
                return True
            # Replicas catch up and shards load after the ready line.
            return self.victim.is_ready.is_set() and self.workload.done() and (tracer.has_signalled.wait(0.1) or not self.cluster.health())

        until("the step, or a healthy cluster", is_over, 0, TIMEOUT_S)
        is_reached, steps = tracer.cancel(), list(tracer.steps)
        if not is_reached:
            self.victim.check_running()
            self.victim.send(interruption.signal)
        # Until it listens, a process may still be reading its configuration.
        statuses = [-SIGKILL] if interruption.signal == SIGKILL else [0] if "bind #1" in steps else [0, -interruption.signal]
        return Outcome(steps, is_reached, self.await_exit(statuses))

    def interrupt_stop(self, interruption: Interruption) -> Outcome:
        # Only the active controller has something to hand over, and any of them may be elected.
        candidates: Sequence[Process] = self.cluster.controllers if self.scene.role == CONTROLLER else [self.victim]
        tracers = {process: Tracer(self.launcher, process, in_stop=True) for process in candidates}
        for process, tracer in tracers.items():
            stop_cleanly(process)
            tracer.spawn(*interruption)
            self.await_health()
        if self.scene.role == CONTROLLER:
            self.victim = self.cluster.leading_controller()
        tracer = tracers.pop(self.victim)
        for other in tracers.values():
            other.cancel()
        # So that the stop has something to sync.
        self.check_and_write()
        # The same signal twice within 100 ms would count once.
        self.victim.send(SIGINT if interruption.signal == SIGTERM else SIGTERM)
        wait_for(lambda: tracer.has_signalled.wait(0.02) or not self.victim.is_running(), TIMEOUT_S, 0)
        is_reached = tracer.cancel()
        # The held step need not be one that the stop waits for.
        statuses = [0, -SIGKILL if interruption.signal == SIGKILL else 128 + interruption.signal] if is_reached else [0]
        return Outcome(tracer.steps, is_reached, self.await_exit(statuses))

    def await_exit(self, statuses: Sequence[int]) -> float:
        began = time.monotonic()
        if (status := self.victim.wait(EXIT_TIMEOUT_S)) is None:
            raise CheckError(f"it still runs {EXIT_TIMEOUT_S} s after the signal")
        if status not in statuses:
            raise CheckError(f"it ends with status {status}: {self.victim.output()[-300:]}")
        return time.monotonic() - began

    def await_health(self) -> None:
        for process in self.cluster.processes.values():
            process.await_ready()
        until(lambda: f"a healthy cluster: {[*map(str, self.cluster.health())]}", lambda: not self.cluster.health(), 0.2, TIMEOUT_S)

    def check_logs(self) -> None:
        true_alarm = self.scene.true_alarm()
        for name, process in self.cluster.processes.items():
            text = process.log.read_bytes()
            new, self.checked[name] = text[self.checked[name]:].decode(errors="replace"), len(text)
            for line in new.splitlines():
                if ALARM.search(line) and not (true_alarm and re.search(true_alarm, line)):
                    raise CheckError(f"{name} logs: {line[:400]}")
