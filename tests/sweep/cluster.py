"""Three controllers, three brokers and both coordinators, each with a folder on which a file system can be mounted."""
import time
from collections.abc import Callable
from pathlib import Path

from tests.rig import CheckError
from tests.rig.cluster import Cluster
from tests.rig.net import free_address
from tests.rig.nodes import Node
from tests.rig.presets import FAILOVER_SETTINGS, FAILOVER_SHAPE, PLAIN_LOGS
from tests.rig.wait import wait_for

# How long any one thing may take. Only a failure waits that long.
TIMEOUT_S = 40
# A cluster's addresses. The controllers' are in their data, so a copy of that runs only at the same site.
Site = list[str]


def free_site() -> Site:
    return [address for node in FAILOVER_SHAPE.nodes(Path(), iter(free_address, None)) for address in node.listeners.values()]


def require(condition: Callable[[], object], what: str) -> None:
    if not wait_for(condition, TIMEOUT_S):
        raise CheckError(f"waited {TIMEOUT_S} s in vain until {what}")


def metric(node: Node, name: str) -> float:
    """0 if the node does not respond."""
    try:
        return node.metric(name, timeout_s=5)
    except OSError:
        return 0


class SweepCluster(Cluster):
    command_timeout_s = 2 * TIMEOUT_S

    def __init__(self, folder: Path, site: Site, scrubs: bool = False) -> None:
        super().__init__(folder, FAILOVER_SHAPE, FAILOVER_SETTINGS | ({"semel.log.scrub.interval.ms": 1} if scrubs else {}), addresses=site)
        for node in self.nodes:
            # A mount point cannot be deleted or replaced, so the data is one level below it.
            node.data, node.environment = node.data / "data", PLAIN_LOGS

    def note(self, text: str) -> None:
        """Adds to the run's own log, with the nodes' form of the time."""
        now = time.time()
        with (self.folder / "sweep.log").open("a") as log:
            print(f"{time.strftime('%FT%T', time.gmtime(now))}.{int(now % 1 * 1000):03}Z {text}", file=log)

    def await_health(self) -> None:
        if not wait_for(lambda: not self.health(), TIMEOUT_S):
            raise CheckError(f"not healthy without a fault: {'; '.join(map(str, self.health()))}")
