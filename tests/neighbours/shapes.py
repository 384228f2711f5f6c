"""Builds any request from its schema: fields get a tenant's names by what they are called, and lists get a shape."""
import re
import time
import uuid
from collections.abc import Iterator
from dataclasses import dataclass, replace
from functools import cache
from typing import Any

from tests.rig.wire import batches
from tests.rig.wire.codec import Field, Message

from .apis import Api

PARTITIONS, LONG_NAME = 32, 30_000
PARTITION = re.compile(r"partition(s|_data|_index|_indexes)?|index|offsets|queries")
# Lists that make most requests invalid. They have entries only when it is their turn to be repeated.
OPTIONAL = re.compile(r"assignments|forgotten_.*|acknowledgement_batches|.*_filters?|states|.*_tasks|task_.*|.*_regex|.*partition_(s|g).*"
                      r"|state_changelog_topics|owned|ack|headers")


@dataclass(frozen=True, eq=False)
class Names:
    topic: str
    topic_id: uuid.UUID
    group: str
    transaction: str
    member: str = "bWVtYmVybWVtYmVybWVtYg"
    classic_member: str = ""
    setting: str = "retention.ms"
    producer_id: int = -1
    producer_epoch: int = -1
    receipt: str = ""


@cache
def batch(size: int, producer_id: int = -1, epoch: int = -1) -> bytes:
    records = batches.Batch((batches.Record(None, bytes(size), 0),))
    return batches.encode(records, int(time.time() * 1000), producer_id, epoch, -1 if producer_id < 0 else 0)


@cache
def values(names: Names) -> dict[str, Any]:
    """By the end of API.FIELD.FIELD; the first that matches counts. Other fields keep their defaults."""
    group = r"(group_ids?|groups|groups_names)"
    return {
        rf"(ConsumerGroup\w+|GroupHeartbeat)\.{group}": names.group + "c", rf"\w*Share.*\.{group}": names.group + "s",
        rf"Streams.*\.{group}": names.group + "t", rf"Subscribe.*\.{group}": names.group + "m",
        # A call takes a second to find that its queue does not exist, so only the list gets a long name.
        r"queue": names.group[:100] + "q", r"queues": names.group + "q", r"receipt": names.receipt,
        r"Receive.wait_ms|ListJobs.with_records": 1, r"JobService.*\.ids": f"{names.topic}/0/0",
        rf"{group}|coordinator_keys|FindCoordinator.key": names.group, r"OffsetFetch.*member_id": None,
        r"(Share\w+|\w*GroupHeartbeat).member_id": names.member, r"member_id": names.classic_member,
        r"generation\w*|CommitOffsets.member_epoch": 1, r"protocol_type": "consumer", r"protocols.name|protocol(_name)?": "range",
        r"Produce.*transactional_id": None, r"\w*transactional_ids?": names.transaction,
        r"\w*producer_id(_filters)?": names.producer_id, r"\w*producer_epoch": names.producer_epoch,
        r"(\w*configs|changes).(name|key)|configuration_keys": names.setting, r"(\w*configs|changes).value": "86400000",
        r"CreateTopics.topics.name": names.topic + "n", r"CreateTopics.topics.(num_partitions|partitions|replication_factor)": 1,
        r"(users|deletions|upsertions).name|entity_name|match": "noisy", r"entity_type": "user", r"principal\w*": "User:noisy",
        r"DescribeQuorum.*topic_name": "__cluster_metadata", r"copartition_groups.\w+": 0, r"DeleteTopics.*topic_id": None,
        r"names?|\w*topics?|\w*topic_names?|\w*source_topic_regex|resource_name\w*": names.topic, r"topic_id": names.topic_id,
        r"resource_type\w*|FindCoordinator.type|permission\w*": 2, r"type|changes.operation|acknowledge_types|queries.position": 1,
        r"operation|pattern_type": 3, r"include_\w+|stop_at_end|max_in_flight|max_records|batch_size": 1, r"count": PARTITIONS + 1,
        r"(session|transaction)_timeout_ms": 900_000, r"\w*timeout_ms": 5000, r"replica_id|Produce.acks": -1,
        r"partition_max_bytes": 1 << 20, r"records": batch(1, names.producer_id, names.producer_epoch),
        r"process_id|subtopology_id|client_software_\w+|headers.key|keys.idempotency_key": "a",
    }


@cache
def value_of(names: Names, api: Api, path: tuple[str, ...]) -> Any:
    if api.is_grpc and path[-1] == "acks":
        return None
    return values(names).get(first_match(tuple(values(names)), ".".join((api.name, *path))))


@cache
def first_match(patterns: tuple[str, ...], text: str) -> str | None:
    return next((pattern for pattern in patterns if re.search(rf"\b(?:{pattern})$", text)), None)


@dataclass(frozen=True)
class Shape:
    """A request whose list at `target` has `count` entries, which are:

    once         one, but a list of partitions names them all
    repeated     the same
    nested       the same, and the lists around it are repeated too
    overlapping  all different, as each names partition 0 and others, or a real name and an unknown one
    numbered     for different partitions, of which most do not exist

    With `wildcard`, the lists within them are null, which asks for everything.
    """

    api: Api
    names: Names
    target: tuple[str, ...] = ()
    kind: str = "repeated"
    count: int = 1
    wildcard: bool = False

    def message(self) -> Message:
        return self.structure(self.api.fields, (), 0)

    def encode(self) -> bytes:
        return self.api.encode(self.message())

    def structure(self, fields: tuple[Field, ...], path: tuple[str, ...], number: int) -> Message:
        message = {}
        for field in fields:
            here = (*path, field.name)
            if self.api.version not in field.versions or field.name in ("cursor", "transaction", "idempotence"):
                continue
            is_owned = here == ("topic_partitions",) and "Heartbeat" in self.api.name
            is_optional = is_owned or OPTIONAL.fullmatch(field.name) or (field.name == "configuration_keys" and self.kind != "overlapping")
            if is_optional and self.target[:len(here)] != here:
                if field.array:
                    is_null = self.api.version in field.nullable and not is_owned and not field.name.endswith("_tasks")
                    message[field.name] = None if is_null else []
            elif field.array:
                message[field.name] = self.entries(field, here, number)
            elif (value := self.entry(field, here, number)) is not None:
                message[field.name] = value
        return message

    def entries(self, field: Field, path: tuple[str, ...], number: int) -> list[Any] | None:
        is_inside = len(path) > len(self.target) and path[:len(self.target)] == self.target
        if is_inside and self.wildcard and self.api.version in field.nullable:
            return None
        if self.kind == "once":
            has_own_list = any(inner.name == "partitions" for inner in field.fields)
            numbers = range(PARTITIONS if PARTITION.fullmatch(field.name) and not has_own_list else 1)
        elif self.kind == "nested" and self.target[:len(path)] == path:
            return [self.entry(field, path, 0)] * round(self.count ** (1 / len(self.target)))
        elif path == self.target:
            if self.kind == "repeated":
                return [self.entry(field, path, 0)] * self.count
            numbers = range(self.count)
        elif is_inside and self.kind == "overlapping" and number:
            if field.type == "string":
                return [self.entry(field, path, 0), f"noisy{number}"]
            numbers = (0, number)
        else:
            numbers = (number,)
        return [self.entry(field, path, number) for number in numbers]

    def entry(self, field: Field, path: tuple[str, ...], number: int) -> Any:
        if field.fields:
            return self.structure(field.fields, path, number)
        if (value := value_of(self.names, self.api, path)) is not None:
            return value
        if PARTITION.fullmatch(field.name) or field.name == "count_from":
            return 0 if self.kind == "overlapping" and path[:-1] == self.target and not field.array else number
        return ("" if field.type == "string" else 0) if field.array else None


def lists(fields: tuple[Field, ...], version: int, path: tuple[str, ...] = ()) -> Iterator[tuple[tuple[str, ...], Field]]:
    for field in fields:
        if version in field.versions:
            if field.array:
                yield (*path, field.name), field
            yield from lists(field.fields, version, (*path, field.name))


def shapes(api: Api, names: Names, count: int) -> Iterator[tuple[str, Shape]]:
    """Every shape of every list, with a label."""
    for path, field in list(lists(api.fields, api.version)) or [((), None)]:
        label, shape = ".".join(path), Shape(api, names, path, "repeated", count)
        yield f"{label} repeated", shape
        if len(path) > 1:
            yield f"{label} nested", replace(shape, kind="nested")
        if field and any(lists(field.fields, api.version)):
            yield f"{label} overlapping", replace(shape, kind="overlapping")
            if replace(shape, count=1, wildcard=True).message() != replace(shape, count=1).message():
                yield f"{label} wildcard", replace(shape, wildcard=True)
        for name in ("topic", "group", "transaction", "member", "classic_member", "setting"):
            long = replace(shape, names=replace(names, **{name: getattr(names, name).ljust(LONG_NAME, "x")}), kind="numbered")
            one, two = (len(replace(long, count=entries).encode()) for entries in (1, 2))
            if one > LONG_NAME:
                # A name within the entries is paid for each time, so a few of them show all there is to see.
                yield f"{label} under a long {name}", replace(long, count=4 * count if two - one < LONG_NAME else 3)
