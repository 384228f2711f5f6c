"""What applications do, through librdkafka."""
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import closing, contextmanager
from itertools import zip_longest
from threading import Event
from typing import Any, NamedTuple

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, NewPartitions, NewTopic

from .cluster import Cluster
from .wait import TIMEOUT_S, until
from .wire import raw


class Record(NamedTuple):
    partition: int
    offset: int
    key: bytes | None
    value: bytes | None
    timestamp: int
    headers: object


def connection(cluster: Cluster) -> dict[str, object]:
    return {"bootstrap.servers": cluster.bootstrap, "log_level": 2, "reconnect.backoff.max.ms": 500}


def administer(cluster: Cluster, request: Callable[[AdminClient], dict[Any, Future]]) -> Any:
    admin = AdminClient(connection(cluster))
    [response] = request(admin).values()
    return response.result(TIMEOUT_S)


def create(cluster: Cluster, topic: str, partitions: int = 1, settings: dict[str, str] | None = None) -> None:
    def attempt() -> bool:
        try:
            administer(cluster, lambda admin: admin.create_topics([NewTopic(topic, partitions, cluster.replicas, config=settings or {})]))
        except KafkaException as error:
            # With ZooKeeper, a deleted topic keeps its name for a while.
            if error.args[0].code() != KafkaError.TOPIC_ALREADY_EXISTS:
                raise
            return False
        return True

    until(f"the creation of {topic}", attempt)
    until(f"the leaders of {topic}", lambda: raw.ends(cluster, topic) == [0] * partitions)


def delete(cluster: Cluster, topic: str) -> None:
    administer(cluster, lambda admin: admin.delete_topics([topic]))


def add_partitions(cluster: Cluster, topic: str, total: int) -> None:
    administer(cluster, lambda admin: admin.create_partitions([NewPartitions(topic, total)]))


def setting(cluster: Cluster, topic: str, name: str) -> str:
    return administer(cluster, lambda admin: admin.describe_configs([ConfigResource("TOPIC", topic)]))[name].value


def change_setting(cluster: Cluster, topic: str, name: str, value: str) -> None:
    change = ConfigResource("TOPIC", topic, incremental_configs=[ConfigEntry(name, value, incremental_operation=AlterConfigOpType.SET)])
    administer(cluster, lambda admin: admin.incremental_alter_configs([change]))


def producer(cluster: Cluster, settings: dict[str, object] | None = None) -> Producer:
    return Producer(connection(cluster) | {"enable.idempotence": True} | (settings or {}))


def transactional(cluster: Cluster, name: str) -> Producer:
    made = producer(cluster, {"transactional.id": name, "transaction.timeout.ms": 600_000})
    made.init_transactions(TIMEOUT_S)
    return made


def send(sender: Producer, topic: str, values: Iterable[str], partition: int = 0) -> None:
    errors = []
    for value in values:
        sender.produce(topic, value, value[:20], partition, headers=[("binary", b"\0\xff"), ("null", None)],
                       on_delivery=lambda error, _: errors.append(error))
    assert sender.flush(TIMEOUT_S) == 0 and not any(errors), errors


def transact(sender: Producer, topic: str, *values: str) -> None:
    """One transaction for each value, in partitions 0 and 1. One that begins with "aborted" or "open" ends up so."""
    for value in values:
        sender.begin_transaction()
        for partition in (0, 1):
            send(sender, topic, [value], partition)
        if not value.startswith("open"):
            (sender.abort_transaction if value.startswith("aborted") else sender.commit_transaction)(TIMEOUT_S)


def consumer(cluster: Cluster, group: str, settings: dict[str, object]) -> closing[Consumer]:
    common = {"group.id": group, "enable.auto.commit": False, "check.crcs": True, "fetch.wait.max.ms": 50, "auto.offset.reset": "error"}
    return closing(Consumer(connection(cluster) | common | settings))


def read(cluster: Cluster, topic: str) -> list[Record]:
    """The committed records, by partition and offset."""
    records, unread, deadline = [], set(until(topic, lambda: raw.leaders(cluster, topic))), time.monotonic() + TIMEOUT_S
    with consumer(cluster, "checker", {"enable.partition.eof": True}) as reader:
        reader.assign([TopicPartition(topic, partition, OFFSET_BEGINNING) for partition in unread])
        while unread:
            assert time.monotonic() < deadline, f"the partitions {unread} of {topic} were not read to their ends"
            if (got := reader.poll(1)) is None:
                continue
            if got.error():
                assert got.error().code() == KafkaError._PARTITION_EOF, got.error()
                unread.discard(got.partition())
            else:
                records.append(Record(got.partition(), got.offset(), got.key(), got.value(), got.timestamp()[1], got.headers()))
    return sorted(records)


def values(cluster: Cluster, topic: str, partition: int = 0) -> list[str]:
    return [record.value.decode() for record in read(cluster, topic) if record.partition == partition]


def consume(cluster: Cluster, group: str, topic: str, count: int) -> list[str]:
    """Joins the group, reads so many records, commits and leaves."""
    with consumer(cluster, group, {"auto.offset.reset": "earliest"}) as member:
        member.subscribe([topic])
        records = member.consume(count, TIMEOUT_S)
        assert len(records) == count and not any(record.error() for record in records), [record.error() for record in records]
        member.commit(records[-1], asynchronous=False)
        return [record.value().decode() for record in records]


def committed(cluster: Cluster, group: str, topic: str) -> list[int]:
    with consumer(cluster, group, {}) as reader:
        partitions = [TopicPartition(topic, partition) for partition in sorted(raw.leaders(cluster, topic))]
        return [partition.offset for partition in reader.committed(partitions, TIMEOUT_S)]


@contextmanager
def repeating(action: Callable[[], object], pause_s: float) -> Iterator[None]:
    """Repeats `action` in the background."""
    def loop() -> None:
        while not stop.wait(pause_s):
            action()

    stop = Event()
    with ThreadPoolExecutor(1) as pool:
        looping = pool.submit(loop)
        try:
            yield
        finally:
            stop.set()
        looping.result()


def check_equal(what: str, expected: Sequence[object], found: Sequence[object]) -> None:
    for index, (one, other) in enumerate(zip_longest(expected, found)):
        assert one == other, f"{what}: item {index} of {len(expected)} should be {str(one)[:400]}, and is {str(other)[:400]}"
