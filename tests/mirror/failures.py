"""Sources that lose records, or are lost."""
import shutil
import subprocess
from dataclasses import replace

from tests.rig import clients
from tests.rig.wait import until
from tests.rig.wire import raw

from .command import Mirror
from .copying import numbers


def recreated(mirror: Mirror) -> None:
    """A topic that is created again stops its copy, even if it has outgrown the old one. Deleting the copy repairs it."""
    source, target, topic = mirror.source, mirror.target, "recreated-topic"
    clients.create(source, topic)
    raw.produce(source, topic, numbers(0, 5))
    mirror.create()
    mirror.await_copy(topic)
    clients.delete(source, topic)
    clients.create(source, topic)
    raw.produce(source, topic, numbers(100, 105))
    raw.produce(source, topic, numbers(105, 110))
    print(f"{topic}: {mirror.await_stop(topic)}")
    assert clients.values(target, topic) == numbers(0, 5)
    assert topic in mirror.refusal("cutover", "--quiet-for=200ms", "--wait=0")
    clients.delete(target, topic)
    mirror.await_copy(topic)


def disaster(mirror: Mirror) -> None:
    """The source dies, and one mirror is promoted by force. It returns from a backup, and the topics that lost records stop."""
    source, target, backup = mirror.source, mirror.target, mirror.source.folder / "backup"
    forced, paused = replace(mirror, name="forced"), replace(mirror, name="paused")
    intact, shorter, rewritten, orders = "disaster-intact", "disaster-shorter", "paused-rewritten", "forced-orders"
    for topic in (intact, shorter, rewritten):
        clients.create(source, topic)
        raw.produce(source, topic, numbers(0, 5))
    clients.create(source, orders, 2)
    for each in (mirror, forced, paused):
        each.create()
    clients.transact(clients.transactional(source, "forced"), orders, "first", "open")
    with source.brokers[0].frozen():
        subprocess.run(["cp", "-a", "--sparse=always", source.data, backup], check=True)
    for topic in (shorter, rewritten):
        raw.produce(source, topic, numbers(5, 10))
    for topic in (intact, shorter, rewritten, orders):
        mirror.await_same_ends(topic)
    paused.run("pause")
    source.kill()

    forced.refusal("cutover", "--quiet-for=200ms", "--wait=0")
    evidence = forced.run("cutover", "--force", "--yes")["evidence"]
    assert evidence["forced"] and any("transaction" in warning for warning in evidence["warnings"]), evidence
    for partition in (0, 1):
        raw.produce(target, orders, ["second"], partition)
        assert clients.values(target, orders, partition) == ["first", "second"]

    shutil.rmtree(source.data)
    backup.rename(source.data)
    source.restart()
    assert "force" in forced.refusal("rollback", "--wait=0")
    # The end offset and the batch boundaries do not give this one away.
    assert raw.produce(source, rewritten, list("abcde")) == 5
    raw.produce(source, rewritten, list("fghij"))
    raw.produce(source, intact, numbers(5, 10))
    paused.run("resume")
    for owner, topic in ((mirror, shorter), (paused, rewritten)):
        print(f"{topic}: {owner.await_stop(topic)}")
        assert clients.values(target, topic) == numbers(0, 10)
    until("the copy of the intact topic", lambda: raw.offset(target, intact) == 10)
