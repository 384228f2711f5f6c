#!/usr/bin/env python3
"""An order service on librdkafka: `orders.py BOOTSTRAP STEP...`. tests/e2e/orders.rs describes the steps and the output."""
import sys
import threading
import time

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, Message, Producer, TopicPartition

LIMIT = 60


def send(producer: Producer, topic: str, records: list[str]) -> list[str]:
    """Sends the records as one batch, and returns a line for each."""
    lines = [f"undecided {record}" for record in records]
    for index, record in enumerate(records):
        def delivered(error: KafkaError | None, message: Message, index: int = index) -> None:
            outcome = f"refused {records[index]} {error.name()} {error.str()}" if error else None
            lines[index] = outcome or f"stored {records[index]} {message.offset()}"

        key, _, rest = record.partition("=")
        value, _, expected = rest.partition("@")
        headers = [] if key == "-" else [("idempotency-key", key.encode())]
        if expected:
            headers.append(("semel-expected-offset", expected.encode()))
        producer.produce(topic, key=value, value=value, headers=headers, on_delivery=delivered)
    waiting = threading.Timer(1, print, [f"waiting {records[0]}"])
    waiting.start()
    producer.flush(LIMIT)
    waiting.cancel()
    return lines


def read(bootstrap: str, topic: str) -> str:
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": "unused", "enable.auto.commit": False,
                         "enable.partition.eof": True, "check.crcs": True})
    consumer.assign([TopicPartition(topic, 0, OFFSET_BEGINNING)])
    found = []
    while (message := consumer.poll(LIMIT)) is not None and not message.error():
        found.append(f"{message.offset()}:{message.value().decode()}")
    if message is None or message.error().code() != KafkaError._PARTITION_EOF:
        sys.exit(f"FAILED: no end after {found}: {message and message.error()}")
    consumer.close()
    return " ".join(["read", *found])


def main(bootstrap: str, steps: list[str]) -> None:
    producer = Producer({"bootstrap.servers": bootstrap, "enable.idempotence": True, "linger.ms": 10_000,
                         "compression.type": "zstd", "partitioner": "murmur2_random"})
    for verb, *words in map(str.split, steps):
        if verb == "send":
            # Until its partitions are known, librdkafka has no batch to gather records in.
            producer.list_topics(words[0], LIMIT)
            print(*send(producer, words[0], words[1:]), sep="\n")
        elif verb == "unconfirmed":
            send(producer, words[0], words[1:])
        elif verb == "read":
            print(read(bootstrap, words[0]))
        elif verb == "stall":
            time.sleep(2 * LIMIT)
        else:
            sys.exit(f"FAILED: {verb} is no step")


if __name__ == "__main__":
    main(sys.argv[1], sys.argv[2:])
