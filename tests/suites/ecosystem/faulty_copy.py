"""Copies `in` to `out` in transactions, with the fault that its second argument names."""
import sys
import time

from confluent_kafka import Consumer, Producer, TopicPartition

bootstrap, fault = sys.argv[1:]
# After a new bootstrap, librdkafka waits for ever to send offsets to the coordinator that it has cached.
producer = Producer({"bootstrap.servers": bootstrap, "transactional.id": "copy", "metadata.recovery.strategy": "none"})
producer.init_transactions()
consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": "copy", "enable.auto.commit": False, "auto.offset.reset": "earliest"})
consumer.assign([TopicPartition("in", partition) for partition in range(3)])

while True:
    records = [record for record in consumer.consume(10_000, 0.1) if not record.error()]
    if not records:
        continue
    if fault == "loses":
        # Before the output is committed.
        consumer.commit(asynchronous=False)
    producer.begin_transaction()
    for record in reversed(records) if fault == "reorders" else records:
        producer.produce("out", record.value(), record.key(), partition=record.partition())
    # The one that doubles commits no offsets at all.
    if fault == "reorders":
        producer.send_offsets_to_transaction(consumer.position(consumer.assignment()), consumer.consumer_group_metadata())
    producer.flush()
    # Keeps the transaction open for long enough to be killed in.
    time.sleep(0.1)
    producer.commit_transaction()
