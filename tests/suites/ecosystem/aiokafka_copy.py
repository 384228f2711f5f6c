"""Copies `in` to `out` exactly once. Any error ends it."""
import asyncio
import logging
import os
import sys

from aiokafka import AIOKafkaConsumer, AIOKafkaProducer, ConsumerRebalanceListener, TopicPartition


class EndOnRevoke(ConsumerRebalanceListener):
    """aiokafka does not ask for stable offsets, so only a new start, which ends the last transaction first, may fetch them."""

    def on_partitions_revoked(self, revoked: set[TopicPartition]) -> None:
        if revoked:
            os._exit(1)

    def on_partitions_assigned(self, assigned: set[TopicPartition]) -> None:
        pass


async def copy(bootstrap: str) -> None:
    producer = AIOKafkaProducer(bootstrap_servers=bootstrap, transactional_id="copy")
    await producer.start()
    consumer = AIOKafkaConsumer(bootstrap_servers=bootstrap, group_id="copy", enable_auto_commit=False, auto_offset_reset="earliest",
                                isolation_level="read_committed", session_timeout_ms=6000, heartbeat_interval_ms=1000)
    consumer.subscribe(["in"], listener=EndOnRevoke())
    await consumer.start()
    while True:
        batches = await consumer.getmany(timeout_ms=1000)
        if not batches:
            continue
        async with producer.transaction():
            for records in batches.values():
                for record in records:
                    await producer.send("out", record.value, record.key, record.partition)
            await producer.send_offsets_to_transaction({source: records[-1].offset + 1 for source, records in batches.items()}, "copy")
            # Keeps the transaction open for long enough to be killed in.
            await asyncio.sleep(0.1)


logging.basicConfig(level=logging.INFO)
asyncio.run(copy(sys.argv[1]))
