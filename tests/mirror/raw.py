"""Single requests, encoded by Kafka's own schemas, in versions that Kafka 2.8 and 4 both have."""
import time
from collections.abc import Callable, Sequence
from contextlib import closing, suppress

from clusters import Cluster, until
from oraclelib import batches
from oraclelib.codec import Message
from oraclelib.connection import Connection
from oraclelib.errors import code

NOT_YET = {code(name) for name in ("UNKNOWN_TOPIC_OR_PARTITION", "LEADER_NOT_AVAILABLE", "NOT_LEADER_OR_FOLLOWER", "OFFSET_NOT_AVAILABLE")}


def call(addresses: str, api: str, version: int, request: Message) -> Message:
    """The first response from any of the addresses. Empty if there is none."""
    for address in addresses.split(","):
        with suppress(OSError), closing(Connection(address)) as connection:
            response = connection.call(api, version, request)
            if not isinstance(response.get("ErrorCode"), str):
                return response
    return {}


def leaders(cluster: Cluster, topic: str) -> dict[int, str | None]:
    """By partition. Empty if the topic does not exist."""
    request = {"Topics": [{"Name": topic}], "AllowAutoTopicCreation": False}
    response = until("metadata", lambda: call(cluster.bootstrap, "Metadata", 7, request))
    brokers = {broker["NodeId"]: f"{broker['Host']}:{broker['Port']}" for broker in response["Brokers"]}
    return {partition["PartitionIndex"]: brokers.get(partition["LeaderId"]) for partition in response["Topics"][0]["Partitions"]}


def at_leader(cluster: Cluster, topic: str, partition: int, send: Callable[[str], Message]) -> Message:
    """The partition's part of the response, once there is a leader."""
    def attempt() -> Message | None:
        if not (address := leaders(cluster, topic).get(partition)) or not (response := send(address)):
            return None
        [part] = response.get("Responses") or response["Topics"]
        [part] = part.get("PartitionResponses") or part["Partitions"]
        return None if part["ErrorCode"] in NOT_YET else part

    return until(f"a leader of {topic}-{partition}", attempt)


def offset(cluster: Cluster, topic: str, partition: int = 0, timestamp: int = -1, committed: bool = False) -> int:
    """The end offset, or with the timestamp -2 the log start offset."""
    request = {"ReplicaId": -1, "IsolationLevel": int(committed),
               "Topics": [{"Name": topic, "Partitions": [{"PartitionIndex": partition, "Timestamp": timestamp}]}]}
    response = at_leader(cluster, topic, partition, lambda address: call(address, "ListOffsets", 5, request))
    assert response["ErrorCode"] == 0, response
    return response["Offset"]


def ends(cluster: Cluster, topic: str, committed: bool = False) -> list[int]:
    return [offset(cluster, topic, partition, committed=committed) for partition in sorted(leaders(cluster, topic))]


def try_produce(cluster: Cluster, topic: str, values: Sequence[str], partition: int = 0, producer: int = -1, sequence: int = -1) -> Message:
    """Sends one batch. A record's key is what its value has before a colon."""
    batch = batches.Batch(tuple(batches.Record(value.split(":")[0].encode(), value.encode(), 0) for value in values))
    data = batches.encode(batch, int(time.time() * 1000), producer, min(producer, 0), sequence)
    request = {"Acks": -1, "TimeoutMs": 30_000, "TopicData": [{"Name": topic, "PartitionData": [{"Index": partition, "Records": data}]}]}
    return at_leader(cluster, topic, partition, lambda address: call(address, "Produce", 8, request))


def produce(cluster: Cluster, topic: str, values: Sequence[str], partition: int = 0, producer: int = -1, sequence: int = -1) -> int:
    """Retries as a client does, and returns the batch's offset."""
    def attempt() -> Message | None:
        response = try_produce(cluster, topic, values, partition, producer, sequence)
        return None if response["ErrorCode"] == code("NOT_ENOUGH_REPLICAS") else response

    response = until(f"a write to {topic}", attempt)
    assert response["ErrorCode"] == 0, response
    return response["BaseOffset"]


def delete_records(cluster: Cluster, topic: str, before: int) -> int:
    request = {"TimeoutMs": 30_000, "Topics": [{"Name": topic, "Partitions": [{"PartitionIndex": 0, "Offset": before}]}]}
    return at_leader(cluster, topic, 0, lambda address: call(address, "DeleteRecords", 1, request))["ErrorCode"]


def new_producer_id(cluster: Cluster) -> int:
    def attempt() -> Message | None:
        response = call(cluster.bootstrap, "InitProducerId", 1, {"TransactionalId": None, "TransactionTimeoutMs": 60_000})
        return response if response.get("ErrorCode") == 0 else None

    return until("a producer id", attempt)["ProducerId"]


def log(cluster: Cluster, topic: str, partition: int = 0) -> list[bytes]:
    """Every batch with records. The leader epoch is zeroed, because each cluster has its own."""
    found, end = [], offset(cluster, topic, partition)
    wanted = {"Partition": partition, "FetchOffset": offset(cluster, topic, partition, -2), "PartitionMaxBytes": 1 << 20}
    request = {"ReplicaId": -1, "MaxWaitMs": 5000, "MinBytes": 1, "Topics": [{"Topic": topic, "Partitions": [wanted]}]}
    while (start := wanted["FetchOffset"]) < end:
        response = at_leader(cluster, topic, partition, lambda address: call(address, "Fetch", 11, request))
        data = response["Records"] or b""
        while len(data) >= batches.HEADER.size and len(data) >= (size := 12 + int.from_bytes(data[8:12])):
            base, _, _, _, _, _, last_delta, *_, count = batches.HEADER.unpack_from(data)
            if count:
                found.append(data[:12] + bytes(4) + data[16:size])
            wanted["FetchOffset"], data = base + last_delta + 1, data[size:]
        assert wanted["FetchOffset"] > start, f"a fetch of {topic}-{partition} at {start} does not advance: {response}"
    return found
