"""Transactions in both protocols (before and since KIP-890), with fencing, offsets, and what readers see of them."""
from tests.rig.wire.batches import Batch, Record
from tests.rig.wire.codec import Message

from ..draw import TOPICS, Draw, named
from ..steps import OWN, Ref, Step
from . import offsets, records
from .topics import create_both

# The third takes over the id of the first.
IDS = {"p1": f"{OWN}t1", "p2": f"{OWN}t2", "p3": f"{OWN}t1"}
PATTERNS = (f"{OWN}t1", f"{OWN}t.*", "t1", ".*t[2-9]", f"(?i){OWN}T1", "(", "", r".*\d", "(?=q).*", r".*\Qt1\E")


def sequence(draw: Draw) -> list[Step]:
    steps = [create_both(draw), init(draw, "p1"), init(draw, "p2")]
    for _ in range(5):
        steps += transaction(draw, draw.pick("p1", "p1", "p2"))
        for stray in draw.mix(4, {any_write: 4, describe: 3, list_transactions: 1, records.fetch: 3, records.list_offsets: 1,
                                  records.describe_producers: 2, offsets.fetch: 3, offsets.commit: 1}):
            steps.insert(draw.random.randint(max(3, len(steps) - 5), len(steps)), stray)
    return [*steps, *draw.mix(4, {write_markers: 1, offsets.delete_groups: 1, offsets.delete: 1, records.fetch: 2, offsets.fetch: 2})]


def transaction(draw: Draw, producer: str) -> list[Step]:
    topic, partition = draw.pick(*TOPICS), draw.pick(0, 0, 1)
    steps = [] if is_implicit(draw) else [add_partitions(draw, producer, topic, partition)]
    steps += [produce(draw, producer, topic, partition) for _ in range(draw.pick(1, 2))]
    if draw.chance(0.5):
        steps += [*([] if is_implicit(draw) else [add_offsets(draw, producer)]), commit_offsets(draw, producer)]
    return [*steps, end(draw, producer)]


def any_write(draw: Draw) -> Step:
    producer = draw.pick(*IDS)
    if draw.chance(0.3):
        return draw.pick(add_partitions, produce)(draw, producer, draw.topic(), draw.partition())
    return draw.pick(init, end, end, add_offsets, commit_offsets)(draw, producer)


def is_implicit(draw: Draw) -> bool:
    """Whether this request is of transaction.version 2, in which partitions join by their first write."""
    return bool(draw.mostly(draw.implicit_transactions, draw.implicit_transactions, not draw.implicit_transactions))


def versions(draw: Draw, first_implicit: int) -> dict[str, int]:
    return {"first": first_implicit} if is_implicit(draw) else {"last": first_implicit - 1}


def identity(draw: Draw, producer: str) -> Message:
    return {"TransactionalId": draw.mostly(IDS[producer], IDS[producer], f"{OWN}absent"),
            "ProducerId": Ref("producer id", draw.mostly(producer, producer, "p2", "nobody")),
            "ProducerEpoch": Ref("epoch", producer, draw.mostly(0, -1, 1))}


def init(draw: Draw, producer: str) -> Step:
    body = identity(draw, producer) if draw.chance(0.2) else {"TransactionalId": IDS[producer]}
    return draw.step("InitProducerId", {**body, "TransactionTimeoutMs": draw.mostly(60_000, 900_000, 900_001, 0, -1)}, producer)


def add_partitions(draw: Draw, producer: str, topic: str, partition: int) -> Step:
    body = {**identity(draw, producer), "Topics": [{"Name": topic, "Partitions": [partition, *draw.mostly([], [1], [7])]}]}
    return draw.step("AddPartitionsToTxn", {"Transactions": [{**body, "VerifyOnly": draw.chance(0.2)}],
                                            **{f"V3AndBelow{name}": value for name, value in body.items()}}, producer)


def produce(draw: Draw, producer: str, topic: str, partition: int) -> Step:
    """Its records are valid: the area of records has the others."""
    batch = Batch((Record(b"k", b"v", 0),) * draw.pick(1, 2), draw.pick("none", "gzip"), producer, transactional=draw.mostly(True, False),
                  epoch=draw.mostly(0, -1, 1), sequence=draw.mostly(0, -1, -2, 1))
    data = [{**named(topic), "PartitionData": [{"Index": partition, "Records": batch}]}]
    body = {"TransactionalId": identity(draw, producer)["TransactionalId"], "Acks": -1, "TimeoutMs": 30_000, "TopicData": data}
    return draw.step("Produce", body, producer, **versions(draw, 12))


def add_offsets(draw: Draw, producer: str) -> Step:
    return draw.step("AddOffsetsToTxn", {**identity(draw, producer), "GroupId": offsets.GROUP}, producer)


def commit_offsets(draw: Draw, producer: str) -> Step:
    body = {**identity(draw, producer), "GroupId": offsets.GROUP, **offsets.identity(draw, draw.pick("", *draw.members)),
            "Topics": offsets.committed(draw)}
    return draw.step("TxnOffsetCommit", body, producer, **versions(draw, 5))


def end(draw: Draw, producer: str) -> Step:
    return draw.step("EndTxn", {**identity(draw, producer), "Committed": draw.chance(0.6)}, producer, **versions(draw, 5))


def write_markers(draw: Draw) -> Step:
    """As `kafka-transactions.sh abort` sends it."""
    producer = draw.pick(*IDS)
    return draw.step("WriteTxnMarkers", {"Markers": [
        {"ProducerId": Ref("producer id", producer), "ProducerEpoch": Ref("epoch", producer, draw.mostly(0, -1, 1)),
         "CoordinatorEpoch": 1000,
         "TransactionResult": False, "Topics": [{"Name": draw.topic(), "PartitionIndexes": [draw.partition()]}]}]})


def describe(draw: Draw) -> Step:
    return draw.step("DescribeTransactions", {"TransactionalIds": [identity(draw, draw.pick(*IDS))["TransactionalId"]]})


def list_transactions(draw: Draw) -> Step:
    return draw.step("ListTransactions", {
        "StateFilters": draw.some(("Ongoing", "Empty", "CompleteCommit", "CompleteAbort", "Dead", "ongoing"), 0, 2),
        "ProducerIdFilters": draw.pick([], [], [Ref("producer id", "p1")]), "DurationFilter": draw.pick(-1, -1, 3_600_000),
        "TransactionalIdPattern": draw.pick(None, *PATTERNS)})
