"""The client matrix's driver for aiokafka. See ../README.md."""
import asyncio
import sys

from aiokafka import AIOKafkaConsumer, AIOKafkaProducer


async def produce(broker, topic):
    async with AIOKafkaProducer(bootstrap_servers=broker) as producer:
        while line := await asyncio.to_thread(sys.stdin.buffer.readline):
            sent = [await producer.send(topic, word, word, headers=[("idempotency-key", word)]) for word in line.split()]
            reports = await asyncio.gather(*sent, return_exceptions=True)
            print(*("failed" if isinstance(report, Exception) else report.offset for report in reports), flush=True)


async def consume(broker, group, isolation, *topics):
    settings = {} if isolation == "default" else {"isolation_level": isolation}
    async with AIOKafkaConsumer(*topics, bootstrap_servers=broker, group_id=group, auto_offset_reset="earliest", **settings) as consumer:
        async for record in consumer:
            print(record.topic, record.offset, record.key.hex(), (record.value or b"").hex(), sep=",", flush=True)


asyncio.run({"produce": produce, "consume": consume}[sys.argv[1]](*sys.argv[2:]))
