"""Groups that take no part in a wave keep their offsets at the source."""
from dataclasses import replace

from confluent_kafka import TopicPartition

from tests.rig import clients
from tests.rig.cluster import Cluster
from tests.rig.wait import TIMEOUT_S, until
from tests.rig.wire import raw

from .command import Mirror
from .copying import numbers


def bystanders(mirror: Mirror) -> None:
    """Neither a trial here nor a stale copy changes a group at the source, unless it has lost its offsets."""
    source, target = mirror.source, mirror.target
    stays, moves = (replace(mirror, name=f"{mirror.name}-{name}") for name in ("stays", "moves"))
    topic = group = f"{stays.name}-orders"

    def commit(cluster: Cluster, offset: int) -> None:
        with clients.consumer(cluster, group, {}) as reader:
            reader.commit(offsets=[TopicPartition(topic, 0, offset)], asynchronous=False)

    def expect(cluster: Cluster, offset: int) -> None:
        until(f"offset {offset} in {cluster.folder.name}", lambda: clients.committed(cluster, group, topic) == [offset])

    def create(one: Mirror) -> None:
        one.run("create", f"--from={source.bootstrap}", f"--topics={one.name}-orders", f"--groups={group}",
                f"--replication-factor={target.replicas}")
        one.await_same_ends(f"{one.name}-orders")

    for one in (stays, moves):
        clients.create(source, f"{one.name}-orders")
        raw.produce(source, f"{one.name}-orders", numbers(0, 100))
    commit(source, 40)
    create(stays)
    expect(target, 40)
    with clients.consumer(target, group, {}) as reader:
        assert reader.committed([TopicPartition(topic, 0)], TIMEOUT_S)[0].leader_epoch is None
    clients.consume(target, group, topic, 50)
    assert group in target.run("topic", "delete", topic, "--yes").stderr
    assert group in stays.attempt("delete", "--delete-topics", "--yes").stderr
    expect(source, 40)

    create(stays)
    create(moves)
    expect(target, 40)
    moves.move("cutover")
    stays.run("pause")
    commit(source, 30)
    target.restart()
    moves.move("rollback")
    expect(source, 30)
    stays.run("resume")
    expect(target, 30)

    moves.run("delete", "--delete-topics", "--yes")
    create(moves)
    moves.move("cutover")
    commit(target, 50)
    stays.run("pause")
    assert group in stays.refusal("delete", "--delete-topics", "--yes")
    assert group in target.run("topic", "delete", topic, "--yes").stderr
    stays.run("resume")
    until(f"the deletion of {topic}", lambda: target.run("topic", "delete", topic, "--yes").returncode == 0)
    expect(source, 50)
    stays.await_same_ends(topic)
    expect(target, 50)
    stays.move("cutover")
    commit(target, 70)
    stays.move("rollback")
    expect(source, 70)
    commit(source, 20)
    stays.run("delete", "--delete-topics", "--yes")
    expect(source, 20)

    create(stays)
    expect(target, 20)
    clients.administer(source, lambda admin: admin.delete_consumer_groups([group]))
    assert group in " ".join(moves.move("rollback")["warnings"])
    expect(source, 20)

    stays.move("cutover")
    stays.move("rollback")
    commit(target, 90)
    clients.delete(source, topic)
    clients.create(source, topic)
    raw.produce(source, topic, numbers(0, 100))
    commit(source, 2)
    assert "recreated" in stays.attempt("delete", "--delete-topics", "--yes").stderr
    expect(source, 2)
