"""A user of the cluster, by librdkafka. What it is told goes into the model, and what it reads is compared with that."""
import time
import zlib
from collections.abc import Callable, Collection, Iterable
from typing import Any

from tests.rig import library

from .cluster import SweepCluster
from .model import Finding, Model, Record

# Their hashes are consecutive, so each has a partition of its coordinator's topic to itself.
GROUPS, WRITERS = ("group-0", "group-1"), ("writer-0", "writer-1")
# What a finding is about, if not about one partition.
TRANSACTIONS, OFFSETS, METADATA = "transactions", "offsets", "metadata"
# Beyond every log's end: an offset that only dropped duplicates follow is fetched as that end.
FIRST_GROUP_OFFSET = 1_000_000
SINGLES_TRANSACTIONS = "transactions with one replica"
VALUE_BYTES = 150
# A setting without an effect here, which is changed to write to the metadata.
COUNTER = "message.timestamp.after.max.ms"

Findings = dict[str, Finding]


def split(partition: str) -> tuple[str, int]:
    topic, _, index = partition.rpartition("-")
    return topic, int(index)


class Client:
    """Each method tries once, for `timeout` seconds a step, and adds what went wrong to `findings`."""

    def __init__(self, cluster: SweepCluster, model: Model) -> None:
        self.kafka, self.requests = library("confluent_kafka"), library("confluent_kafka.admin")
        self.model, self.timeout = model, 10.0
        self.findings: Findings = {}
        # Brokers are stopped on purpose, so lost connections are not logged.
        self.config = {"bootstrap.servers": ",".join(one.kafka for one in cluster.brokers), "log_level": 0, "reconnect.backoff.ms": 20,
                       "reconnect.backoff.max.ms": 200, "retry.backoff.ms": 20, "retry.backoff.max.ms": 200,
                       "topic.metadata.refresh.interval.ms": 1000, "enable.metrics.push": False}
        self.admin = self.requests.AdminClient(self.config)
        self.producers: dict[str | None, Any] = {}

    def close_producers(self) -> None:
        for name in list(self.producers):
            self.discard(name)

    def close(self) -> None:
        self.close_producers()
        self.admin = None

    def find(self, subject: str, finding: Finding | None) -> None:
        if finding and not (subject in self.findings and self.findings[subject].final):
            self.findings[subject] = finding

    def producer(self, writer: str | None) -> Any:
        if writer not in self.producers:
            # Closing an idle connection ends a hang of librdkafka: see docs/concepts/availability.md.
            transactional = {"transactional.id": writer, "transaction.timeout.ms": 900_000, "connections.max.idle.ms": 5000}
            own = transactional if writer else {"enable.idempotence": True}
            producer = self.kafka.Producer(self.config | own | {"linger.ms": 1000})
            for topic in self.model.topics:
                producer.list_topics(topic, self.timeout)
            if writer:
                producer.init_transactions(self.timeout)
            self.producers[writer] = producer
        return self.producers[writer]

    def discard(self, writer: str | None) -> None:
        if (producer := self.producers.pop(writer, None)) is not None:
            producer.purge()
            producer.poll(0)

    def record(self, partition: str, what: str) -> Record:
        serial, (topic, index) = self.model.next_serial(), split(partition)
        if "semel.idempotency.keys" in self.model.topics[topic]:
            # By librdkafka's own hash, or else each write would need every partition of the topic.
            count = sum(split(other)[0] == topic for other in self.model.logs)
            while zlib.crc32(f"key-{serial}".encode()) % count != index:
                serial = self.model.next_serial()
        value = f"{partition} {what} {serial}".encode().ljust(VALUE_BYTES, b".")
        if self.model.logs[partition].is_compacted:
            # Some keys are written once, and the others are overwritten and deleted.
            key = f"key-{serial if serial % 4 == 0 else serial % 3}".encode()
            return Record(key, None if serial % 5 == 0 else value, time.time_ns() // 10**6)
        return Record(f"key-{serial}".encode(), value, time.time_ns() // 10**6)

    def send(self, writer: str | None, records: Iterable[tuple[str, Record]], is_repeat: bool = False) -> list[tuple[str, int, Record]]:
        """All at once. Returns those that were acknowledged, with their offsets."""
        producer, acknowledged, waiting = self.producer(writer), [], set(records := list(records))

        def report(partition: str, record: Record) -> Callable[[Any, Any], None]:
            def reported(error: Any, message: Any) -> None:
                if error:
                    self.find(partition, Finding(f"a write fails: {error.name()}"))
                    return
                waiting.discard((partition, record))
                acknowledged.append((partition, message.offset(), record))
                if not is_repeat:
                    self.find(partition, self.model.logs[partition].acknowledge(message.offset()))
            return reported

        for partition, record in records:
            topic, index = split(partition)
            producer.produce(topic, record.value, record.key, index, on_delivery=report(partition, record), timestamp=record.timestamp,
                             headers=[] if writer else [("idempotency-key", record.key)])
        producer.flush(self.timeout)
        if waiting:
            self.discard(writer)
            for partition, _ in waiting:
                if partition not in self.findings or "PURGE" in self.findings[partition].text:
                    self.find(partition, Finding("a write is not acknowledged"))
        return acknowledged

    def write(self, partitions: Collection[str]) -> None:
        """Two records for each, with idempotency keys."""
        records = [(partition, self.record(partition, "plain")) for partition in partitions for _ in range(2)]
        for partition, record in records:
            self.model.logs[partition].undecided.add(record)
        try:
            for partition, offset, record in self.send(None, records):
                log = self.model.logs[partition]
                log.undecided.discard(record)
                log.committed[offset] = record
                if "semel.idempotency.keys" in self.model.topics[split(partition)[0]]:
                    log.keyed.append(record)
        except self.kafka.KafkaException as error:
            self.discard(None)
            self.find(METADATA, Finding(f"a producer fails: {error}"))

    def repeat(self, partitions: Collection[str]) -> None:
        """Sends every record that has an idempotency key again. A later read shows if one was stored."""
        try:
            self.send(None, [(one, record) for one in partitions for record in self.model.logs[one].keyed], is_repeat=True)
        except self.kafka.KafkaException as error:
            self.discard(None)
            self.find(METADATA, Finding(f"a producer fails: {error}"))

    def transact(self, writer: str, partitions: Collection[str], end: str, position: tuple[str, str] | None = None) -> None:
        """One record for each, and a group's offset in a partition. `end` is commit, abort or open."""
        records = {partition: self.record(partition, end) for partition in partitions}
        try:
            producer = self.producer(writer)
            producer.begin_transaction()
            acknowledged = self.send(writer, records.items())
            if len(acknowledged) < len(records) or end == "open":
                return
            offset = FIRST_GROUP_OFFSET + self.model.next_serial()
            if position:
                member = self.consumer(position[0])
                group = member.consumer_group_metadata()
                member.close()
                producer.send_offsets_to_transaction([self.kafka.TopicPartition(*split(position[1]), offset)], group, self.timeout)
            if end == "abort":
                producer.abort_transaction(self.timeout)
                return
            self.model.undecided.append(records)
            for partition, record in records.items():
                self.model.logs[partition].undecided.add(record)
            if position:
                self.model.offsets.setdefault(position, {self.kafka.OFFSET_INVALID}).add(offset)
            producer.commit_transaction(self.timeout)
        except self.kafka.KafkaException as error:
            self.discard(writer)
            self.find(TRANSACTIONS if writer in WRITERS else SINGLES_TRANSACTIONS, Finding(f"a transaction of {writer} fails: {error}"))
            return
        self.model.undecided.pop()
        for partition, at, record in acknowledged:
            self.model.logs[partition].undecided.discard(record)
            self.model.logs[partition].committed[at] = record
        if position:
            self.model.offsets[position] = {offset}

    def result(self, futures: dict[Any, Any], subject: str, what: str) -> Any:
        """That of an admin request about one thing; None if it failed."""
        try:
            return next(iter(futures.values())).result(self.timeout + 1) or True
        except (self.kafka.KafkaException, TimeoutError) as error:
            self.find(subject, Finding(f"{what} fails: {error!r}"))
            return None

    def commit(self, group: str, partition: str) -> None:
        offset = FIRST_GROUP_OFFSET + self.model.next_serial()
        self.model.offsets.setdefault((group, partition), {self.kafka.OFFSET_INVALID}).add(offset)
        # Not by the admin client, which can abort when a request to a coordinator times out.
        errors: list[Any] = []
        member = self.consumer(group, on_commit=lambda error, committed: errors.append(error or committed[0].error))
        member.commit(offsets=[self.kafka.TopicPartition(*split(partition), offset)])
        deadline = time.monotonic() + self.timeout
        while not errors and time.monotonic() < deadline:
            member.poll(0.02)
        member.close()
        if errors == [None]:
            self.model.offsets[group, partition] = {offset}
        else:
            self.find(OFFSETS, Finding(f"a commit of {group} fails: {errors or 'no response'}"))

    def alter(self, topic: str) -> None:
        value = str(3_600_000 + self.model.next_serial())
        self.model.topics[topic].setdefault(COUNTER, {"3600000"}).add(value)
        entry = self.requests.ConfigEntry(COUNTER, value, incremental_operation=self.requests.AlterConfigOpType.SET)
        resource = self.requests.ConfigResource("topic", topic, incremental_configs=[entry])
        if self.result(self.admin.incremental_alter_configs([resource], request_timeout=self.timeout), METADATA, "changing a setting"):
            self.model.topics[topic][COUNTER] = {value}

    def partitions(self) -> dict[str, Any]:
        """Each with `leader`, `replicas` and `isrs`; none if no broker responds."""
        try:
            topics = self.admin.list_topics(timeout=min(self.timeout, 2)).topics
        except self.kafka.KafkaException:
            return {}
        return {f"{name}-{index}": one for name, topic in topics.items() for index, one in topic.partitions.items()}

    def check_metadata(self) -> None:
        described = self.partitions()
        found = {name: set(one.replicas) for name, one in described.items() if not name.startswith("__")}
        if found != self.model.replicas:
            wrong = sorted(name for name in {*found, *self.model.replicas} if found.get(name) != self.model.replicas.get(name))
            self.find(METADATA, Finding(f"these partitions or their replicas are not as acknowledged: {wrong}"))
        for topic, settings in self.model.topics.items():
            request = self.admin.describe_configs([self.requests.ConfigResource("topic", topic)], request_timeout=self.timeout)
            if entries := self.result(request, METADATA, "describing a topic"):
                for name, values in settings.items():
                    if entries[name].value not in values:
                        self.find(METADATA, Finding(f"{name} of {topic} is {entries[name].value}, not {values}"))

    def check_offsets(self) -> None:
        for group in GROUPS:
            expected = {partition: offsets for (owner, partition), offsets in self.model.offsets.items() if owner == group}
            member = self.consumer(group)
            try:
                for one in member.committed([self.kafka.TopicPartition(*split(partition)) for partition in expected], self.timeout):
                    partition = f"{one.topic}-{one.partition}"
                    if one.error:
                        self.find(OFFSETS, Finding(f"fetching an offset of {group} fails: {one.error.name()}"))
                    elif one.offset not in expected[partition]:
                        self.find(OFFSETS, Finding(f"{group} has {one.offset} in {partition}, not {expected[partition]}", final=True))
            except self.kafka.KafkaException as error:
                self.find(OFFSETS, Finding(f"fetching the offsets of {group} fails: {error}"))
            member.close()

    def consumer(self, group: str = "reader", **more: object) -> Any:
        return self.kafka.Consumer(self.config | more | {
            "group.id": group, "session.timeout.ms": 6000, "coordinator.query.interval.ms": 500,
            "enable.auto.commit": False, "isolation.level": "read_committed", "check.crcs": True,
            "enable.partition.eof": True, "auto.offset.reset": "error", "fetch.wait.max.ms": 50, "fetch.error.backoff.ms": 50})

    def read(self, starts: dict[str, int | None]) -> None:
        """Each partition to its end, from that offset or from its beginning."""
        served: dict[str, list[tuple[int, Record]]] = {partition: [] for partition in starts}
        waiting, whole, consumer = set(starts), set(), self.consumer()
        consumer.assign([self.kafka.TopicPartition(*split(partition), self.kafka.OFFSET_BEGINNING if start is None else start)
                         for partition, start in starts.items()])
        deadline = time.monotonic() + self.timeout
        while waiting and time.monotonic() < deadline:
            message = consumer.poll(0.1)
            if message is None or (partition := f"{message.topic()}-{message.partition()}") not in waiting:
                continue
            if not (error := message.error()):
                served[partition].append((message.offset(), Record(message.key(), message.value(), message.timestamp()[1])))
                deadline = time.monotonic() + self.timeout
                continue
            waiting.remove(partition)
            if error.code() == self.kafka.KafkaError._PARTITION_EOF:
                whole.add(partition)
            else:
                self.find(partition, Finding(f"a read fails: {error.str()}"))
        consumer.close()
        for partition, records in served.items():
            if partition in waiting:
                self.find(partition, Finding(f"a read stands still after {len(records)} records"))
            self.find(partition, self.model.logs[partition].compare(records, partition in whole, starts[partition] or 0))
        judged = {one for one in whole if starts[one] is None and not self.model.logs[one].is_compacted} - set(self.findings)
        for records_of in self.model.undecided:
            outcomes = {record in (one for _, one in served[partition]) for partition, record in records_of.items()
                        if partition in judged and not self.model.logs[partition].forgiven}
            if len(outcomes) > 1:
                self.find(TRANSACTIONS, Finding("a transaction is committed in some partitions only"))

    def look_up(self, targets: dict[str, int]) -> None:
        """Searches each partition for the time of the record at that offset."""
        request = {self.kafka.TopicPartition(*split(partition)):
                   self.requests.OffsetSpec.for_timestamp(self.model.logs[partition].committed[offset].timestamp)
                   for partition, offset in targets.items()}
        for asked, future in self.admin.list_offsets(request, request_timeout=self.timeout).items():
            partition = f"{asked.topic}-{asked.partition}"
            if found := self.result({asked: future}, partition, "a search by time"):
                records = self.model.logs[partition].expected()
                sought = records[targets[partition]].timestamp
                first = min(offset for offset, record in records.items() if record.timestamp >= sought)
                # Aborted records and markers have times too.
                if not max((offset for offset in records if offset < first), default=-1) < found.offset <= first:
                    self.find(partition, Finding(f"a search for the time of offset {first} gives {found.offset}", final=True))
