"""Fills a cluster, and prints what it holds. The same client reads from Kafka and from Semel, so the two results can be compared.

  python -m tests.kafka-releases.contents ADDRESS [--no-acls]    prints the contents, then checks that the cluster can continue from them
"""
import sys
from collections.abc import Iterator, Mapping
from concurrent.futures import Future
from functools import partial
from typing import Any

from confluent_kafka import Consumer, ConsumerGroupTopicPartitions, KafkaError, Producer, TopicCollection, TopicPartition, admin

from tests.rig.wait import until

TIMEOUT_S = 180
TOPICS = {"orders": {"max.message.bytes": "43210"}, "table": {"cleanup.policy": "compact"}}
# Kafka 4 removed these.
REMOVED = {"message.timestamp.difference.max.ms": "86400000", "message.downconversion.enable": "false", "message.format.version": "2.8"}
ANY_ACL = (admin.ResourceType.ANY, None, admin.ResourcePatternType.ANY)
wait_for = partial(until, pause_s=0.1, timeout_s=TIMEOUT_S)


def results(futures: Mapping[Any, Future[Any]]) -> list[Any]:
    return [future.result(TIMEOUT_S) for future in futures.values()]


def acls_of(principal: str | None) -> admin.AclBindingFilter:
    return admin.AclBindingFilter(*ANY_ACL, principal, None, admin.AclOperation.ANY, admin.AclPermissionType.ANY)


class Contents:
    def __init__(self, address: str) -> None:
        self.settings = {"bootstrap.servers": address, "log_level": 2, "reconnect.backoff.max.ms": 500}
        self.admin = admin.AdminClient(self.settings)
        self.admin.list_topics(timeout=TIMEOUT_S)

    def fill(self, release: tuple[int, ...]) -> None:
        topics = {**TOPICS, "deleted": {}, "old-settings": REMOVED if release < (4,) else {}}
        results(self.admin.create_topics([admin.NewTopic(name, 2, config=config) for name, config in topics.items()]))
        acls = [admin.AclBinding(admin.ResourceType.TOPIC, "ord", admin.ResourcePatternType.PREFIXED, user, "127.0.0.9",
                                 admin.AclOperation.WRITE, admin.AclPermissionType.DENY) for user in ("User:kept", "User:former")]
        results(self.admin.create_acls(acls))
        if release >= (3, 5):
            mechanism = admin.ScramCredentialInfo(admin.ScramMechanism.SCRAM_SHA_256, 4096)
            results(self.admin.alter_user_scram_credentials([admin.UserScramCredentialUpsertion("alice", mechanism, b"secret")]))
        producer = Producer({**self.settings, "enable.idempotence": True, "compression.type": "lz4"})
        for number in range(4):
            producer.produce("orders", f"plain-{number}", partition=1, headers={"h": "v"})
            producer.produce("table", None if number == 3 else "row", key=f"key-{number}", partition=0)
        assert producer.flush(TIMEOUT_S) == 0
        results(self.admin.delete_records([TopicPartition("orders", 1, 1)]))
        results(self.admin.delete_topics(["deleted"]))
        results(self.admin.delete_acls([acls_of("User:former")]))
        reader = Consumer({**self.settings, "group.id": "readers", "auto.offset.reset": "earliest", "enable.auto.commit": False,
                           "group.protocol": "consumer" if release >= (4,) else "classic"})
        reader.subscribe(["orders"])
        reader.commit(reader.poll(TIMEOUT_S), asynchronous=False)
        reader.close()
        self.transact("committed", 1).commit_transaction(TIMEOUT_S)
        self.transact("aborted", 2).abort_transaction(TIMEOUT_S)

    def transact(self, name: str, offset: int | None = None) -> Producer:
        """Begins a transaction with one record, and with that offset for the group `processors`."""
        producer = Producer({**self.settings, "transactional.id": name, "transaction.timeout.ms": 900_000})
        producer.list_topics("orders", TIMEOUT_S)
        producer.init_transactions(TIMEOUT_S)
        producer.begin_transaction()
        producer.produce("orders", name, partition=0)
        assert producer.flush(TIMEOUT_S) == 0
        if offset is not None:
            group = Consumer({**self.settings, "group.id": "processors"})
            producer.send_offsets_to_transaction([TopicPartition("table", 0, offset)], group.consumer_group_metadata(), TIMEOUT_S)
            group.close()
        return producer

    def records(self, isolation: str) -> list[str]:
        consumer = Consumer({**self.settings, "group.id": "unused", "enable.auto.commit": False, "enable.partition.eof": True,
                             "isolation.level": isolation, "fetch.wait.max.ms": 5})
        unread, lines = {(topic, partition) for topic in TOPICS for partition in (0, 1)}, []
        consumer.assign([TopicPartition(topic, partition, -2) for topic, partition in unread])
        while unread:
            record = consumer.poll(TIMEOUT_S)
            assert record is not None, unread
            if record.error():
                assert record.error().code() == KafkaError._PARTITION_EOF, record.error()
                unread.discard((record.topic(), record.partition()))
            else:
                lines.append(f"{isolation} {record.topic()}-{record.partition()} {record.offset()} {record.timestamp()[1]} "
                             f"{record.key()} {record.value()} {record.headers()}")
        consumer.close()
        return sorted(lines)

    def lines(self, acls: bool = True) -> Iterator[str]:
        """The open transaction is last in its partition, so these lines stay the same when it times out."""
        cluster = self.admin.list_topics(timeout=TIMEOUT_S)
        yield f"cluster {cluster.cluster_id}"
        for topic in results(self.admin.describe_topics(TopicCollection(sorted(cluster.topics)))):
            yield f"topic {topic.name} {topic.topic_id} {len(topic.partitions)}"
        for name in TOPICS:
            [configs] = results(self.admin.describe_configs([admin.ConfigResource("topic", name)]))
            yield from (f"config {name} {key}={configs[key].value}" for key in ("cleanup.policy", "max.message.bytes", "retention.ms"))
        yield from self.records("read_committed")
        yield from self.records("read_uncommitted")
        for group in ("readers", "processors"):
            [found] = results(self.admin.list_consumer_group_offsets([ConsumerGroupTopicPartitions(group)]))
            yield from sorted(f"offset {group} {one.topic}-{one.partition} {one.offset}" for one in found.topic_partitions)
        for acl in self.admin.describe_acls(acls_of(None)).result(TIMEOUT_S) if acls else []:
            pattern = f"{acl.resource_pattern_type.name} {acl.name}"
            yield f"acl {acl.principal} {acl.host} {acl.permission_type.name} {acl.operation.name} {pattern}"

    def resume(self) -> None:
        """Fences the open transaction. Its record must stay hidden, and its successor's must appear."""
        self.transact("open").commit_transaction(TIMEOUT_S)
        wait_for("exactly one record of `open`", lambda: sum("b'open'" in line for line in self.records("read_committed")) == 1)


if __name__ == "__main__":
    contents = Contents(sys.argv[1])
    print(*contents.lines("--no-acls" not in sys.argv), sep="\n", flush=True)
    contents.resume()
