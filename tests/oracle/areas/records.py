"""Writing and reading: validation of batches, idempotence, fetch sessions, offsets by time, and deleting."""
from dataclasses import replace

from tests.rig.wire.batches import CODECS, FLAWS, Batch, Record
from tests.rig.wire.codec import Message

from ..draw import TOPICS, Draw, named
from ..steps import Ref, Step, values
from .topics import create_both

HOUR_MS = 3_600_000
# With a codec of the topic's, sizes depend on the compressor.
CONFIGS: tuple[dict[str, str], ...] = (
    {}, {}, {"cleanup.policy": "compact"}, {"message.timestamp.type": "LogAppendTime"}, {"max.message.bytes": "150"},
    {"message.timestamp.before.max.ms": str(2 * HOUR_MS)}, {"min.insync.replicas": "2"}, {"compression.type": "uncompressed"},
    {"compression.type": "gzip"}, {"compression.type": "zstd"}, {"index.interval.bytes": "0"})


def sequence(draw: Draw) -> list[Step]:
    return [create_both(draw, {"retention.ms": "-1", **draw.pick(*CONFIGS)}), init_idempotent(draw),
            *draw.mix(40, {produce: 12, fetch: 5, fetch_in_session: 3, list_offsets: 5, delete_records: 1, epoch_end: 1,
                           describe_producers: 2, init_idempotent: 1})]


def retention(draw: Draw) -> list[Step]:
    """Segments of several ages, of which a new retention time deletes at least the first."""
    topic, ages = TOPICS[0], [30, *(draw.pick(30, 20, 10, 0) for _ in range(draw.pick(1, 3, 5)))]
    writes = [write(draw, topic, 0, Batch((Record(b"k", b"v", -age * HOUR_MS),))) for age in [ages[0], 25, *ages[1:]]]
    change = [{"Name": "retention.ms", "Value": str(draw.pick(28, 15, 5) * HOUR_MS)}]
    shorten = draw.exact("IncrementalAlterConfigs", {"Resources": [{"ResourceType": 2, "ResourceName": topic, "Configs": change}]})
    earliest = draw.exact("ListOffsets", {"ReplicaId": -1, "Topics": [{"Name": topic, "Partitions": [{"Timestamp": -2}]}]})
    configs = {"retention.ms": "-1", "segment.ms": str(HOUR_MS), "cleanup.policy": "delete"}
    return [create_both(draw, configs), *writes, shorten, replace(earliest, until=lambda response: values(response, "Offset") != [0]),
            *draw.mix(8, {fetch: 2, list_offsets: 2, delete_records: 1, epoch_end: 1})]


def write(draw: Draw, topic: str, partition: int, records: Batch) -> Step:
    data = [{**named(topic), "PartitionData": [{"Index": partition, "Records": records}]}]
    return draw.exact("Produce", {"TransactionalId": None, "Acks": -1, "TimeoutMs": 30_000, "TopicData": data})


def record(draw: Draw) -> Record:
    headers = draw.mostly((), ((b"h", b"v"),), ((b"", None), (b"", b"")), ((b"\xff", b"v"),))
    return Record(draw.mostly(draw.pick(b"k", b"l"), None, b""), draw.mostly(b"value", None, b"", b"long" * 40),
                  draw.mostly(draw.pick(0, 1, 2, 3, 4) * 1000, None, -3 * HOUR_MS, 3 * HOUR_MS), headers)


def batch(draw: Draw, producer: str) -> Batch:
    flaw = draw.pick(*FLAWS) if draw.odd(2 * draw.oddness) else ""
    return Batch(tuple(record(draw) for _ in range(draw.pick(1, 1, 2, 3))), draw.pick("none", "none", *CODECS), producer,
                 epoch=draw.mostly(0, -1, 1), sequence=draw.mostly(0, -1, -2, 1), flaw=flaw)


def init_idempotent(draw: Draw) -> Step:
    again = {"ProducerId": Ref("producer id", "p"), "ProducerEpoch": Ref("epoch", "p")} if draw.chance(0.3) else {}
    return draw.step("InitProducerId", {"TransactionalId": None, "TransactionTimeoutMs": draw.pick(-1, 60_000), **again}, "p")


def produce(draw: Draw) -> Step:
    producer = draw.pick("", "p")
    topics = TOPICS if draw.chance(0.1) else [draw.topic()]
    data = [{**named(topic), "PartitionData": [{"Index": draw.partition(), "Records": batch(draw, producer)}]} for topic in topics]
    return draw.step("Produce",
                     {"TransactionalId": None, "Acks": draw.mostly(draw.pick(-1, 1), 0, 2), "TimeoutMs": 30_000, "TopicData": data},
                     first=draw.pick(0, 7, 7) if not draw.is_odd else 7)


def leader_epoch(draw: Draw) -> int:
    return int(draw.mostly(draw.pick(-1, 0), 1, -2))


def fetch_body(draw: Draw, offset: int) -> Message:
    partition = {"Partition": draw.partition(), "CurrentLeaderEpoch": leader_epoch(draw), "FetchOffset": offset,
                 "LastFetchedEpoch": draw.mostly(-1, 0, 1), "PartitionMaxBytes": draw.mostly(1 << 20, 1, 0)}
    return {"MaxWaitMs": 0, "MinBytes": 0, "MaxBytes": draw.mostly(1 << 20, 1, 0), "IsolationLevel": draw.pick(0, 1),
            "Topics": [{**named(draw.topic(), "Topic"), "Partitions": [partition]}]}


def fetch(draw: Draw) -> Step:
    return draw.step("Fetch", fetch_body(draw, draw.mostly(draw.pick(0, 0, 1, 2, 4), -1, 1000)))


def fetch_in_session(draw: Draw) -> Step:
    body = fetch_body(draw, draw.pick(0, 0, 1))
    if draw.chance(0.3):
        body["Topics"] = []
    if draw.chance(0.2):
        body["ForgottenTopicsData"] = [{**named(draw.topic(), "Topic"), "Partitions": [draw.partition()]}]
    epoch = draw.mostly(Ref("session epoch"), Ref("session epoch", delta=1), 0, -1)
    by_id = draw.mostly(draw.fetches_by_id, not draw.fetches_by_id)
    return draw.step("Fetch", {**body, "SessionId": Ref("session"), "SessionEpoch": epoch}, first=13 if by_id else 7,
                     last=99 if by_id else 12)


def list_offsets(draw: Draw) -> Step:
    time = draw.mostly(draw.pick(-1, -2, -3, 0, Ref("time", delta=draw.pick(0, 1000, 1500, 4000, 5000))), -4, -5, -6, -7)
    partition = {"PartitionIndex": draw.partition(), "CurrentLeaderEpoch": leader_epoch(draw), "Timestamp": time}
    return draw.step("ListOffsets", {"ReplicaId": -1, "IsolationLevel": draw.pick(0, 1), "TimeoutMs": 30_000,
                                     "Topics": [{"Name": draw.topic(), "Partitions": [partition]}]})


def delete_records(draw: Draw) -> Step:
    partition = {"PartitionIndex": draw.partition(), "Offset": draw.mostly(draw.pick(0, 1, 2, 3, -1), -2, 1000)}
    return draw.step("DeleteRecords", {"Topics": [{"Name": draw.topic(), "Partitions": [partition]}], "TimeoutMs": 30_000})


def epoch_end(draw: Draw) -> Step:
    partition = {"Partition": draw.partition(), "CurrentLeaderEpoch": leader_epoch(draw), "LeaderEpoch": draw.pick(0, 0, 1, -1)}
    return draw.step("OffsetForLeaderEpoch", {"ReplicaId": -1, "Topics": [{"Topic": draw.topic(), "Partitions": [partition]}]})


def describe_producers(draw: Draw) -> Step:
    return draw.step("DescribeProducers", {"Topics": [{"Name": draw.topic(), "PartitionIndexes": [draw.partition()]}]})
