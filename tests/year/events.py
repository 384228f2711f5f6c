"""What happens in an ordinary year, and on which days."""
import random
import shutil
import time
from collections import defaultdict
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from tests.rig import CheckError
from tests.rig.cluster import Cluster
from tests.rig.shapes import Dev

from .absences import Absences
from .depot import Depot
from .site import Site
from .teams import Team

OUTAGE_S = 8


class Year:
    """`programs` are those that the cluster is upgraded to."""

    def __init__(self, site: Site, programs: Path, seed: int, last_day: int) -> None:
        self.site, self.programs, self.random = site, programs, random.Random(seed)
        self.busy, self.seasonal = Team(site, "shop", "classic", seed), Team(site, "payroll", "consumer", seed)
        self.teams = [self.busy, self.seasonal]
        self.depot = Depot(site, seed, last_day)
        self.experiments: list[str] = []
        self.absences: Absences | None = None

    def open(self) -> None:
        """Starts what needs this release."""
        self.depot.open()
        self.absences = Absences(self.site)

    def under_load(self, event: Callable[[], object]) -> None:
        with ThreadPoolExecutor(1) as pool:
            running = pool.submit(event)
            while not running.done():
                self.busy.work()
                self.seasonal.idle()
                self.depot.work()
                time.sleep(0.5)
            running.result()

    def deploy(self) -> None:
        self.random.choice([self.busy, *self.teams]).deploy()
        self.depot.deploy()

    def rolling_restart(self) -> None:
        self.under_load(self.site.roll)

    def upgrade(self) -> None:
        self.site.programs = self.programs
        for node in self.site.nodes:
            node.programs = self.programs
        self.rolling_restart()
        self.site.semel("cluster", "upgrade", "--yes")
        self.open()

    def new_certificates(self) -> None:
        self.site.issue_certificates()

    def new_store_key(self) -> None:
        self.site.bucket.issue_key()

    def more_partitions(self) -> None:
        team = self.random.choice(self.teams)
        team.partitions += 1
        for topic in team.orders, team.ledger:
            self.site.semel("topic", "add-partitions", topic, f"--total={team.partitions}")
        # A key moves to another partition, so its earlier orders must be done, as they are, and the shop must know the new count.
        team.deploy()
        self.depot.add_partition()

    def experiment(self) -> None:
        """A topic comes, and the one before the last goes."""
        name = f"experiment-{self.site.clock.day}"
        tiered = ["--set=remote.storage.enable=true", "--set=local.retention.ms=1h"] * self.random.randrange(2)
        self.site.semel("topic", "create", name, "--partitions=2", "--set=retention.ms=-1", *tiered)
        self.site.semel("produce", name, stdin="".join(f"{n:01000}\n" for n in range(400)))
        self.site.semel("consume", name, f"--group={name}", "--exit-at-end", "--quiet")
        self.experiments.append(name)
        if len(self.experiments) > 2:
            self.site.semel("topic", "delete", self.experiments.pop(0), "--yes")

    def replaced_host(self) -> None:
        number = self.random.choice(self.site.brokers).number
        self.under_load(lambda: self.site.replace_host(number))

    def store_outage(self) -> None:
        self.bad_store({"fail": 1})

    def slow_store(self) -> None:
        self.bad_store({"delay": 1})

    def bad_store(self, faults: dict[str, float]) -> None:
        self.site.bucket.gateway.faults = faults
        self.under_load(lambda: time.sleep(OUTAGE_S))
        self.site.bucket.gateway.faults = {}

    def restore_drill(self) -> None:
        site, folder = self.site, self.site.folder / "drill"
        site.await_cut()
        for team in self.teams:
            team.check()
        self.depot.check()
        shutil.rmtree(folder, ignore_errors=True)
        (store := folder / "store").mkdir(parents=True)
        copy = Cluster(folder, Dev(listeners=["rest"]), {"semel.object.store.url": store.as_uri()}, site.programs)
        copy.nodes[0].environment |= site.clock.environment
        if not site.backup("verify")["intact"]:
            raise CheckError("the newest cut is not intact")
        site.backup("restore", f"--to={copy.nodes[0].data}", f"--new-store={store.as_uri()}", "--offset-gap=0")
        with copy:
            for team in self.teams:
                team.check({"bootstrap.servers": copy.bootstrap})
            self.depot.check(copy)
        name = f"{self.busy.name}-drill"
        site.semel("backup", "restore-topic", self.busy.ledger, f"--as={name}", *site.store_flags(True))
        self.busy.check_ledger(self.busy.read(name))
        site.semel("topic", "delete", name, "--yes")


# The mean days between two events of a kind.
ROUTINE: dict[Callable[[Year], None], int] = {
    Year.deploy: 9, Year.experiment: 12, Year.rolling_restart: 30, Year.restore_drill: 30, Year.store_outage: 45, Year.slow_store: 45,
    Year.new_store_key: 60, Year.new_certificates: 80, Year.replaced_host: 150, Year.more_partitions: 120,
}
# After these, health may take a while.
DISTURBING = {Year.rolling_restart, Year.upgrade, Year.replaced_host, Year.store_outage, Year.slow_store}
UPGRADE_DAY = 16


def calendar(seed: int, days: int) -> dict[int, list[Callable[[Year], None]]]:
    draw, events = random.Random(seed), defaultdict(list)
    for event, mean in ROUTINE.items():
        day = UPGRADE_DAY
        while (day := day + draw.randint(mean * 2 // 3, mean * 4 // 3)) <= days:
            events[day].append(event)
    return events


def short_calendar(step: int) -> dict[int, list[Callable[[Year], None]]]:
    """Each event once."""
    order = [[Year.experiment, Year.new_certificates], [Year.more_partitions, Year.new_store_key], [], [Year.store_outage],
             [Year.rolling_restart], [Year.deploy, Year.slow_store], [Year.replaced_host], [Year.restore_drill]]
    return {step * (index + 1): events for index, events in enumerate(order)}


def is_season(day: int) -> bool:
    """Whether the second team works. It is idle for four weeks in five."""
    return day % 35 < 7
