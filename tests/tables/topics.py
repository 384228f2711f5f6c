"""The topics of a history, and the requests that administer them."""
from uuid import UUID

from tests.rig.wire.client import Client
from tests.rig.wire.codec import NO_ID

from . import attempts
from .model import Log

RETENTION_MS = 3000
# "recreated" is the one that is deleted and restored.
POLICIES = {"table": "compact", "recreated": "compact", "window": "compact,delete", "events": "delete"}
OFFSETS, TRANSACTIONS = "__consumer_offsets", "__transaction_state"


def create(client: Client, name: str, partitions: int) -> list[Log]:
    configs = {"cleanup.policy": POLICIES[name], "retention.ms": RETENTION_MS} if name in POLICIES else {"segment.ms": 86_400_000}
    topic = {"Name": name, "NumPartitions": partitions, "ReplicationFactor": len(client.addresses),
             "Configs": [{"Name": key, "Value": str(value)} for key, value in configs.items()]}
    # A broker that has just started does not count for the replication factor yet.
    for _ in attempts(f"the creation of {name}"):
        client.call(None, "CreateTopics", 7, {"Topics": [topic]}, ["INVALID_REPLICATION_FACTOR", "TOPIC_ALREADY_EXISTS"])
        if (topic_id := client.metadata(None, name)["Topics"][0]["TopicId"]) != NO_ID:
            break
    await_id(client, name, topic_id)
    return [Log(name, index, topic_id) for index in range(partitions)]


def delete(client: Client, name: str) -> None:
    client.call(None, "DeleteTopics", 5, {"TopicNames": [name], "TimeoutMs": 30_000}, ["UNKNOWN_TOPIC_OR_PARTITION"])
    await_id(client, name, NO_ID)


def await_id(client: Client, name: str, topic_id: UUID | None) -> None:
    """Requests go by name, so every broker must mean the same topic by it."""
    for _ in attempts(f"every broker to know {name} as {topic_id}"):
        if all(client.metadata(address, name)["Topics"][0]["TopicId"] == topic_id for address in client.addresses):
            return


def delete_records(client: Client, log: Log, offset: int) -> None:
    topic = {"Name": log.topic, "Partitions": [{"PartitionIndex": log.index, "Offset": offset}]}
    client.call(log, "DeleteRecords", 2, {"Topics": [topic], "TimeoutMs": 5000})
    log.start, log.deleted_to = max(log.start, offset), max(log.deleted_to, offset)
