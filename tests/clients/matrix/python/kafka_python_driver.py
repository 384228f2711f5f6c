"""The client matrix's driver for kafka-python. See ../README.md."""
import logging
import sys

from kafka import KafkaConsumer, KafkaProducer


def produce(broker, topic):
    producer = KafkaProducer(bootstrap_servers=broker)
    for line in sys.stdin.buffer:
        sent = [producer.send(topic, word, word, headers=[("idempotency-key", word)]) for word in line.split()]
        producer.flush()
        print(*(future.value.offset if future.succeeded() else "failed" for future in sent), flush=True)


def consume(broker, group, isolation, *topics):
    settings = {} if isolation == "default" else {"isolation_level": isolation}
    for record in KafkaConsumer(*topics, bootstrap_servers=broker, group_id=group, auto_offset_reset="earliest", **settings):
        print(record.topic, record.offset, record.key.hex(), (record.value or b"").hex(), sep=",", flush=True)


logging.basicConfig()
{"produce": produce, "consume": consume}[sys.argv[1]](*sys.argv[2:])
