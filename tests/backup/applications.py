"""Exactly-once applications that pass numbers through two stages: from `input` to `middle` to `output`."""
import math
import re
import sys
from abc import ABC, abstractmethod
from pathlib import Path

from tests.rig import clients, totals
from tests.rig.wait import TIMEOUT_S

from .pipeline import PARTITIONS
from .sites import Site

PIPELINE = [sys.executable, "-B", Path(__file__).with_name("pipeline.py")]


class Application(ABC):
    input = middle = output = changelog = ""
    # Those that read `input` and `middle`.
    groups = ("", "")

    def topics(self) -> list[str]:
        return [topic for topic in (self.input, self.middle, self.output, self.changelog) if topic]

    @abstractmethod
    def start(self, site: Site) -> None: ...


class Streams(Application):
    """Running totals in Kafka Streams, which uses version 2 of the transaction protocol."""

    input, middle, output, changelog = totals.INPUT, totals.REPARTITION, totals.OUTPUT, totals.CHANGELOG
    groups = (totals.GROUP, totals.GROUP)

    def __init__(self, site: Site) -> None:
        self.classes = site.folder
        totals.build(self.classes)

    def start(self, site: Site) -> None:
        site.add("streams", *totals.command(self.classes, site.bootstrap, site.data))


class Pipeline(Application):
    """Two copying processes with librdkafka, which uses version 1 of the transaction protocol."""

    input, middle, output = "input", "middle", "output"
    groups = ("first", "second")

    def __init__(self, site: Site) -> None:
        clients.create(site, self.middle, PARTITIONS)

    def start(self, site: Site) -> None:
        for group, source, target in zip(self.groups, (self.input, self.middle), (self.middle, self.output), strict=True):
            site.add(group, *PIPELINE, "copy", site.bootstrap, group, source, target)


class Feeder:
    """Writes the numbers from `first` on, in transactions."""

    def __init__(self, site: Site, topic: str, first: int, transactions: int = 1_000_000) -> None:
        self.site, self.process = site, site.add("feeder", *PIPELINE, "feed", site.bootstrap, topic, first, transactions)

    def acknowledged(self, before_ms: float = math.inf) -> int:
        return max(int(count) for count, at_ms in re.findall(r"committed (\d+) (\d+)\n", self.process.output()) if int(at_ms) < before_ms)

    def finish(self) -> int:
        assert self.site.processes.pop("feeder").wait(TIMEOUT_S) == 0, self.process.output()
        return self.acknowledged()
