"""Kills a Kafka Streams application at random, wipes its state, and compares each table that it restores with the model."""
import random
import re
import shutil
from collections.abc import Iterator
from contextlib import contextmanager

from tests.rig import ROOT, CheckError
from tests.rig.process import Process

from . import attempts, offsets, reader, topics
from .model import Log, compare
from .producer import Producer
from .servers import Servers, TableClient

KILLS, PARTITIONS = 10, 2
# As in StreamsTable.java.
APPLICATION, INPUT, CHANGELOG, POSITION = "sums", "amounts", "sums-table-changelog", "position"


def sums(log: Log, position: int) -> dict[str, int]:
    """The model. A sum is wrong if any input was lost or counted twice."""
    table = {POSITION: position} if position else {}
    for _, key, value in log.committed(position):
        if value is None:
            table.pop(key, None)
        else:
            table[key] = table.get(key, 0) + int(value)
    return table


class StreamsTrial:
    def __init__(self, servers: Servers, seed: int) -> None:
        self.servers, self.draw, self.client = servers, random.Random(seed), TableClient(servers)
        self.inputs, self.producer = topics.create(self.client, INPUT, PARTITIONS), Producer(self.client)
        self.changelogs = [Log(CHANGELOG, index) for index in range(PARTITIONS)]
        self.folder = servers.folder / "application"
        self.folder.mkdir()
        self.interrupted = 0

    def run(self) -> list[str]:
        """Returns the lines of the report."""
        for number in range(KILLS):
            with self.application(number):
                self.feed_for_passes(self.draw.randint(3, 8))
                for _ in zip(range(self.draw.randrange(15)), attempts("the last input before a kill"), strict=False):
                    self.feed()
            snapshots = [reader.read(self.client, log) for log in self.changelogs]
            self.interrupted += any(one.last_stable_offset < one.high_watermark for one in snapshots)
        with self.application(KILLS):
            for _ in attempts("the application to commit all of its input"):
                if offsets.fetch(self.client, APPLICATION) == {log.index: log.end() for log in self.inputs}:
                    break
        with self.application(KILLS + 1):
            return self.report()

    @contextmanager
    def application(self, number: int) -> Iterator[None]:
        """Starts it without state, checks what it restores, and ends it with SIGKILL."""
        state, output = self.folder / "state", self.folder / f"{number}.log"
        # With its process id, the next instance fences the last one. Without, the open transaction must time out.
        for folder in state.glob(APPLICATION if number % 4 == 3 else f"{APPLICATION}/0_*"):
            shutil.rmtree(folder)
        committed = offsets.fetch(self.client, APPLICATION)
        # A killed JVM leaves RocksDB's library in its temporary folder.
        command = [ROOT / "scripts/kafka", "test", f"-Djava.io.tmpdir={self.folder}", ROOT / "tests/clients/java/StreamsTable.java",
                   self.servers.bootstrap, self.servers.replicas, state]
        with Process(output, command) as process:
            for _ in attempts(f"the application to restore its table: see {output}"):
                process.check_running()
                if len(restored := dict(re.findall(r"restored (\d+) \{(.*)\}", output.read_text()))) == PARTITIONS:
                    break
            for partition in self.inputs:
                found = {key: int(value) for key, value in re.findall(r"([\w-]+)=(\d+)", restored[str(partition.index)])}
                # The last instance's final commit may have completed after the offsets were fetched.
                position = max(found.get(POSITION, 0), committed.get(partition.index, 0))
                compare(f"the table of {partition} after {number} kills", found, sums(partition, position))
            yield

    def feed(self) -> None:
        """Keys come from a window that moves on, so that no later write hides a key that has wrongly come back."""
        for log in self.inputs:
            keys = [f"key-{log.end() // 5 + self.draw.randrange(100)}" for _ in range(10)]
            self.producer.write(log, [(key, None if self.draw.random() < 0.3 else str(self.draw.randint(1, 999))) for key in keys])

    def feed_for_passes(self, count: int) -> None:
        before = self.servers.passes()
        for _ in attempts(f"{count} cleaner passes over the changelog"):
            self.feed()
            passes = self.servers.passes() - before
            if all(passes[str(log)] >= count for log in self.changelogs):
                return

    def report(self) -> list[str]:
        written = [(log.index, write.record.key) for log in self.inputs for write in log.writes]
        left = [(log.index, record.key) for log in self.changelogs for record in reader.read(self.client, log).records]
        gone = set(written) - set(left)
        if not gone or not self.interrupted:
            raise CheckError(f"the run shows nothing: {len(gone)} tombstones were removed, {self.interrupted} kills hit a transaction")
        passes = self.servers.passes()
        return [
            f"{len(written)} puts and deletes, {KILLS + 1} kills and exact restores, {self.interrupted} kills in an open transaction",
            "cleaner passes: " + ", ".join(f"{passes[str(log)]} of {log}" for log in self.changelogs),
            f"{len(left)} records are left in the changelog; the tombstones of {len(gone)} deleted keys were removed",
        ]
