#!/usr/bin/env python3
"""Consumer groups and transactions by librdkafka's Python binding. Exit code 0 only when everything was as expected.

groups.py share BOOTSTRAP classic|consumer STRATEGY   members come, go and die: no partition has two owners, none is left out
groups.py static BOOTSTRAP                            a static member that comes back causes no rebalance
groups.py transact BOOTSTRAP N                        consume, transform, produce N records in transactions, some aborted
"""
import collections
import os
import sys
import threading
import time

from client import LIMIT, admin, check, consumer, create, ends, producer
from confluent_kafka import Consumer, ConsumerGroupTopicPartitions, KafkaError, KafkaException, Producer, TopicPartition


class Member(threading.Thread):
    """A consumer that notes what it owns, and commits what it has seen when it gives partitions up."""

    def __init__(self, bootstrap, group, topic, book, name, **settings):
        super().__init__(name=name, daemon=True)
        self.topic, self.book, self.ending, self.trouble = topic, book, threading.Event(), None
        self.owned, self.generations = set(), 0
        self.consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": group, "client.id": name,
                                  "auto.offset.reset": "earliest", "enable.auto.commit": False, **settings})
        self.cooperative = settings.get("partition.assignment.strategy") == "cooperative-sticky" \
            or settings.get("group.protocol") == "consumer"

    def assigned(self, consumer, partitions):
        self.generations += 1
        self.book.take(self.name, {p.partition for p in partitions})
        self.owned |= {p.partition for p in partitions}
        (consumer.incremental_assign if self.cooperative else consumer.assign)(partitions)

    def revoked(self, consumer, partitions):
        numbers = {p.partition for p in partitions}
        positions = [p for p in consumer.position(partitions) if p.offset >= 0]
        if positions:
            consumer.commit(offsets=positions, asynchronous=False)
        self.book.give(self.name, numbers)
        self.owned -= numbers
        consumer.incremental_unassign(partitions) if self.cooperative else consumer.unassign()

    def lost(self, consumer, partitions):
        self.book.give(self.name, {p.partition for p in partitions})
        self.owned -= {p.partition for p in partitions}
        consumer.incremental_unassign(partitions) if self.cooperative else consumer.unassign()

    def run(self):
        try:
            self.consumer.subscribe([self.topic], on_assign=self.assigned, on_revoke=self.revoked, on_lost=self.lost)
            while not self.ending.is_set():
                message = self.consumer.poll(0.05)
                if message is not None and not message.error():
                    self.book.seen[message.partition(), message.offset()] += 1
                elif message is not None and message.error().fatal():
                    raise RuntimeError(message.error())
            self.consumer.close()
        except Exception as trouble:  # told to whoever looks at the member next
            self.trouble = trouble


class Book:
    """Who owns what, across members: two owners at one moment are a fault."""

    def __init__(self):
        self.owner, self.seen, self.lock = {}, collections.Counter(), threading.Lock()
        self.faults = []

    def take(self, name, partitions):
        with self.lock:
            for partition in partitions:
                if self.owner.get(partition, name) != name:
                    self.faults.append(f"{partition} went to {name} while {self.owner[partition]} had it")
                self.owner[partition] = name

    def give(self, name, partitions):
        with self.lock:
            for partition in partitions:
                if self.owner.get(partition) == name:
                    del self.owner[partition]


def settled(book, members, partitions):
    """Waits until all partitions are owned and nobody has two more than another."""
    deadline = time.monotonic() + LIMIT
    while True:
        for member in members:
            check(member.trouble is None, f"{member.name}: {member.trouble}")
        check(not book.faults, book.faults[:3])
        counts = [len(member.owned) for member in members]
        if sum(counts) == partitions and max(counts) - min(counts) <= 1:
            return
        check(time.monotonic() < deadline, f"partitions per member stay at {counts}, owners {book.owner}")
        time.sleep(0.05)


def share(bootstrap, protocol, strategy):
    topic, partitions = f"share-{protocol}-{strategy}-{os.getpid()}", 6
    create(bootstrap, topic, partitions)
    sender = producer(bootstrap)
    for number in range(600):
        sender.produce(topic, str(number), partition=number % partitions)
    check(sender.flush(LIMIT) == 0, "not flushed")
    # If a partition is revoked while librdkafka looks up its earliest offset, the late answer makes it fetch that partition all the same.
    starts = ConsumerGroupTopicPartitions(topic, [TopicPartition(topic, partition, 0) for partition in range(partitions)])
    starter = admin(bootstrap)
    starter.alter_consumer_group_offsets([starts])[topic].result(LIMIT)
    settings = {"group.protocol": "consumer", "group.remote.assignor": strategy} if protocol == "consumer" else {
        "partition.assignment.strategy": strategy, "session.timeout.ms": 6000, "heartbeat.interval.ms": 500}
    book = Book()

    def member(name):
        one = Member(bootstrap, topic, topic, book, name, **settings)
        one.start()
        return one

    members = [member("a"), member("b")]
    settled(book, members, partitions)
    members.append(member("c"))
    settled(book, members, partitions)
    leaving = members.pop(0)
    leaving.ending.set()
    leaving.join(LIMIT)
    check(leaving.trouble is None, f"{leaving.name}: {leaving.trouble}")
    settled(book, members, partitions)
    members.append(member("a"))
    settled(book, members, partitions)
    deadline = time.monotonic() + LIMIT
    while len(book.seen) < 600:
        check(time.monotonic() < deadline, f"{len(book.seen)} of 600 records seen")
        time.sleep(0.05)
    twice = [at for at, times in book.seen.items() if times > 1]
    check(not twice, f"{len(twice)} records came twice although offsets were committed on revoke: {twice[:5]}")
    for one in members:
        one.ending.set()
    for one in members:
        one.join(LIMIT)
        check(one.trouble is None, f"{one.name}: {one.trouble}")
    listed = admin(bootstrap).describe_consumer_groups([topic])[topic].result(LIMIT)
    check(listed.state.name == "EMPTY" and not listed.members, f"after all have left: {listed.state}")
    asked = admin(bootstrap).list_consumer_group_offsets([ConsumerGroupTopicPartitions(topic)])
    committed = asked[topic].result(LIMIT).topic_partitions
    check(sum(p.offset for p in committed) == 600, f"committed: {committed}")
    admin(bootstrap).delete_consumer_groups([topic])[topic].result(LIMIT)
    print("members shared the partitions")


def static(bootstrap):
    topic, partitions = f"static-{os.getpid()}", 4
    create(bootstrap, topic, partitions)
    book = Book()

    def member(name):
        one = Member(bootstrap, topic, topic, book, name, **{
            "partition.assignment.strategy": "range", "group.instance.id": name, "session.timeout.ms": 30000,
            "heartbeat.interval.ms": 500})
        one.start()
        return one

    stays, returns = member("stays"), member("returns")
    settled(book, [stays, returns], partitions)
    before, rounds = set(returns.owned), stays.generations
    returns.ending.set()
    returns.join(LIMIT)
    again = member("returns")
    settled(book, [stays, again], partitions)
    check(again.owned == before, f"{again.owned} and not {before}")
    check(stays.generations == rounds, f"the other member went through {stays.generations - rounds} rebalances")
    for one in (stays, again):
        one.ending.set()
        one.join(LIMIT)
        check(one.trouble is None, f"{one.name}: {one.trouble}")
    print("a static member came back without a rebalance")


def committed_in_any_case(reader):
    """librdkafka gives up after a few attempts while the group has no coordinator."""
    deadline = time.monotonic() + LIMIT
    while True:
        try:
            return reader.committed(reader.assignment(), timeout=LIMIT)
        except KafkaException as error:
            moving = (KafkaError.COORDINATOR_NOT_AVAILABLE, KafkaError.NOT_COORDINATOR, KafkaError.COORDINATOR_LOAD_IN_PROGRESS)
            if error.args[0].code() not in moving or time.monotonic() > deadline:
                raise
            time.sleep(0.1)


def committed_values(bootstrap, topic, partitions):
    """A commit is answered before its markers are written, and until then a read_committed consumer ends short of its records."""
    onlooker = consumer(bootstrap, **{"isolation.level": "read_uncommitted"})
    unread = {partition: ends(onlooker, topic, partition)[1] for partition in range(partitions)}
    onlooker.close()
    audit = consumer(bootstrap, **{"isolation.level": "read_committed", "enable.partition.eof": True})
    audit.assign([TopicPartition(topic, partition, 0) for partition in unread])
    seen = collections.Counter()
    while unread:
        message = audit.poll(LIMIT)
        check(message is not None, f"silence after {len(seen)}, short of the offsets {unread}")
        if not message.error():
            seen[message.value()] += 1
        elif message.error().code() == KafkaError._PARTITION_EOF and message.offset() >= unread.get(message.partition(), 0):
            unread.pop(message.partition(), None)
    audit.close()
    return seen


def transact(bootstrap, count):
    source, target, group = (f"{name}-{os.getpid()}" for name in ("txn-source", "txn-target", "txn-group"))
    create(bootstrap, source, 2)
    create(bootstrap, target, 2)
    sender = producer(bootstrap)
    for number in range(count):
        sender.produce(source, str(number), partition=number % 2)
    check(sender.flush(LIMIT) == 0, "not flushed")
    reader = Consumer({"bootstrap.servers": bootstrap, "group.id": group, "auto.offset.reset": "earliest",
                       "enable.auto.commit": False, "isolation.level": "read_committed"})
    reader.subscribe([source])
    writer = Producer({"bootstrap.servers": bootstrap, "transactional.id": group, "linger.ms": 5})
    writer.init_transactions(LIMIT)
    done, rounds, heard = 0, 0, time.monotonic()
    while done < count:
        messages = [m for m in reader.consume(50, timeout=0.5) if not m.error()]
        if not messages:
            check(time.monotonic() - heard < LIMIT, f"nothing more after {done} of {count}")
            continue
        heard, rounds = time.monotonic(), rounds + 1
        writer.begin_transaction()
        for message in messages:
            writer.produce(target, b"out " + message.value(), partition=message.partition())
        writer.send_offsets_to_transaction(reader.position(reader.assignment()), reader.consumer_group_metadata(), LIMIT)
        if rounds % 3 == 0:
            writer.abort_transaction(LIMIT)
            # The consumer goes back to where the group stands.
            for at in committed_in_any_case(reader):
                reader.seek(TopicPartition(at.topic, at.partition, max(at.offset, 0)))
        else:
            writer.commit_transaction(LIMIT)
            done += len(messages)
    reader.close()
    check(done == count, f"{done} of {count}")
    seen = committed_values(bootstrap, target, 2)
    check(len(seen) == count and max(seen.values()) == 1, f"{len(seen)} values, at most {max(seen.values())} times")
    print(f"records={count} transactions={rounds}")


if __name__ == "__main__":
    commands = {"share": share, "static": static, "transact": transact}
    if len(sys.argv) < 3 or sys.argv[1] not in commands:
        sys.exit(__doc__)
    arguments = sys.argv[2:]
    if sys.argv[1] == "transact":
        arguments[1] = int(arguments[1])
    commands[sys.argv[1]](*arguments)
