"""One client at one isolation level: it produces to a topic of its own, then reads that and the prepared ones in a group."""
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

from tests.rig import CheckError
from tests.rig.cluster import Cluster

from . import await_no, topics
from .clients import Client
from .cluster import Admin
from .driver import Driver
from .model import Log, difference
from .proxy import FETCH, OFFSET_COMMIT, PRODUCE

# The words of a line are sent together. Some lines repeat records that are no neighbours in the log, or in another order.
LINES = ("a b c d", "e f", "a d", "a g h", "i b j", "d c a", "k k l c", "e f")
IDLE_S = 2
# For each broker. No client's default wait is below 250 ms.
IDLE_FETCHES_PER_S_MAX = 6


class Trial:
    def __init__(self, client: Client, isolation: str, cluster: Cluster, prepared: list[Log], folder: Path) -> None:
        self.client, self.isolation, self.cluster = client, isolation, cluster
        # Of its topic, its group and its folder.
        self.name = f"{client.name}-{isolation}"
        self.folder = folder / self.name
        self.folder.mkdir()
        self.admin = Admin(cluster)
        # franz-go compresses with snappy, which `Admin.records` cannot read.
        self.writer = topics.create(self.admin, self.name, {"compression.type": "uncompressed"})
        self.logs = [self.writer.log, *(log for log in prepared if log.topic != "codecs" or client.has_all_codecs)]
        self.failures: list[str] = []

    def run(self) -> list[str]:
        """What has failed."""
        with self.check("producing"), self.start("produce", self.name) as producer:
            self.produce(producer)
        isolation = "default" if self.isolation == self.client.isolations[0] else self.isolation
        with self.check("consuming"), self.start("consume", self.name, isolation, *(log.topic for log in self.logs)) as consumer:
            self.consume(consumer)
        return self.failures

    def start(self, *arguments: str) -> closing[Driver]:
        return closing(Driver(self.client, self.cluster, self.folder, *arguments))

    @contextmanager
    def check(self, name: str) -> Iterator[None]:
        try:
            yield
        except CheckError as error:
            self.failures.append(f"{name}: {error}")

    def produce(self, producer: Driver) -> None:
        reports = [report for line in LINES for report in producer.send(line.split())]
        # These take the offsets that a report beyond the log's end would name, and wait for what was sent with acks=1.
        self.writer.send("w x y z")
        log = self.writer.log
        log.idempotency_keys |= {word for word, _ in reports}
        # The order is the client's: a retry may overtake.
        log.records = self.admin.records(log.topic)
        stored = {record.offset: record.value.decode() for record in log.records}
        if sorted(stored.values() if self.admin.checks_keys else set(stored.values())) != sorted(log.idempotency_keys):
            raise CheckError(f"not each record is stored once: {stored}")
        if wrong := [f"{word} at {offset}, where {stored[offset]} is" for word, offset in reports if stored.get(offset, word) != word]:
            raise CheckError(f"delivery reports name {'; '.join(wrong)}")
        check_losses(producer, PRODUCE)

    def consume(self, consumer: Driver) -> None:
        await_no(lambda: self.wrong_records(consumer))
        # Duplicates also reach a consumer that already waits at the end.
        self.writer.send("a", "b c")
        with self.check("lag"):
            await_no(self.lags)
        with self.check("idling"):
            self.check_idle(consumer)
        self.writer.send("a last b")
        await_no(lambda: self.wrong_records(consumer))
        check_losses(consumer, FETCH, OFFSET_COMMIT)

    def wrong_records(self, consumer: Driver) -> str:
        differences = []
        for log in self.logs:
            sees_aborted = self.isolation == "read_uncommitted" or self.client.delivers_aborted
            expected = log.records + (log.aborted if sees_aborted else []) + (log.markers if self.client.delivers_markers else [])
            # A marker's value is the epoch of the coordinator that wrote it.
            markers = {marker.offset for marker in log.markers}
            found = [one._replace(value=b"") if one.offset in markers else one for one in consumer.consumed(log.topic)]
            differences.append(difference(log.topic, found, sorted(expected)))
        return "; ".join(filter(None, differences))

    def lags(self) -> str:
        return ", ".join(f"{lag} in {log.topic}" for log in self.logs if (lag := self.admin.lag(self.name, log.topic)))

    def check_idle(self, consumer: Driver) -> None:
        before, begin = consumer.proxy.responses[FETCH], time.monotonic()
        time.sleep(IDLE_S)
        rate = (consumer.proxy.responses[FETCH] - before) / (time.monotonic() - begin)
        if rate > IDLE_FETCHES_PER_S_MAX * len(self.cluster.brokers):
            raise CheckError(f"{rate:.0f} fetches a second")


def check_losses(driver: Driver, *apis: int) -> None:
    """A client that has found a way round the proxy would pass without a lost response."""
    for api in apis:
        if driver.proxy.responses[api] < min(driver.proxy.lost[api], default=0):
            raise CheckError(f"the proxy has lost no response of API {api}")
