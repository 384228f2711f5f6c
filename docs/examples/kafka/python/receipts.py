"""Writes exactly one record to `receipts` for each record of `payments`. ../../README.md says how to run it.

It exits on any error, and resumes from its last commit when it is restarted.
"""
from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition

cluster = {"bootstrap.servers": "127.0.0.1:9092"}
consumer = Consumer(cluster | {"group.id": "receipts", "group.instance.id": "receipts-1", "auto.offset.reset": "earliest",
                               "enable.auto.commit": False, "isolation.level": "read_committed"})
# Without the last two settings, confluent-kafka 2.16.1 can hang in send_offsets_to_transaction after a broker stops, also with Kafka.
producer = Producer(cluster | {"transactional.id": "receipts-1", "metadata.recovery.strategy": "none", "connections.max.idle.ms": 5000})
producer.init_transactions()
consumer.subscribe(["payments"])

while True:
    payments = consumer.consume(500, timeout=0.1)
    if not payments:
        continue
    producer.begin_transaction()
    positions = {}
    for payment in payments:
        if payment.error():
            raise KafkaException(payment.error())
        producer.produce("receipts", key=payment.key(), value=b"received " + (payment.value() or b""))
        positions[payment.partition()] = TopicPartition("payments", payment.partition(), payment.offset() + 1)
    producer.send_offsets_to_transaction(list(positions.values()), consumer.consumer_group_metadata())
    producer.commit_transaction()    # raises if a send has failed
