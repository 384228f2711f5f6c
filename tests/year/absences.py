"""Two groups that stop reading topics with the default retention: one is away for three weeks in five, the other never returns."""
from tests.rig import CheckError

from .site import Site

AWAITED, FORGOTTEN = "newsletter", "prototype"
CYCLE_DAYS, AWAY = 35, range(7, 28)
# An abandoned group holds its topic for 30 days. The rest is for a segment to close, and for a step of the clock.
OLDEST_DAYS = 45


class Absences:
    def __init__(self, site: Site) -> None:
        self.site, self.opened_on = site, site.clock.day
        self.unread: list[str] = []
        site.semel("topic", "create", AWAITED, FORGOTTEN, "--partitions=1", "--set=segment.ms=1d")
        self.pass_day()
        self.read(FORGOTTEN, f"--group={FORGOTTEN}")

    def read(self, topic: str, *flags: str) -> list[str]:
        return self.site.semel("consume", topic, "--exit-at-end", "--quiet", "--output=text", *flags).split()

    def pass_day(self) -> None:
        day = self.site.clock.day
        for topic in AWAITED, FORGOTTEN:
            self.site.semel("produce", topic, stdin=f"{day}\n")
        self.unread.append(str(day))
        if (day - self.opened_on) % CYCLE_DAYS not in AWAY:
            if (found := self.read(AWAITED, f"--group={AWAITED}")) != self.unread:
                raise CheckError(f"a team has read the records of the days {found} instead of {self.unread}")
            self.unread.clear()
        if day - self.opened_on > OLDEST_DAYS and day - (oldest := int(self.read(FORGOTTEN)[0])) > OLDEST_DAYS:
            raise CheckError(f"the topic of an abandoned group still has a record of day {oldest}")
