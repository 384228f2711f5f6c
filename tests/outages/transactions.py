"""BOOTSTRAP TOPIC PARTITIONS NAME PRODUCERS [KEY=VALUE]...: transactions through librdkafka, until the process is killed.

Each writes its number to every partition, and commits it as its group's offset. Every fifth aborts. Each step is printed first.
"""
import itertools
import os
import sys
import threading
import time
from collections.abc import Callable

from tests.rig import library

kafka = library("confluent_kafka")
OFFSETS_TIMEOUT_S = 20


def tell(name: str, number: int, fate: str) -> None:
    os.write(1, f"= {name} {number} {fate} {time.time()}\n".encode())


def retry(call: Callable[..., object], *arguments: object) -> None:
    while True:
        try:
            call(*arguments, 60)
            return
        except kafka.KafkaException as error:
            if not error.args[0].retriable():
                raise


def write(settings: dict[str, str], name: str, topic: str, partitions: int) -> None:
    member = kafka.Consumer({"group.id": name, "log_level": 0})
    group = member.consumer_group_metadata()
    member.close()
    numbers = itertools.count(1)
    while True:
        producer = kafka.Producer(settings | {"transactional.id": name})
        try:
            retry(producer.init_transactions)
            for number in numbers:
                tell(name, number, "begun")
                producer.begin_transaction()
                for partition in range(partitions):
                    producer.produce(topic, f"{name} {number}", partition=partition)
                producer.send_offsets_to_transaction([kafka.TopicPartition(topic, 0, number)], group, OFFSETS_TIMEOUT_S)
                if number % 5 == 0:
                    producer.flush(60)
                    retry(producer.abort_transaction)
                    continue
                tell(name, number, "unknown")
                retry(producer.commit_transaction)
                tell(name, number, "committed")
                time.sleep(0.2)
        except kafka.KafkaException as error:
            os.write(1, f"# {name} starts again: {error}\n".encode())


if __name__ == "__main__":
    bootstrap, topic, partitions, name, producers, *more = sys.argv[1:]
    settings = {"bootstrap.servers": bootstrap, "log_level": "2"} | dict(one.split("=") for one in more)
    for number in range(int(producers)):
        threading.Thread(target=write, args=(settings, f"{name}-{number}", topic, int(partitions))).start()
