"""What deletes records, and what must not."""
from tests.rig import clients
from tests.rig.wait import until
from tests.rig.wire import raw
from tests.rig.wire.errors import code

from .deployment import Deployment
from .model import EAGER, EARLIEST, EARLIEST_LOCAL, HOUR_MS, LATEST_TIERED, Topic, await_sweep, now_ms


def check_start(topic: Topic, start: int) -> None:
    topic.start = start
    until(f"the start of {topic.name} at {start}", lambda: topic.offset(EARLIEST) >= start)
    topic.check()
    assert (response := topic.fetch(start - 1))["ErrorCode"] == code("OFFSET_OUT_OF_RANGE"), response


def check_after_restart(topic: Topic) -> None:
    """With an empty cache, after the garbage is gone, and on another leader if there is one."""
    await_sweep(topic.cluster)
    leader = topic.state()["leader"]
    topic.cluster.shut_down(f"broker-{leader}")
    topic.cluster.broker(leader).restart()
    topic.check()


def retention_time(cluster: Deployment) -> None:
    """retention.ms deletes the expired objects and no others."""
    topic, objects = Topic(cluster, "by-time"), []
    for age in (5, 3, 1):
        topic.write(times=[now_ms() - age * HOUR_MS] * 10)
        topic.offload()
        objects.append(topic.objects())
    topic.write()
    topic.alter({"retention.ms": 2 * HOUR_MS})
    check_start(topic, 20)
    until("the deletion of expired objects", lambda: not topic.objects() & objects[1])
    check_after_restart(topic)
    topic.alter({"retention.ms": 1})
    check_start(topic, 40)
    topic.alter({"retention.ms": -1})
    topic.fill(1)
    check_after_restart(topic)


def retention_size(cluster: Deployment) -> None:
    """retention.bytes counts each record once, whether it is in the bucket, on disk or both."""
    topic = Topic(cluster, "by-size", {"segment.bytes": 1 << 20, "local.retention.bytes": 2_000_000})
    for count in range(8):
        topic.write(1, 600_000)
        until("the upload of a closed segment", lambda last=count - 1: topic.offset(LATEST_TIERED) == last)
        if count == 2:
            oldest = topic.objects()
    until("local retention", lambda: topic.offset(EARLIEST_LOCAL) == 4)
    topic.check()
    topic.alter({"retention.bytes": 3_300_000})
    check_start(topic, 2)
    until("the deletion of the oldest objects", lambda: not topic.objects() & oldest)
    check_after_restart(topic)


def delete_records(cluster: Deployment) -> None:
    """DeleteRecords moves the start within an object, to the local start and beyond it."""
    topic = Topic(cluster, "trimmed")
    local_start = topic.fill()
    objects = topic.objects()
    for start in (13, local_start, local_start + 4):
        until("DeleteRecords", lambda before=start: raw.delete_records(cluster, topic.name, before) == 0)
        assert topic.offset(EARLIEST) == start
        check_start(topic, start)
        check_after_restart(topic)
    until("the deletion of the objects", lambda: not topic.objects() & objects)
    topic.fill(1)
    check_after_restart(topic)


def pages(cluster: Deployment) -> None:
    """A list of objects that takes several pages is read, searched and trimmed."""
    topic, origin = Topic(cluster, "pages", {"segment.ms": 1}, replicas=[1]), now_ms() - 1100 * HOUR_MS
    topic.alter({"retention.ms": -1})
    topic.producer = clients.producer(cluster, {"batch.num.messages": 1})
    for first in range(0, 1100, 100):
        topic.write(times=[origin + offset * HOUR_MS for offset in range(first, first + 100)])
        topic.offload()
    assert len(topic.objects(".page")) >= 2
    for offset in (1099, 1024, 1023, 512, 511, 0):
        assert topic.offset(origin + offset * HOUR_MS) == offset
    assert raw.delete_records(cluster, topic.name, 500) == 0
    check_start(topic, 500)
    topic.alter({"retention.ms": 100 * HOUR_MS})
    check_start(topic, 1001)
    until("the deletion of expired objects", lambda: len(topic.objects(".batches")) == 99)
    check_after_restart(topic)


def deletion(cluster: Deployment) -> None:
    """A deleted topic keeps its objects until it is purged. A new topic with its name shares nothing with it."""
    topic = Topic(cluster, "deleted")
    topic.fill()
    topic.start = 3
    assert raw.delete_records(cluster, topic.name, topic.start) == 0
    topic.check()
    cluster.semel("topic", "delete", topic.name, "--yes")
    successor = Topic(cluster, topic.name)
    successor.fill(1)
    successor.check()
    await_sweep(cluster)
    cluster.semel("topic", "restore", topic.name, "--replace", "--yes")
    cluster.semel("topic", "purge", topic.name, "--yes")
    until("the deletion of the purged topic's objects", lambda: not successor.objects())
    topic.check()
    topic.fill(1)
    check_after_restart(topic)


def disabling(cluster: Deployment) -> None:
    """remote.log.copy.disable keeps the objects readable. Only remote.log.delete.on.disable gives them up."""
    topic = Topic(cluster, "disabled")
    local_start = topic.fill(2)
    topic.alter({"remote.log.copy.disable": "true", "segment.ms": 1})
    for _ in range(3):
        topic.write()
    for refused in ("remote.storage.enable=false", "cleanup.policy=compact"):
        before = cluster.query("topic", "configs", topic.name)
        cluster.run("topic", "alter", topic.name, "--yes", f"--set={refused}")
        assert cluster.query("topic", "configs", topic.name) == before, f"{refused} was accepted"
    check_after_restart(topic)
    assert topic.offset(LATEST_TIERED) == local_start - 1, "uploads have continued"
    topic.alter({"remote.log.copy.disable": "false", "segment.ms": HOUR_MS})
    local_start = topic.fill(1)
    topic.check()
    topic.alter({"remote.storage.enable": "false", "remote.log.delete.on.disable": "true"})
    check_start(topic, local_start)
    until("only the empty manifest", lambda: [key.rsplit(".", 1)[1] for key in topic.objects()] == ["manifest"])
    topic.alter({"remote.storage.enable": "true"} | EAGER)
    topic.fill(1)
    check_after_restart(topic)
