"""Checks an idle cluster through the Kafka protocol alone: every number is in exactly one stage of the application."""
from collections import Counter
from collections.abc import Iterable
from typing import NamedTuple

from tests.rig import clients
from tests.rig.clients import Record, check_equal
from tests.rig.cluster import Cluster
from tests.rig.wire import raw

from .applications import Application
from .pipeline import PER_TRANSACTION

EARLIEST, EARLIEST_LOCAL = -2, -4


class Counts(NamedTuple):
    inputs: int
    between_stages: int
    results: int
    # These two show whether a run has exercised DeleteRecords and compaction.
    purged: int
    compacted: int


def check(cluster: Cluster, application: Application, acknowledged: int) -> Counts:
    for topic in application.topics():
        assert not has_open_transaction(cluster, topic), f"{topic} has an open transaction"
    consumed, waiting = split_at_offsets(cluster, application.groups[0], application.input)
    inputs = numbers(consumed + waiting)
    check_equal("the input", range(len(inputs)), inputs)
    assert len(inputs) % PER_TRANSACTION == 0, f"the input ends within a transaction, at {len(inputs)}"
    assert len(inputs) >= acknowledged, f"{acknowledged} numbers were acknowledged before the cut, which has {len(inputs)}"
    passed, between = split_at_offsets(cluster, application.groups[1], application.middle)
    results = clients.read(cluster, application.output)
    check_equal("the results and the numbers between the stages", numbers(consumed), numbers(results + between))
    compacted = 0
    if application.changelog:
        changes = clients.read(cluster, application.changelog)
        check_totals(results, changes)
        compacted = len(results) - len(changes)
    return Counts(len(inputs), len(between), len(results), len(results) - len(passed), compacted)


def check_totals(results: list[Record], changes: list[Record]) -> None:
    totals = Counter()
    for record in results:
        number, total = map(int, record.value.split())
        totals[record.key] += number
        assert total == totals[record.key], f"{record} should have the total {totals[record.key]}"
    state = {record.key: int(record.value.split()[1]) for record in changes}
    check_equal("the state in the changelog", sorted(totals.items()), sorted(state.items()))


def split_at_offsets(cluster: Cluster, group: str, topic: str) -> tuple[list[Record], list[Record]]:
    """The committed records that the group has consumed, and the rest."""
    offsets = [max(offset, 0) for offset in clients.committed(cluster, group, topic)]
    for partition, offset in enumerate(offsets):
        start, end = raw.offset(cluster, topic, partition, EARLIEST), raw.offset(cluster, topic, partition)
        assert start <= offset <= end, f"{group} is at {offset} in {topic}-{partition}, which has {start} to {end}"
    records = clients.read(cluster, topic)
    return ([record for record in records if record.offset < offsets[record.partition]],
            [record for record in records if record.offset >= offsets[record.partition]])


def numbers(records: Iterable[Record]) -> list[int]:
    return sorted(int(record.value.split()[0]) for record in records)


def has_open_transaction(cluster: Cluster, topic: str) -> bool:
    return raw.ends(cluster, topic, committed=True) != raw.ends(cluster, topic)


def local_start(cluster: Cluster, topic: str) -> int:
    request = {"ReplicaId": -1, "Topics": [{"Name": topic, "Partitions": [{"PartitionIndex": 0, "Timestamp": EARLIEST_LOCAL}]}]}
    return raw.at_leader(cluster, topic, 0, "ListOffsets", 8, request)["Offset"]
