"""Fills a cluster with what the browser tests look at, prints `ready`, and keeps it alive: scene.py BOOTSTRAP."""

import json
import random
import sys
import time
from typing import Any

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

BOOTSTRAP = {"bootstrap.servers": sys.argv[1]}
LIMIT_S = 60
LIFETIME_S = 900
# The same as in browser.js.
MARKUP = """<img src=x onerror="alert(1)"></td><script>alert(2)</script>&amp;'"""


def order(number: int) -> dict[str, Any]:
    value = {"order": number, "customer": ["ada", "grace", "edsger", "barbara"][number % 4], "cents": 1250 + number * 731 % 9000}
    return {"key": f"order-{number}", "value": json.dumps(value), "headers": {"trace": f"t{number:04}"}}


def check_delivery(error: object, _: object) -> None:
    assert error is None, error


def transactional(transactional_id: str) -> Producer:
    producer = Producer({**BOOTSTRAP, "transactional.id": transactional_id, "transaction.timeout.ms": LIFETIME_S * 1000})
    producer.init_transactions(LIMIT_S)
    return producer


def write(producer: Producer, topic: str, partition: int, numbers: range) -> None:
    for number in numbers:
        producer.produce(topic, partition=partition, **order(number))
    assert producer.flush(LIMIT_S) == 0


def consumer(group: str, **settings: str) -> Consumer:
    return Consumer({**BOOTSTRAP, "group.id": group, "auto.offset.reset": "earliest", "auto.commit.interval.ms": 200, **settings})


def commit(group: str, *offsets: TopicPartition) -> None:
    idle = consumer(group)
    idle.commit(offsets=list(offsets), asynchronous=False)
    idle.close()


def orders(plain: Producer) -> Producer:
    """Partition 0: plain 0-59, committed 60-62, marker 63, aborted 64-65, marker 66, open 67-68, and held behind them 69-71."""
    write(plain, "orders", 0, range(60))
    write(plain, "orders", 1, range(100, 140))
    write(plain, "orders", 2, range(200, 225))
    checkout = transactional("checkout-7")
    checkout.begin_transaction()
    write(checkout, "orders", 0, range(60, 63))
    checkout.commit_transaction(LIMIT_S)
    checkout.begin_transaction()
    write(checkout, "orders", 0, range(64, 66))
    checkout.abort_transaction(LIMIT_S)
    checkout.begin_transaction()
    write(checkout, "orders", 0, range(67, 69))
    write(checkout, "invoices", 0, range(2))
    checkout.send_offsets_to_transaction([TopicPartition("orders", 1, 12)], consumer("invoicing").consumer_group_metadata(), LIMIT_S)
    write(plain, "orders", 0, range(69, 72))
    commit("reporting", TopicPartition("orders", 0, 50), TopicPartition("orders", 1, 10), TopicPartition("orders", 2, 25))
    return checkout


def dead_letters(plain: Producer) -> None:
    for number, cause in [(3, "no such customer"), (7, "no such customer"), (9, MARKUP)]:
        about = {"topic": "refunds", "partition": 0, "offset": number, "group": "billing", "cause": cause, "error": cause, "attempts": 3}
        headers = {f"semel.dead-letter.{name}": str(value) for name, value in about.items()}
        plain.produce("refunds.dlq", **{**order(number), "headers": headers})


def hostile(plain: Producer) -> Producer:
    plain.produce("hostile", key=MARKUP, value=json.dumps({MARKUP: MARKUP, "id": 2**63 - 1}), headers={MARKUP: MARKUP})
    plain.produce("hostile", key="invoice\u202efdp.exe\x1b[2J", value=b"\xff\x00\x01<b>", timestamp=2**62)
    plain.produce("hostile", key="=1+1", value=None)
    assert plain.flush(LIMIT_S) == 0
    commit("..", TopicPartition("hostile", 0, 1))
    producer = transactional(MARKUP)
    producer.begin_transaction()
    write(producer, "hostile", 0, range(1))
    return producer


def encodings(plain: Producer) -> None:
    """Binary data that is valid UTF-8, and JSON that parsing and printing would change."""
    plain.produce("payments", key=(42).to_bytes(8, "big"), value=b"\n\x0cAda Lovelace\x10\x07", headers={"attempt": b"\0\0\0\3"})
    for name in ["Müller 😀", "Miller", "Müller"]:
        payee = json.dumps({"name": name, "path": "C:\\u00fc"})
        plain.produce("payments", key="payment", value=f'{{"to": {payee}, "id": 9007199254740993, "sum": 1.50}}\r\n')


def main() -> None:
    admin = AdminClient(BOOTSTRAP)
    topics = {"orders": 3, "invoices": 1, "clicks": 4, "refunds": 1, "refunds.dlq": 1, "hostile": 1, "payments": 1}
    any_time = {"message.timestamp.after.max.ms": str(2**63 - 1)}
    for created in admin.create_topics([NewTopic(name, partitions, 2, config=any_time) for name, partitions in topics.items()]).values():
        created.result(LIMIT_S)
    plain = Producer({**BOOTSTRAP, "enable.idempotence": True, "on_delivery": check_delivery})
    dead_letters(plain)
    encodings(plain)
    _open_transactions = [orders(plain), hostile(plain)]
    members = [
        (consumer("billing", **{"client.id": "billing-1"}), "orders"),
        (consumer("analytics", **{"client.id": "analytics-1", "group.protocol": "consumer"}), "clicks"),
        (consumer(MARKUP, **{"client.id": MARKUP}), "hostile"),
    ]
    for member, topic in members:
        member.subscribe([topic])

    is_ready, began = False, time.monotonic()
    while time.monotonic() - began < LIFETIME_S:
        for number in range(random.randint(2, 12)):
            plain.produce("clicks", **order(number))
        plain.poll(0)
        for member, _ in members:
            member.consume(500, 0.12)
        if not is_ready and all(member.assignment() for member, _ in members):
            is_ready = members[0][0].committed([TopicPartition("orders", 0)], LIMIT_S)[0].offset == 67
            if is_ready:
                print("ready", flush=True)


main()
