"""Writes records, transactions, offsets and schemas, and checks that exactly those are served. Requests are retried until they succeed."""
import json
import time
import urllib.request
from collections import Counter
from contextlib import suppress
from typing import Any

from tests.rig import CheckError
from tests.rig.cluster import Cluster
from tests.rig.net import fetch
from tests.rig.wait import until
from tests.rig.wire import batches
from tests.rig.wire.client import GROUP, TRANSACTION, Client, Partition
from tests.rig.wire.codec import Message

TIMEOUT_S = 40
TOPIC, WRITER = "events", "writer"
# One group commits its offsets directly, and one in the transactions.
PLAIN_GROUP, TRANSACTIONAL_GROUP = "plain", "transactional"


class Workload:
    """Begins with a first `write`."""

    def __init__(self, cluster: Cluster, registry: str | None) -> None:
        self.client, self.registry = Client(cluster.bootstrap, TIMEOUT_S), registry
        self.partitions = [Partition(TOPIC, index) for index in range(max(2, cluster.replicas))]
        self.records: dict[Partition, dict[int, bytes]] = {partition: {} for partition in self.partitions}
        # The offset of the open transaction's record in each partition.
        self.open: dict[Partition, int] = {}
        self.offsets: dict[str, int] = {}
        self.schemas: dict[int, object] = {}
        self.sequences: Counter[tuple[int, Partition]] = Counter()
        self.round = 0
        topic = {"Name": TOPIC, "NumPartitions": len(self.partitions), "ReplicationFactor": cluster.replicas}
        # It is refused until enough brokers have started.
        self.client.retry(None, "CreateTopics", 7, {"Topics": [topic], "timeoutMs": 5000}, lambda found: found - {"TOPIC_ALREADY_EXISTS"})
        self.idempotent, self.transactional = self.init_producer(None), self.init_producer(WRITER)
        self.write()

    def init_producer(self, name: str | None) -> Message:
        request = {"TransactionalId": name, "TransactionTimeoutMs": 900_000}
        response = self.client.call((TRANSACTION, name) if name else None, "InitProducerId", 4, request)
        return {"TransactionalId": name, "ProducerId": response["ProducerId"], "ProducerEpoch": response["ProducerEpoch"]}

    def write(self) -> None:
        """Adds something of each kind, and leaves a transaction open."""
        self.round += 1
        coordinator, writer = (TRANSACTION, WRITER), self.transactional
        added = writer | {"Topics": [{"Name": TOPIC, "Partitions": [partition.index for partition in self.partitions]}]}
        self.client.call(coordinator, "AddPartitionsToTxn", 3, {f"V3AndBelow{name}": value for name, value in added.items()})
        for partition in self.partitions:
            self.produce(self.idempotent, partition)
            self.open[partition] = self.produce(writer, partition)
        offsets = {"Topics": [{"Name": TOPIC, "Partitions": [{"PartitionIndex": 0, "CommittedOffset": self.round}]}]}
        self.client.call((GROUP, PLAIN_GROUP), "OffsetCommit", 8, offsets | {"GroupId": PLAIN_GROUP})
        self.offsets[PLAIN_GROUP] = self.round
        self.client.call(coordinator, "AddOffsetsToTxn", 3, writer | {"GroupId": TRANSACTIONAL_GROUP})
        self.client.call((GROUP, TRANSACTIONAL_GROUP), "TxnOffsetCommit", 3, writer | offsets | {"GroupId": TRANSACTIONAL_GROUP})
        if self.registry:
            schema = {"type": "fixed", "name": "Value", "size": self.round}
            self.schemas[self.call_registry(f"subjects/round-{self.round}/versions", {"schema": json.dumps(schema)})["id"]] = schema

    def produce(self, producer: Message, partition: Partition) -> int:
        name, sequence = producer["TransactionalId"], (producer["ProducerId"], partition)
        value = f"{name} {self.round}".encode()
        batch = batches.Batch((batches.Record(None, value, 0),), transactional=bool(name))
        data = batches.encode(batch, int(time.time() * 1000), producer["ProducerId"], producer["ProducerEpoch"], self.sequences[sequence])
        response = self.client.call(partition, "Produce", 11, {
            "TransactionalId": name, "Acks": -1, "TimeoutMs": 5000,
            "TopicData": [{"Name": TOPIC, "PartitionData": [{"Index": partition.index, "Records": data}]}]})
        offset = int(response["Responses"][0]["PartitionResponses"][0]["BaseOffset"])
        if offset <= max(self.records[partition], default=-1):
            raise CheckError(f"{partition} has acknowledged offset {offset} twice")
        self.sequences[sequence] += 1
        self.records[partition][offset] = value
        return offset

    def check_and_commit(self) -> None:
        """The open transaction must be invisible until it is committed, and visible afterwards."""
        self.check()
        self.client.call((TRANSACTION, WRITER), "EndTxn", 3, self.transactional | {"Committed": True})
        self.open, self.offsets[TRANSACTIONAL_GROUP] = {}, self.round
        self.check()
        for number, schema in list(self.schemas.items())[-2:]:
            if (found := json.loads(self.call_registry(f"schemas/ids/{number}")["schema"])) != schema:
                raise CheckError(f"schema {number} is {found}, not {schema}")

    def check(self) -> None:
        for partition, records in self.records.items():
            self.check_partition(partition, {offset: value for offset, value in records.items() if offset != self.open.get(partition)})
        for group, offset in self.offsets.items():
            # The commit marker reaches the group after the response to EndTxn.
            request = {"GroupId": group, "Topics": [{"Name": TOPIC, "PartitionIndexes": [0]}], "RequireStable": not self.open}
            response = self.client.retry((GROUP, group), "OffsetFetch", 7, request, bool)
            if (found := response["Topics"][0]["Partitions"][0]["CommittedOffset"]) != offset:
                raise CheckError(f"the group {group} has offset {found}, not {offset}")

    def check_partition(self, partition: Partition, expected: dict[int, bytes]) -> None:
        found: dict[int, bytes | None] = {}
        wanted = {"Partition": partition.index, "FetchOffset": 0, "PartitionMaxBytes": 1 << 20}
        request = {"IsolationLevel": 1, "MaxWaitMs": 200, "MinBytes": 1, "Topics": [{"Topic": TOPIC, "Partitions": [wanted]}]}

        def is_complete() -> bool:
            fetched = self.client.call(partition, "Fetch", 12, request)["Responses"][0]["Partitions"][0]
            for batch in batches.decode(fetched["Records"] or b""):
                wanted["FetchOffset"] = batch["BaseOffset"] + batch["LastOffsetDelta"] + 1
                if not batch["Attributes"] & batches.CONTROL:
                    found.update((entry["Offset"], batches.key_and_value(entry)[1]) for entry in batch["Entries"])
            if fetched["AbortedTransactions"] or not found.items() <= expected.items():
                raise CheckError(f"{partition} serves {found} with the aborts {fetched['AbortedTransactions']}, not {expected}")
            return found == expected

        until(lambda: f"the offsets {sorted(expected.keys() - found.keys())} of {partition}", is_complete, 0, TIMEOUT_S)

    def call_registry(self, path: str, body: object = None) -> Any:
        data = json.dumps(body).encode() if body else None
        request = urllib.request.Request(f"http://{self.registry}/{path}", data, {"Content-Type": "application/json"})

        def attempt() -> Any:
            with suppress(OSError):
                return json.loads(fetch(request, TIMEOUT_S))

        return until(f"a response of the registry to {path}", attempt, 0.05, TIMEOUT_S)
