"""Single requests, encoded by Kafka's own schemas, in versions that Kafka 2.8 and 4 both have."""
import time
from collections.abc import Collection, Sequence
from contextlib import closing

from .. import CheckError
from ..cluster import Cluster
from . import batches
from .client import Client, Partition
from .codec import Message
from .connection import Connection

NOT_YET = frozenset({"UNKNOWN_TOPIC_OR_PARTITION", "LEADER_NOT_AVAILABLE", "NOT_LEADER_OR_FOLLOWER", "OFFSET_NOT_AVAILABLE"})


def call(address: str, api: str, version: int, request: Message, timeout_s: float = 10) -> Message:
    """One attempt, which must get a response."""
    with closing(Connection(address, timeout_s)) as connection:
        response = connection.call(api, version, request, "rig")
    if isinstance(response.get("ErrorCode"), str):
        raise CheckError(f"{api} at {address}: {response['ErrorCode']}")
    return response


def leaders(cluster: Cluster, topic: str) -> dict[int, str | None]:
    with closing(Client(cluster.bootstrap)) as client:
        return client.leaders(topic)


def at_leader(cluster: Cluster, topic: str, partition: int, api: str, version: int, request: Message,
              retried: Collection[str] = NOT_YET) -> Message:
    """The partition's part of the response, once there is a leader."""
    with closing(Client(cluster.bootstrap)) as client:
        response = client.retry(Partition(topic, partition), api, version, request, lambda found: found.intersection(retried))
    [part] = response.get("Responses") or response["Topics"]
    [part] = part.get("PartitionResponses") or part["Partitions"]
    return dict(part)


def offset(cluster: Cluster, topic: str, partition: int = 0, timestamp: int = -1, committed: bool = False) -> int:
    """The end offset, or with the timestamp -2 the log start offset."""
    request = {"ReplicaId": -1, "IsolationLevel": int(committed),
               "Topics": [{"Name": topic, "Partitions": [{"PartitionIndex": partition, "Timestamp": timestamp}]}]}
    response = at_leader(cluster, topic, partition, "ListOffsets", 5, request)
    assert response["ErrorCode"] == 0, response
    return int(response["Offset"])


def ends(cluster: Cluster, topic: str, committed: bool = False) -> list[int]:
    return [offset(cluster, topic, partition, committed=committed) for partition in sorted(leaders(cluster, topic))]


def try_produce(cluster: Cluster, topic: str, values: Sequence[str], partition: int = 0, producer: int = -1, sequence: int = -1,
                retried: Collection[str] = NOT_YET) -> Message:
    """Sends one batch. A record's key is what its value has before a colon."""
    batch = batches.Batch(tuple(batches.Record(value.split(":")[0].encode(), value.encode(), 0) for value in values))
    data = batches.encode(batch, int(time.time() * 1000), producer, min(producer, 0), sequence)
    request = {"Acks": -1, "TimeoutMs": 30_000, "TopicData": [{"Name": topic, "PartitionData": [{"Index": partition, "Records": data}]}]}
    return at_leader(cluster, topic, partition, "Produce", 8, request, retried)


def produce(cluster: Cluster, topic: str, values: Sequence[str], partition: int = 0, producer: int = -1, sequence: int = -1) -> int:
    """Retries as a client does, and returns the batch's offset."""
    response = try_produce(cluster, topic, values, partition, producer, sequence, NOT_YET | {"NOT_ENOUGH_REPLICAS"})
    assert response["ErrorCode"] == 0, response
    return int(response["BaseOffset"])


def delete_records(cluster: Cluster, topic: str, before: int) -> int:
    request = {"TimeoutMs": 30_000, "Topics": [{"Name": topic, "Partitions": [{"PartitionIndex": 0, "Offset": before}]}]}
    return int(at_leader(cluster, topic, 0, "DeleteRecords", 1, request)["ErrorCode"])


def new_producer_id(cluster: Cluster) -> int:
    with closing(Client(cluster.bootstrap)) as client:
        return int(client.retry(None, "InitProducerId", 1, {"TransactionalId": None, "TransactionTimeoutMs": 60_000}, any)["ProducerId"])


def log(cluster: Cluster, topic: str, partition: int = 0) -> list[bytes]:
    """Every batch with records. The leader epoch is zeroed, because each cluster has its own."""
    found, end = [], offset(cluster, topic, partition)
    wanted = {"Partition": partition, "FetchOffset": offset(cluster, topic, partition, -2), "PartitionMaxBytes": 1 << 20}
    request = {"ReplicaId": -1, "MaxWaitMs": 5000, "MinBytes": 1, "Topics": [{"Topic": topic, "Partitions": [wanted]}]}
    while (start := wanted["FetchOffset"]) < end:
        response = at_leader(cluster, topic, partition, "Fetch", 11, request)
        data = response["Records"] or b""
        while len(data) >= batches.HEADER.size and len(data) >= (size := 12 + int.from_bytes(data[8:12])):
            base, _, _, _, _, _, last_delta, *_, count = batches.HEADER.unpack_from(data)
            if count:
                found.append(data[:12] + bytes(4) + data[16:size])
            wanted["FetchOffset"], data = base + last_delta + 1, data[size:]
        assert wanted["FetchOffset"] > start, f"a fetch of {topic}-{partition} at {start} does not advance: {response}"
    return found
