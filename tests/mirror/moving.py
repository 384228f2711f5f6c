"""Cutovers and rollbacks."""
from tests.rig import clients
from tests.rig.wait import TIMEOUT_S, until
from tests.rig.wire import raw
from tests.rig.wire.errors import code

from .command import Mirror
from .copying import numbers


def round_trip(mirror: Mirror) -> None:
    """Transactions and a group move to Semel and back, with the same offsets."""
    source, target = mirror.source, mirror.target
    plain, orders, group = "round_trip-plain", "round_trip-orders", "round_trip-group"
    clients.create(source, plain)
    clients.create(source, orders, 2)
    raw.produce(source, plain, numbers(0, 20))
    mirror.create()
    writer = clients.transactional(source, "round_trip")
    clients.transact(writer, orders, "first", "aborted", "second", "open")
    assert clients.consume(source, group, plain, 5) == numbers(0, 5)
    mirror.await_copy(orders)
    assert clients.values(target, orders) == ["first", "second"]
    mirror.await_obstacle("cutover", "transaction")
    writer.commit_transaction(TIMEOUT_S)

    assert mirror.move("cutover", "--dry-run")["dry_run"]
    assert raw.try_produce(target, plain, ["refused"])["ErrorCode"] == code("NOT_ENOUGH_REPLICAS")
    assert clients.consume(source, group, plain, 2) == numbers(5, 7)
    evidence = mirror.move("cutover")
    assert {one["name"]: one["end_offsets"] for one in evidence["topics"]} == {topic: raw.ends(source, topic) for topic in (plain, orders)}
    assert clients.consume(target, group, plain, 3) == numbers(7, 10)
    mirror.await_copy(orders)
    assert raw.produce(target, plain, numbers(20, 30)) == 20
    assert mirror.move("cutover") == evidence

    writer = clients.transactional(target, "round_trip")
    clients.transact(writer, orders, "third", "aborted here", "fourth", "open here")
    mirror.await_obstacle("rollback", "transaction")
    writer.abort_transaction(TIMEOUT_S)
    assert clients.consume(target, group, plain, 15) == numbers(10, 25)
    evidence = mirror.move("rollback")
    for topic in (plain, orders):
        mirror.check_records(topic)
    assert clients.consume(source, group, plain, 5) == numbers(25, 30)
    assert raw.try_produce(target, plain, ["refused"])["ErrorCode"] == code("POLICY_VIOLATION")
    clients.transact(clients.transactional(source, "round_trip"), orders, "fifth")
    until("the last commit", lambda: raw.ends(source, orders) == raw.ends(source, orders, committed=True))
    assert clients.values(source, orders) == ["first", "second", "open", "third", "fourth", "fifth"]
    assert mirror.move("rollback") == evidence
    assert not mirror.status()["alarm"]


def writers(mirror: Mirror) -> None:
    """A cutover waits for a writer. One that comes back raises the alarm, and rules a rollback out."""
    source, target, topic = mirror.source, mirror.target, "writers-topic"
    clients.create(source, topic)
    mirror.create()
    with clients.repeating(lambda: raw.produce(source, topic, ["busy"]), 0.1):
        until("the first records", lambda: raw.offset(target, topic))
        mirror.await_obstacle("cutover", topic, quiet_for="5s")
    mirror.move("cutover")
    mirror.check_records(topic)
    assert not mirror.status()["alarm"]

    end = raw.produce(source, topic, ["stray"])
    assert topic in until("the alarm", lambda: mirror.status()["alarm"], 0.5)
    assert raw.produce(target, topic, ["new", "newer"]) == end
    mirror.refusal("rollback", "--quiet-for=200ms", "--wait=2s")
    assert clients.values(source, topic)[end:] == ["stray"]


def producer_ids(mirror: Mirror) -> None:
    """A producer with the id, epoch and sequence of a copied batch is not taken for its retry, also after a restart."""
    source, target, topic = mirror.source, mirror.target, "producer_ids-topic"
    producer = raw.new_producer_id(target)
    clients.create(source, topic, 2)
    for partition in (0, 1):
        raw.produce(source, topic, ["theirs"], partition, producer, 0)
    mirror.create()
    mirror.move("cutover")
    assert raw.produce(target, topic, ["ours"], 0, producer, 0) == 1
    target.restart()
    # In partition 0 this is a real retry.
    for partition in (0, 1):
        assert raw.produce(target, topic, ["ours"], partition, producer, 0) == 1
        assert clients.values(target, topic, partition) == ["theirs", "ours"]
    mirror.move("rollback")
    mirror.check_records(topic)


def purges(mirror: Mirror) -> None:
    """The way back repeats what Kafka Streams deletes of a repartition topic, and no other deletion."""
    source, target, topics = mirror.source, mirror.target, ("purges-app-repartition", "purges-orders")
    for topic in topics:
        clients.create(source, topic, settings={"retention.ms": "-1"})
        raw.produce(source, topic, numbers(0, 10))
    mirror.create()
    mirror.await_same_ends(topics[1])
    mirror.move("cutover")
    mirror.run("copy-back")
    for topic in topics:
        raw.produce(target, topic, numbers(10, 20))
        mirror.await_same_ends(topic)
        assert raw.delete_records(target, topic, 20) == 0
    until("the purge at the source", lambda: raw.offset(source, topics[0], 0, -2) == 20, 1)
    raw.produce(target, topics[0], numbers(20, 30))
    mirror.move("rollback")
    mirror.check_records(topics[0])
    clients.check_equal(topics[1], numbers(0, 20), clients.values(source, topics[1]))
