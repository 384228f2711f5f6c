"""A team's applications, and the trivial model of what they must produce.

A shop sends orders with a schema. A processor turns each into a ledger entry and its account's last order, in a transaction with its
offsets. An auditor reads the ledger. All three run for weeks, on librdkafka.
"""
import ctypes
import json
import random
import struct
import time
from collections import Counter
from collections.abc import Iterable
from contextlib import suppress

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer, TopicPartition

from tests.rig import CheckError
from tests.rig.wait import TIMEOUT_S

from .site import Site
from .tenant import STANDSTILL_S, Tenant, records

ACCOUNTS, ORDERS_PER_ROUND, PADDING = 40, 40, "." * 1000
LEDGER_DAYS = 30
# As the manual advises, against librdkafka's hang in send_offsets_to_transaction.
WORKAROUNDS = {"metadata.recovery.strategy": "none", "connections.max.idle.ms": 5000}
# A consumer reports its statistics each second, whatever the brokers do, unless its own threads block each other.
DEADLOCK_S = 15


class Team(Tenant):
    def __init__(self, site: Site, name: str, protocol: str, seed: int) -> None:
        super().__init__(site, name)
        self.protocol, self.random = protocol, random.Random(f"{seed} {name}")
        self.orders, self.ledger, self.accounts = (f"{name}-{topic}" for topic in ("orders", "ledger", "accounts"))
        self.partitions, self.schema_id = 2, 0
        # The model: each order's day, and each account's last order.
        self.sent: dict[int, int] = {}
        self.last_orders: dict[str, int] = {}
        # The partition and offset of each order that the auditor has seen.
        self.audited: dict[int, tuple[object, object]] = {}
        self.longest_s = 0.0
        self.readers: list[Consumer] = []
        # By group: when its consumer was last polled, and for how long it has been polled since its last statistics.
        self.silences: dict[str, tuple[float, float]] = {}
        create = ["topic", "create", "--partitions=2", "--set=segment.ms=1d"]
        site.semel(*create, self.orders)
        site.semel(*create, self.ledger, f"--set=retention.ms={LEDGER_DAYS}d", "--set=remote.storage.enable=true",
                   "--set=local.retention.ms=2d")
        site.semel(*create, self.accounts, "--set=cleanup.policy=compact")
        self.deploy()

    def deploy(self) -> None:
        """A new release, with a new password for the user that was not in use, and now and then a new field."""
        self.new_release()
        self.close()
        self.schema_id = self.register(self.releases // 4)
        self.shop = Producer(self.connection() | {"enable.idempotence": True, "message.timeout.ms": STANDSTILL_S * 1000})
        self.auditor = self.consumer("auditor", self.ledger)
        self.start_processor()

    def register(self, added_fields: int) -> int:
        fields = [{"name": "id", "type": "long"}, *({"name": f"f{n}", "type": "int", "default": 0} for n in range(added_fields))]
        schema = json.dumps({"type": "record", "name": "Order", "fields": fields})
        url = f"https://{self.site.registry.listeners['rest']}/subjects/{self.orders}-value/versions"
        return int(self.https(url, {"schema": schema})["id"])

    def consumer(self, group: str, topic: str) -> Consumer:
        def note_life(_statistics: str = "") -> None:
            self.silences[group] = (time.monotonic(), 0)

        note_life()
        reader = Consumer(self.connection() | {"group.id": f"{self.name}-{group}", "group.protocol": self.protocol,
                                               "fetch.wait.max.ms": 200, "enable.auto.commit": False, "auto.offset.reset": "earliest",
                                               "statistics.interval.ms": 1000, "stats_cb": note_life})
        reader.subscribe([topic])
        self.readers.append(reader)
        return reader

    def abandon_if_deadlocked(self, group: str, reader: Consumer) -> bool:
        """As a liveness probe would: https://github.com/confluentinc/librdkafka/issues/5476. Call it after each poll."""
        (polled_at, silent_s), now = self.silences[group], time.monotonic()
        self.silences[group] = (now, silent_s + min(now - polled_at, 3))
        if silent_s < DEADLOCK_S:
            return False
        print(f"day {self.site.clock.day}: librdkafka has deadlocked in {self.name}'s {group}, which is restarted", flush=True)
        self.readers.remove(reader)
        # Closing it would hang, and so would freeing it.
        ctypes.pythonapi.Py_IncRef(ctypes.py_object(reader))
        return True

    def start_processor(self) -> None:
        # First, so that no open transaction holds the group's offsets back.
        self.writer = Producer(self.connection() | WORKAROUNDS | {"transactional.id": f"{self.name}-processor"})
        self.writer.init_transactions(TIMEOUT_S)
        self.processor = self.consumer("processor", self.orders)

    def close(self) -> None:
        while self.readers:
            self.readers.pop().close()

    def idle(self) -> None:
        """Nothing may arrive, but the applications go on polling."""
        self.process()
        self.audit()

    def work(self) -> None:
        """Sends some orders, and returns when the auditor has seen them."""
        began, errors = time.monotonic(), list[KafkaError]()
        for _ in range(ORDERS_PER_ROUND):
            order, account = len(self.sent), f"a{self.random.randrange(ACCOUNTS)}"
            self.sent[order] = self.site.clock.previous_day
            self.last_orders[account] = order
            self.shop.produce(self.orders, struct.pack(">bi", 0, self.schema_id) + str(order).encode(), account,
                              timestamp=self.site.clock.record_time_ms(), on_delivery=lambda error, _: errors.append(error))
        if self.shop.flush(TIMEOUT_S) or any(errors):
            raise CheckError(f"{self.name} cannot send its orders: {next(filter(None, errors), 'timed out')}")
        while len(self.audited) < len(self.sent):
            if time.monotonic() > began + STANDSTILL_S:
                raise CheckError(f"{self.name} stands still for {STANDSTILL_S} s at order {min(self.sent.keys() - self.audited.keys())}")
            self.process()
            self.audit()
        self.longest_s = max(self.longest_s, time.monotonic() - began)

    def process(self) -> None:
        if not (orders := records(self.processor.consume(500, 0.02))):
            if self.abandon_if_deadlocked("processor", self.processor):
                self.start_processor()
            return
        try:
            self.writer.begin_transaction()
            for order in orders:
                number, now = (order.value() or b"")[5:].decode(), self.site.clock.record_time_ms()
                self.writer.produce(self.ledger, f"{number}:{PADDING}", order.key(), timestamp=now)
                self.writer.produce(self.accounts, number, order.key(), timestamp=now)
            self.writer.send_offsets_to_transaction(ends(orders), self.processor.consumer_group_metadata(), STANDSTILL_S / 3)
            self.writer.commit_transaction(STANDSTILL_S / 3)
        except KafkaException:
            # As a supervisor would. The transactional id may have expired, or the group may have rebalanced.
            self.readers.remove(self.processor)
            self.processor.close()
            self.start_processor()

    def audit(self) -> None:
        entries = records(self.auditor.consume(500, 0.02))
        for entry in entries:
            place, order = (entry.partition(), entry.offset()), order_of(entry.value())
            # After a failed commit it reads an entry again, but at the same offset.
            if self.audited.setdefault(order, place) != place or order not in self.sent:
                raise CheckError(f"{self.name}'s order {order} is in the ledger at {self.audited[order]} and at {place}")
        if entries:
            with suppress(KafkaException):
                self.auditor.commit(offsets=ends(entries), asynchronous=False)
        elif self.abandon_if_deadlocked("auditor", self.auditor):
            self.auditor = self.consumer("auditor", self.ledger)

    def check_ledger(self, entries: Iterable[Message]) -> None:
        """Each order is there once at most, and for certain until its retention ends."""
        counts = Counter(order_of(entry.value()) for entry in entries)
        for order, day in self.sent.items():
            if counts.pop(order, 0) not in ((1,) if self.site.clock.day - day < LEDGER_DAYS - 1 else (0, 1)):
                raise CheckError(f"{self.name}'s order {order} of day {day} is missing or repeated")
        if counts:
            raise CheckError(f"{self.name}'s ledger has orders that nobody sent: {list(counts)[:5]}")

    def check(self, connection: dict[str, object] | None = None) -> None:
        self.check_ledger(self.read(self.ledger, connection))
        found = {(one.key() or b"").decode(): order_of(one.value()) for one in self.read(self.accounts, connection)}
        if found != self.last_orders:
            raise CheckError(f"{self.name}'s accounts differ from the model: {found}")


def order_of(value: bytes | None) -> int:
    return int((value or b"").partition(b":")[0])


def ends(found: Iterable[Message]) -> list[TopicPartition]:
    last = {(one.topic() or "", one.partition() or 0): one.offset() or 0 for one in found}
    return [TopicPartition(topic, partition, offset + 1) for (topic, partition), offset in last.items()]
