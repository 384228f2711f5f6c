"""Three kinds of application. Each reads another team's topic, and runs in the cluster that has its own."""
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field

from confluent_kafka import Consumer, KafkaError, Message, TopicPartition

from tests.rig import clients, totals
from tests.rig.cluster import Cluster
from tests.rig.process import Process, stop_all
from tests.rig.wait import TIMEOUT_S, until
from tests.rig.wire import raw

from .command import Mirror
from .copying import numbers


@dataclass(eq=False)
class Team:
    """An exactly-once pipeline with librdkafka."""

    mirror: Mirror
    home: Cluster
    supplier: Team = field(init=False, repr=False)
    # Whether both clusters have its topic, and whether a mirror keeps them alike.
    is_copied: bool = False
    is_linked: bool = False

    @property
    def topic(self) -> str:
        return f"{self.mirror.name}-out"

    @property
    def group(self) -> str:
        return f"{self.supplier.topic}-job"

    def work(self, limit: int) -> None:
        """Processes up to so many records, of those that its cluster has."""
        if self.home is self.mirror.target and not self.supplier.is_copied:
            return
        if self.supplier.is_linked:
            self.supplier.mirror.await_same_ends(self.supplier.topic)
        self.process(limit)
        until(f"the commit in {self.topic}", lambda: raw.ends(self.home, self.topic) == raw.ends(self.home, self.topic, committed=True))

    def process(self, limit: int) -> None:
        sender = clients.transactional(self.home, self.group)
        with self.reading(limit) as (member, records):
            if records:
                sender.begin_transaction()
                clients.send(sender, self.topic, [record.value().decode() for record in records])
                position = TopicPartition(self.supplier.topic, 0, records[-1].offset() + 1)
                sender.send_offsets_to_transaction([position], member.consumer_group_metadata(), TIMEOUT_S)
                sender.commit_transaction(TIMEOUT_S)

    @contextmanager
    def reading(self, limit: int) -> Iterator[tuple[Consumer, list[Message]]]:
        records = list[Message]()
        with clients.consumer(self.home, self.group, {"auto.offset.reset": "earliest", "enable.partition.eof": True}) as member:
            member.subscribe([self.supplier.topic])
            while len(records) < limit:
                [record] = until(f"a record for {self.group}", lambda: [one] if (one := member.poll(1)) is not None else None)
                if record.error():
                    assert record.error().code() == KafkaError._PARTITION_EOF, record.error()
                    break
                records.append(record)
            yield member, records

    def check(self) -> None:
        clients.check_equal(self.topic, clients.values(self.home, self.supplier.topic), clients.values(self.home, self.topic))


@dataclass(eq=False)
class Shop(Team):
    """It takes orders, and a plain consumer reads what has become of them."""

    orders: int = 0
    seen: list[str] = field(default_factory=list)

    def order(self, count: int) -> None:
        raw.produce(self.home, self.topic, numbers(self.orders, self.orders + count))
        self.orders += count

    def process(self, limit: int) -> None:
        with self.reading(limit) as (member, records):
            if records:
                self.seen += [record.value().decode() for record in records]
                member.commit(records[-1], asynchronous=False)

    def check(self) -> None:
        clients.check_equal(self.topic, numbers(0, self.orders), clients.values(self.home, self.topic))
        clients.check_equal(self.group, numbers(0, self.orders), [value.split()[0] for value in self.seen])


class Streams(Team):
    """Kafka Streams with exactly-once, a repartition topic and a store. Its member outlives each run by ten seconds."""

    def process(self, limit: int) -> None:
        home, work, source = self.home, self.mirror.target.folder, self.supplier.topic
        last = clients.read(home, source)[-1].offset
        if clients.committed(home, self.group, source)[0] > last:
            return
        if not (work / "Totals.class").exists():
            totals.build(work)
        with Process(work / "application.log", totals.command(work, home.bootstrap, work, (self.group, source, self.topic))) as application:
            until(f"the results in {self.topic}", lambda: len(clients.read(home, self.topic)) > last, 0.5)
            stop_all([application], timeout_s=TIMEOUT_S)

    def check(self) -> None:
        sums, expected = Counter[int](), []
        for number in map(int, clients.values(self.home, self.supplier.topic)):
            sums[number % 17] += number
            expected.append(f"{number} {sums[number % 17]}")
        clients.check_equal(self.topic, expected, clients.values(self.home, self.topic))
