"""Transactional librdkafka programs. The first argument is `feed` or `copy`, and the rest are that function's."""
import random
import sys
import time
from collections.abc import Sequence

from confluent_kafka import Consumer, Producer

PARTITIONS, PER_TRANSACTION = 3, 30


def transactional(bootstrap: str, name: str) -> Producer:
    producer = Producer({"bootstrap.servers": bootstrap, "transactional.id": name})
    producer.init_transactions()
    return producer


def begin_with(producer: Producer, topic: str, values: Sequence[bytes]) -> None:
    """Leaves a transaction open with these records in the log. Some attempts are aborted first."""
    while True:
        producer.begin_transaction()
        for value in values:
            producer.produce(topic, value, value, random.randrange(PARTITIONS))
        producer.flush()
        time.sleep(random.uniform(0, 0.05))
        if random.random() > 0.2:
            return
        producer.abort_transaction()


def feed(bootstrap: str, topic: str, first: str, transactions: str) -> None:
    producer, count = transactional(bootstrap, "feeder"), int(first)
    for _ in range(int(transactions)):
        begin_with(producer, topic, [b"%d" % number for number in range(count, count + PER_TRANSACTION)])
        producer.commit_transaction()
        count += PER_TRANSACTION
        print(f"committed {count} {time.time_ns() // 1_000_000}", flush=True)


def copy(bootstrap: str, group: str, source: str, target: str) -> None:
    producer = transactional(bootstrap, group)
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": group, "group.instance.id": "only", "enable.auto.commit": False,
                         "auto.offset.reset": "earliest"})
    consumer.subscribe([source])
    while True:
        if records := consumer.consume(500, 0.02):
            assert not any(record.error() for record in records), [record.error() for record in records]
            begin_with(producer, target, [record.value() for record in records])
            producer.send_offsets_to_transaction(consumer.position(consumer.assignment()), consumer.consumer_group_metadata())
            producer.commit_transaction()


if __name__ == "__main__":
    {"feed": feed, "copy": copy}[sys.argv[1]](*sys.argv[2:])
