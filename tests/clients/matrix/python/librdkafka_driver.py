"""The client matrix's driver for librdkafka. See ../README.md."""
import sys
from functools import partial

from confluent_kafka import Consumer, Producer


def produce(broker, topic):
    def report(index, error, message):
        offset = message.offset()
        offsets[index] = "failed" if error else -1 if offset is None else offset

    producer = Producer({"bootstrap.servers": broker})
    for line in sys.stdin:
        offsets = [None] * len(line.split())
        for index, word in enumerate(line.split()):
            producer.produce(topic, word, word, headers={"idempotency-key": word}, on_delivery=partial(report, index))
        producer.flush()
        print(*offsets, flush=True)


def consume(broker, group, _isolation, *topics):
    consumer = Consumer({"bootstrap.servers": broker, "group.id": group, "auto.offset.reset": "earliest"})
    consumer.subscribe(list(topics))
    while True:
        message = consumer.poll()
        if message.error():
            sys.exit(str(message.error()))
        print(message.topic(), message.offset(), message.key().hex(), (message.value() or b"").hex(), sep=",", flush=True)


{"produce": produce, "consume": consume}[sys.argv[1]](*sys.argv[2:])
