"""What is copied before a cutover."""
import time
from collections.abc import Callable

from confluent_kafka import KafkaException

from tests.rig import clients
from tests.rig.wait import until
from tests.rig.wire import raw
from tests.rig.wire.batches import CODECS
from tests.rig.wire.errors import code

from .command import Mirror


def numbers(start: int, end: int) -> list[str]:
    return [str(number) for number in range(start, end)]


def codecs(mirror: Mirror) -> None:
    """Batches keep their offsets and bytes in every codec, and with the source's append time."""
    source, topics = mirror.source, {"codecs-created": "CreateTime", "codecs-appended": "LogAppendTime"}
    for topic, kind in topics.items():
        clients.create(source, topic, 1, {"message.timestamp.type": kind})
    mirror.create()
    for codec in CODECS:
        sender = clients.producer(source, {"compression.type": codec})
        for topic in topics:
            clients.send(sender, topic, [f"{number} {codec * 200}" for number in range(50)])
    for topic in topics:
        mirror.await_copy(topic)
        assert {batch[22] & 7 for batch in raw.log(mirror.target, topic)} == set(range(len(CODECS)))


def gaps(mirror: Mirror) -> None:
    """A log that starts inside a batch, and one that compaction has left gaps in."""
    source, target, late, compacted = mirror.source, mirror.target, "gaps-late", "gaps-compacted"
    clients.create(source, late)
    for start in range(0, 50, 10):
        raw.produce(source, late, numbers(start, start + 10))
    assert raw.delete_records(source, late, 25) == 0
    clients.create(source, compacted, 1, {"cleanup.policy": "compact", "segment.ms": "100", "min.cleanable.dirty.ratio": "0"})
    for batch in (["a:old"], ["b:kept", "a:old", "c:kept", "a:old"], ["a:old"] * 100, ["a:kept"]):
        raw.produce(source, compacted, batch)

    def is_compacted() -> bool:
        raw.produce(source, compacted, [f"{time.time_ns()}:rolls the segment"])
        return not any(b":old" in batch for batch in raw.log(source, compacted))

    until("compaction", is_compacted, 0.5)
    mirror.create()
    mirror.await_copy(late)
    mirror.await_copy(compacted)
    assert clients.values(target, late) == numbers(25, 50)
    assert [record.offset for record in clients.read(target, compacted)[:3]] == [1, 3, 105]
    assert raw.delete_records(source, late, 40) == 0
    mirror.await_copy(late)
    mirror.move("cutover")
    assert raw.produce(target, late, ["50"]) == 50


def changes(mirror: Mirror) -> None:
    """Settings, partitions and topics follow the source, and clients cannot change the copy."""
    source, target, topic = mirror.source, mirror.target, "changes-first"
    clients.create(source, topic, 1, {"retention.ms": "86400123"})
    clients.create(source, "not-changes-first")
    raw.produce(source, topic, numbers(0, 3))
    mirror.create()
    mirror.await_copy(topic)
    assert clients.setting(target, topic, "retention.ms") == "86400123"

    refused = raw.try_produce(target, topic, ["refused"])
    assert refused["ErrorCode"] == code("NOT_ENOUGH_REPLICAS") and "mirror" in refused["ErrorMessage"], refused
    assert raw.delete_records(target, topic, 1) == code("POLICY_VIOLATION")
    assert error_of(lambda: clients.add_partitions(target, topic, 2)) == code("POLICY_VIOLATION")
    assert error_of(lambda: clients.change_setting(target, topic, "cleanup.policy", "compact")) == code("POLICY_VIOLATION")

    clients.change_setting(source, topic, "retention.ms", "86400456")
    clients.add_partitions(source, topic, 3)
    raw.produce(source, topic, ["in an added partition"], 2)
    clients.create(source, "changes-second")
    raw.produce(source, "changes-second", ["in an added topic"])
    mirror.await_copy(topic)
    mirror.await_copy("changes-second")
    until("the changed setting", lambda: clients.setting(target, topic, "retention.ms") == "86400456")
    assert not raw.leaders(target, "not-changes-first")


def error_of(request: Callable[[], None]) -> int:
    try:
        request()
    except KafkaException as error:
        return error.args[0].code()
    return 0


def throttle(mirror: Mirror) -> None:
    """A throttled copy advances no faster than its rate, until the limit is raised."""
    topic, rate, record, burst_s = "throttle-topic", 100_000, 10_000, 2
    clients.create(mirror.source, topic)
    clients.send(clients.producer(mirror.source, {"batch.size": 2 * record}), topic, ["x" * record] * 500)
    start = time.monotonic()
    mirror.create(f"--throttle={rate}")

    def copied() -> int:
        size, seconds = raw.offset(mirror.target, topic) * record, time.monotonic() - start
        assert size <= rate * (seconds + burst_s), f"{size} bytes were copied in {seconds:.1f} s"
        return size

    until("the throttled copy", lambda: copied() >= 5 * rate)
    mirror.run("alter", f"--throttle={1000 * rate}")
    mirror.await_copy(topic)
