"""Senders retry webhooks at random brokers while those are killed. A Kafka consumer then counts what is stored.

Usage: python -m tests.e2e.rest.webhook PROGRAMS KILLS
"""
import json
import random
import sys
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from http.client import HTTPException
from itertools import islice

from confluent_kafka import Consumer, TopicPartition

from tests.rig.shapes import Separate

from .harness import KEYS, Api, Servers, last_offset, until

KILLS, SENDERS = int(sys.argv[2]), 6
acknowledged: dict[str, tuple[int, int]] = {}
outcomes: list[str] = []
is_over = threading.Event()


def attempt(key: str, values: list[str]) -> list[dict] | None:
    path, body = ("records", values[0]) if len(values) == 1 else ("batches", [{"value": value} for value in values])
    try:
        response = random.choice(apis).open("POST", f"hooks/{path}", body, Idempotency_Key=key)
        result = json.load(response)
    except (OSError, HTTPException) as error:
        outcomes.append("refused" if isinstance(error, ConnectionRefusedError) else "response lost")
        return None
    if response.status != 200:
        assert result["retriable"], result
        outcomes.append(str(response.status))
        return None
    results = result.get("results", [result])
    outcomes.append("duplicate" if results[0]["duplicate"] else "stored")
    return results


def send(sender: int) -> None:
    number = 0
    while not is_over.wait(0.02):
        number += 1
        key = f"{sender}-{number}"
        values = [f"{key}-{index}" for index in range(3 if sender < 2 else 1)]
        for value, result in zip(values, until(key, partial(attempt, key, values)), strict=True):
            acknowledged[value] = result["partition"], result["offset"]


def await_progress() -> None:
    goal = len(acknowledged) + 40
    until("acknowledgements", lambda: len(acknowledged) >= goal)


def is_in_sync() -> bool:
    topics = consumer.list_topics(timeout=60).topics.values()
    return all(len(partition.isrs) == len(partition.replicas) for topic in topics for partition in topic.partitions.values())


def read_with_kafka(partition: int) -> list[tuple[str, tuple[int, int]]]:
    consumer.assign([TopicPartition("hooks", partition, 0)])
    records = []
    while (message := until("a record", lambda: consumer.poll(1))).value() != b"end":
        assert not message.error(), message.error()
        records.append((message.value().decode(), (partition, message.offset())))
    return records


cluster = Servers(Separate(range(3), coordinators=["transaction-coordinator"], listeners=["rest"]))
apis = [Api(broker.listeners["rest"]) for broker in cluster.brokers]
cluster.cli(f"topic create hooks -p 3 -r 3 --set min.insync.replicas=2 {KEYS}")
consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "count", "log_level": 0,
                     "enable.auto.commit": False, "isolation.level": "read_committed", "reconnect.backoff.max.ms": 200})
# The first two kills spare this broker, and move some of its streams to other leaders.
streams = [apis[2].events(f"hooks/records?partition={partition}") for partition in range(3 if KILLS <= 2 else 0)]
assert all(last_offset(next(stream)) == -1 for stream in streams)
whole = apis[2].events("hooks/records")
assert KILLS > 2 or next(whole)["event"] == "position"
with ThreadPoolExecutor(SENDERS) as pool:
    senders = pool.map(send, range(SENDERS))
    try:
        until("the first batch", lambda: "0-1-0" in acknowledged)
        for kill in range(KILLS):
            await_progress()
            cluster.broker(kill % 3).kill()
            await_progress()
            cluster.broker(kill % 3).start()
            until("the replicas", is_in_sync)
    finally:
        is_over.set()
        list(senders)

apis[0].post("hooks/batches?timeout_ms=50000", [{"value": "end", "partition": partition} for partition in range(3)])
stored = [record for partition in range(3) for record in read_with_kafka(partition)]
print(f"{KILLS} kills: {len(acknowledged)} records acknowledged, {len(stored)} stored; attempts: {dict(Counter(outcomes))}")
assert sorted(stored) == sorted(acknowledged.items()), set(stored) ^ set(acknowledged.items())
for partition, stream in enumerate(streams):
    offsets = (last_offset(event) for event in stream if "data" in event)
    assert all(next(offsets) == offset for _, (of, offset) in stored if of == partition)
records = (json.loads(event["data"]) for event in whole if "data" in event and "event" not in event)
streamed = ((record["value"], (record["partition"], record["offset"])) for record in records if record["value"] != "end")
assert sorted(islice(streamed, len(stored)), key=lambda record: record[1][0]) == stored
expected = [value for value, (partition, _) in stored if partition == 0][:10_000]
for api in apis:
    events = api.events(f"hooks/records?partition=0&limit={len(expected)}")
    assert [json.loads(event["data"])["value"] for event in events if "data" in event] == expected
