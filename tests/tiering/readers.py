"""Every kind of reader, from the bucket into the local tail. Each has a topic of its own, so that nothing is cached for it."""
import json
import random
import subprocess
import urllib.error
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from functools import partial
from time import monotonic

from confluent_kafka import AcknowledgeType, ShareConsumer

from tests.rig import ROOT, clients, net
from tests.rig.clients import check_equal
from tests.rig.wait import TIMEOUT_S, until
from tests.rig.wire import raw

from .deployment import CACHE_BYTES, Deployment
from .model import (
    EAGER,
    EARLIEST,
    EARLIEST_LOCAL,
    EARLIEST_PENDING_UPLOAD,
    HOUR_MS,
    KEYS,
    LATEST,
    LATEST_TIERED,
    MAX_TIMESTAMP,
    Record,
    Topic,
    now_ms,
)

DOWNLOADED = "semel_broker_tiered_downloaded_bytes_total"
MISSES = "semel_broker_tiered_cache_misses_total"
QUEUED_MAX = 1024


def with_transactions(cluster: Deployment, name: str, count: int = 5) -> Topic:
    """Each transaction ends in a later object than it begins in. Two in three abort, and one of those ends in the local tail."""
    topic = Topic(cluster, name, EAGER | {"segment.ms": 1})
    writers, pending = [clients.transactional(cluster, f"{name}-{number}") for number in (0, 1)], []
    for writer in writers:
        writer.list_topics(name, TIMEOUT_S)
    for turn in range(count + 1):
        opening, ending = writers[turn % 2], writers[1 - turn % 2]
        earlier = pending
        if turn < count:
            opening.begin_transaction()
            pending = topic.write(3, producer=opening)
        else:
            topic.alter({"local.retention.ms": -2})
        topic.write(2)
        if earlier:
            records = earlier + topic.write(2, producer=ending)
            if (count - turn) % 3 == 2:
                ending.commit_transaction(TIMEOUT_S)
            else:
                ending.abort_transaction(TIMEOUT_S)
                topic.aborted.update(records)
        if 0 < turn < count:
            until("the upload of a transaction's start", lambda first=earlier[0].offset: topic.offset(EARLIEST_LOCAL) > first, 0.1)
            assert topic.offset(LATEST_TIERED) < pending[0].offset, "an open transaction was uploaded"
    topic.write(2)
    until("the last marker", lambda: raw.offset(cluster, name, committed=True) == topic.offset(LATEST))
    assert 0 < topic.offset(EARLIEST_LOCAL) < topic.offset(LATEST)
    return topic


def read_cli(topic: Topic) -> list[Record]:
    lines = topic.cluster.semel("consume", topic.name, "--exit-at-end", "--isolation=committed").splitlines()
    return [Record(*(record[field] for field in Record._fields)) for record in map(json.loads, lines)]


def read_grpc(call: str, topic: Topic) -> list[Record]:
    address, count = topic.cluster.broker(topic.state()["leader"]).grpc, len(topic.expected())
    command = [ROOT / ".tools/grpc/bin/python", ROOT / "tests/tiering/grpc_reader.py", call, address, topic.name, str(count)]
    lines = subprocess.check_output(command, env={"PYTHONPATH": ROOT / ".tools/grpc/stubs"}, timeout=TIMEOUT_S).splitlines()
    return [Record(0, *json.loads(line)) for line in lines]


def read_http(topic: Topic) -> list[Record]:
    """Through the last broker, which forwards to the leader."""
    address, records, position = topic.cluster.running_brokers()[-1].listeners["rest"], [], "earliest"

    def is_at_end() -> bool:
        nonlocal position
        try:
            page = json.loads(net.fetch(f"http://{address}/v1/topics/{topic.name}/records?offset={position}&limit=7"))
        except urllib.error.HTTPError as error:
            assert (problem := json.load(error))["retriable"], problem
            return False
        assert page["start_offset"] == topic.start, page
        records.extend(Record(0, one["offset"], one["timestamp_ms"], one["value"]) for one in page["records"])
        position = page["next_offset"]
        return position == page["end_offset"]

    until("the last page", is_at_end, 0.02)
    return records


def check_reader(topic: Topic, read: Callable[[Topic], list[Record]]) -> None:
    before = topic.cluster.metric(DOWNLOADED)
    check_equal(topic.name, topic.expected(), read(topic))
    assert topic.cluster.metric(DOWNLOADED) > before, "nothing was read from the bucket"


def boundary(cluster: Deployment) -> None:
    """Kafka, gRPC and HTTP readers get the committed records from the bucket and the local tail."""
    topic = with_transactions(cluster, "boundary", 4)
    check_reader(topic, Topic.read)
    topic.check(committed=False)
    for read in (read_cli, read_http):
        check_equal(read.__name__, topic.expected(), read(topic))


def aborts(cluster: Deployment) -> None:
    """Aborted transactions that span objects stay hidden, wherever a reader starts and however little it fetches."""
    topic = with_transactions(cluster, "aborts", 8)
    topic.check(settings={"max.partition.fetch.bytes": 1})
    for start in range(1, topic.offset(LATEST), 3):
        topic.check(start)
    # One segment that takes three objects. The middle one has neither the transaction's first record nor its marker.
    large, writer = Topic(cluster, "large-abort"), clients.transactional(cluster, "large-abort")
    writer.begin_transaction()
    for _ in range(10):
        large.aborted.update(large.write(4, 500_000, producer=writer))
        large.write(1)
    writer.abort_transaction(TIMEOUT_S)
    large.fill(1)
    for start in (22, 0, 47):
        large.check(start)


def protocols(cluster: Deployment) -> None:
    """Readers over gRPC and HTTP wait for objects that are not cached."""
    for read in (read_cli, read_http):
        check_reader(with_transactions(cluster, read.__name__), read)
    for call in ("fetch", "subscribe"):
        check_reader(with_transactions(cluster, call), partial(read_grpc, call))


def lookups(cluster: Deployment) -> None:
    """ListOffsets -1 to -6, and lookups by time among timestamps that are out of order."""
    topic, draw, origin = Topic(cluster, "lookups"), random.Random(1), now_ms() - HOUR_MS

    def check_offsets(local_start: int, last_tiered: int, pending: int) -> None:
        newest = max(topic.expected(), key=lambda record: record.timestamp)
        expected = {LATEST: len(topic.records), EARLIEST: topic.start, MAX_TIMESTAMP: newest.offset, EARLIEST_LOCAL: local_start,
                    LATEST_TIERED: last_tiered, EARLIEST_PENDING_UPLOAD: pending}
        assert (found := {query: topic.offset(query) for query in expected}) == expected, f"{found} should be {expected}"
        for time in (0, *(record.timestamp + step for record in reversed(topic.records) for step in (0, 1))):
            first = next((record.offset for record in topic.expected() if record.timestamp >= time), -1)
            assert (found := topic.offset(time)) == first, f"the time {time - origin} is at offset {first}, not {found}"

    topic.write(times=[origin])
    check_offsets(0, -1, 0)
    for base in (1000, 3000, 2000):
        topic.write(times=[origin + base + step for step in draw.sample(range(1500), 5)])
        end = topic.offload()
    check_offsets(end, end - 1, end)
    for base in (2500, 9000):
        topic.write(times=[origin + base, origin + base - 7])
        check_offsets(end, end - 1, end)
    topic.start = 8
    assert raw.delete_records(cluster, topic.name, topic.start) == 0
    check_offsets(end, end - 1, end)


def lag(cluster: Deployment) -> None:
    """A group's position in the bucket counts as lag, is resumed from, and can be reset to."""
    topic = Topic(cluster, "lag")
    topic.fill()
    values = [record.value for record in topic.records]
    for start, end in ((0, 5), (5, 35)):
        check_equal("the group's records", values[start:end], clients.consume(cluster, "lag", topic.name, end - start))
        assert (group := cluster.query("group", "describe", "lag"))["lag"] == len(values) - end, group
    cluster.semel("group", "reset-offsets", "lag", f"--topic={topic.name}", "--to=earliest", "--yes")
    assert clients.committed(cluster, "lag", topic.name) == [0]
    [offsets] = cluster.query("topic", "offsets", topic.name)
    assert (offsets["start"], offsets["end"]) == (0, len(values)), offsets


def caught_up(cluster: Deployment) -> None:
    """Markers, aborted records and dropped duplicates in the bucket are not lag. A fetch of no bytes waits for a download."""
    topic, writer = Topic(cluster, "caught-up", KEYS), clients.transactional(cluster, "caught-up")

    def transact(end: Callable[[float], None], *keys: str) -> int:
        writer.begin_transaction()
        for key in keys:
            writer.produce(topic.name, key, headers={"idempotency-key": key})
        writer.flush(TIMEOUT_S)
        end(TIMEOUT_S)
        return topic.offload()

    def await_lag(expected: int) -> None:
        # Until a download ends, the lag is an estimate.
        until(f"a lag of {expected}", lambda: cluster.query("group", "describe", "idle")["lag"] == expected, 0.1)

    transact(writer.commit_transaction, "a", "b")
    began, response = monotonic(), topic.fetch(0, min_bytes=0)
    assert response["Records"] or response["ErrorCode"] or monotonic() - began >= 0.5, "the fetch did not wait"
    cluster.semel("group", "reset-offsets", "idle", f"--topic={topic.name}", "--to=2", "--yes")
    await_lag(0)
    end = transact(writer.commit_transaction, "b", "a")
    until("an offset behind the duplicates", lambda: clients.committed(cluster, "idle", topic.name) == [end])
    transact(writer.abort_transaction, "c")
    await_lag(0)
    # A read_uncommitted consumer has yet to get the aborted record.
    assert clients.committed(cluster, "idle", topic.name) == [2]
    topic.write(3)
    # While there are records to read, the command counts offsets.
    await_lag(topic.offset(LATEST) - 2)
    await_lag(topic.offload() - 2)


def share(topic: Topic, rejected: list[Record], before_acknowledging: Callable[[], object] = lambda: None) -> None:
    """A share group gets each committed record, and the rejected ones are copied to its dead-letter topic."""
    cluster, letters, received = topic.cluster, f"dlq.{topic.name}", set()
    clients.create(cluster, letters, settings={"errors.deadletterqueue.group.enable": "true", "semel.idempotency.keys": "true"})
    cluster.semel("config", "set", f"--group={topic.name}", "share.auto.offset.reset=earliest", "share.isolation.level=read_committed",
                  f"errors.deadletterqueue.topic.name={letters}", "errors.deadletterqueue.copy.record.enable=true")
    with closing(ShareConsumer(clients.connection(cluster) | {"group.id": topic.name, "share.acknowledgement.mode": "explicit"})) as member:
        def has_all() -> bool:
            if messages := member.poll(0.5):
                before_acknowledging()
                for message in messages:
                    received.add(record := Record.of(message))
                    member.acknowledge(message, AcknowledgeType.REJECT if record in rejected else AcknowledgeType.ACCEPT)
                member.commit_sync()
            return len(received) >= len(topic.expected())

        member.subscribe([topic.name])
        until("the share group's records", has_all, 0)
    check_equal("the share group's records", topic.expected(), sorted(received))
    until("the dead-letter records", lambda: raw.offset(cluster, letters) >= len(rejected))
    copies = sorted((record.value or b"").decode() for record in clients.read(cluster, letters))
    check_equal("the dead-letter records", sorted(record.value for record in rejected), copies)


def shares(cluster: Deployment) -> None:
    """Share groups skip nothing. Dead-letter records have their content, even if it left the disk after the delivery."""
    topic = with_transactions(cluster, "shares")
    share(topic, topic.expected()[::4])
    topic = Topic(cluster, "offloaded-in-flight")
    share(topic, topic.write()[::3], topic.offload)


def wide(cluster: Deployment) -> None:
    """One fetch covers partitions whose objects are three times the size of the cache."""
    topic, cached = Topic(cluster, "wide", partitions=24, replicas=[1]), []
    topic.fill(1, size=3 * CACHE_BYTES // 240)
    with clients.repeating(lambda: cached.append(cluster.metric("semel_broker_tiered_cache_bytes")), 0.1):
        check_reader(topic, Topic.read)
    assert 0 < max(cached) <= CACHE_BYTES, f"the cache held {max(cached)} bytes"
    ratio = cluster.metric(DOWNLOADED) / (3 * CACHE_BYTES)
    assert ratio < 2, f"each byte was downloaded {ratio:.1f} times"


def full_queue(cluster: Deployment) -> None:
    """A stream goes on after its download has found the queue full."""
    topic, limit = Topic(cluster, "full-queue", partitions=QUEUED_MAX + 100, replicas=[1]), "remote.log.manager.fetch.max.bytes.per.second"
    *_, last = topic.write(1)
    topic.alter(EAGER)
    address, others = cluster.broker(1).kafka, topic.partitions[:-1]
    starts = {"ReplicaId": -1, "Topics": [
        {"Name": topic.name, "Partitions": [{"PartitionIndex": one, "Timestamp": EARLIEST_LOCAL} for one in topic.partitions]}]}
    until("the uploads", lambda: all(one["Offset"] == 1 for one in raw.call(address, "ListOffsets", 8, starts)["Topics"][0]["Partitions"]))
    cluster.semel("config", "set", f"{limit}=1")
    wanted = {"Topic": topic.name, "Partitions": [{"Partition": one, "PartitionMaxBytes": 1000} for one in others]}
    for _ in range(2):
        raw.call(address, "Fetch", 11, {"ReplicaId": -1, "Topics": [wanted]})
    misses = cluster.metric(MISSES)
    with ThreadPoolExecutor() as pool:
        line = pool.submit(cluster.query, "consume", topic.name, f"--partition={last.partition}", "--exit-at-end")
        until("the stream's first read", lambda: cluster.metric(MISSES) > misses)
        cluster.semel("config", "set", f"{limit}={1 << 30}")
        assert line.result()["value"] == last.value
