"""The clusters that back up to one object store."""
import random
import shutil
import signal
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from tests.rig.cluster import Cluster
from tests.rig.presets import QUICK_SETTINGS
from tests.rig.process import stop_all
from tests.rig.shapes import Separate
from tests.rig.store import Store
from tests.rig.wait import TIMEOUT_S, until
from tests.rig.wire import raw

INTERVALS = {"semel.backup.interval.ms": 500, "semel.backup.retention.ms": 5000, "remote.log.manager.task.interval.ms": 500,
             "log.retention.check.interval.ms": 500}


class Site(Cluster):
    """Separate processes, including the application's. They are killed when `stack` closes."""

    id = ""
    command_timeout_s = 3 * TIMEOUT_S

    def __init__(self, stack: ExitStack, work: Path, programs: Path, store: Store, brokers: int) -> None:
        shape = Separate(range(1, brokers + 1), controller_keys={"default-replication-factor": min(brokers, 3)})
        super().__init__(work, shape, QUICK_SETTINGS | INTERVALS, programs, store=store)
        stack.push(self)

    def backup(self, verb: str, *options: str) -> Any:
        settings = self.store.settings()
        url = settings.pop("semel.object.store.url")
        return self.query("backup", verb, f"--from={url}", f"--cluster-id={self.id}",
                          *(f"--set={name}={value}" for name, value in settings.items()), *options)

    def restore(self, lost: Site) -> dict[str, Any]:
        brokers = ",".join(str(node.number) for node in self.brokers)
        return lost.backup("restore", f"--to={self.data}", f"--brokers={brokers}", "--controllers=1", "--offset-gap=0")

    def start(self) -> None:
        super().start()
        self.id = raw.call(self.brokers[0].kafka, "Metadata", 7, {"Topics": []}, TIMEOUT_S)["ClusterId"]

    def until(self, what: str, condition: Callable[[], bool]) -> None:
        until(what, lambda: self.check_running() or condition(), 0.5)

    def destroy(self) -> None:
        self.check_running()
        stop_all(random.sample(list(self.processes.values()), len(self.processes)), signal.SIGKILL)
        self.check_no_panic()
        shutil.rmtree(self.data)
