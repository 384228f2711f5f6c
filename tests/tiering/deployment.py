"""A cluster with an object store of its own."""
from pathlib import Path

from tests.rig.cluster import Cluster
from tests.rig.presets import QUICK_SETTINGS
from tests.rig.shapes import Dev, Separate
from tests.rig.store import Store
from tests.rig.wait import TIMEOUT_S, until

CACHE_BYTES = 32 << 20
SETTINGS = QUICK_SETTINGS | {
    "remote.log.manager.task.interval.ms": 100, "log.retention.check.interval.ms": 100, "log.segment.delete.delay.ms": 0,
    "semel.tiered.cache.bytes": CACHE_BYTES, "semel.object.store.request.timeout.ms": 5000,
    "semel.topic.restore.window.ms": 86_400_000, "broker.heartbeat.interval.ms": 500, "semel.unclean.recovery.timeout.ms": 3000,
    "group.share.heartbeat.interval.ms": 500, "log.cleaner.dedupe.buffer.size": 1 << 20, "semel.journal.bytes": 16 << 20,
}
DEV = Dev(1, ["--no-console", "--no-registry"], ["rest"])
SEPARATE = Separate(listeners=["rest"], controller_keys={
    "default-replication-factor": 3, "broker-session-timeout-ms": 4000, "auto-leader-rebalance-enable": False})


class Deployment(Cluster):
    """Brokers are numbered from 1."""

    command_timeout_s = TIMEOUT_S

    def __init__(self, work: Path, programs: Path, store: Store, is_dev: bool) -> None:
        super().__init__(work, DEV if is_dev else SEPARATE, SETTINGS, programs, store=store)
        self.ids = [node.number for node in self.brokers]
        for node in self.controllers:
            node.set_quorum()

    def shut_down(self, *names: str) -> None:
        for name in names:
            assert self.processes[name].stop(TIMEOUT_S) == 0, self.processes[name].output()[-2000:]

    def causes(self) -> dict[str, str]:
        return {cause.name: cause.message for cause in self.health()}

    def await_health(self) -> None:
        until("a healthy cluster", lambda: self.causes().keys() <= {"object_store_slow"}, 0.5)
