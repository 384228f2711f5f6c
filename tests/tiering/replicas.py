"""Leaders that change, and replicas that start empty."""
import shutil

from tests.rig import clients
from tests.rig.wait import TIMEOUT_S, until
from tests.rig.wire import batches, raw
from tests.rig.wire.codec import Message
from tests.rig.wire.errors import code

from .deployment import Deployment
from .model import EAGER, EARLIEST_LOCAL, KEYS, LATEST, LATEST_TIERED, RETRIABLE, Record, Topic, await_sweep, now_ms
from .readers import with_transactions


def leaders(cluster: Deployment) -> None:
    """Leaders are stopped, killed and frozen while they upload."""
    topic = with_transactions(cluster, "leaders")
    topic.alter(EAGER | {"min.insync.replicas": 2, "segment.ms": 200})
    # By default, it would wait a minute for a frozen leader.
    topic.producer = clients.producer(cluster, {"socket.timeout.ms": 4000, "topic.metadata.refresh.interval.ms": 1000})

    def await_uploads(old_leader: int) -> None:
        until("a new leader", lambda: raw.leaders(cluster, topic.name)[0] not in (None, cluster.broker(old_leader).kafka))
        end = topic.offset(LATEST)
        until("the new leader's uploads", lambda: topic.offset(EARLIEST_LOCAL) > end)

    with clients.repeating(topic.write, 0.1):
        for how in ("stop", "kill", "freeze") * 2:
            leader = topic.state()["leader"]
            # Requests go to the first address that responds.
            cluster.bootstrap = ",".join(cluster.broker(one).kafka for one in sorted(cluster.ids, key=leader.__eq__))
            if how == "freeze":
                with cluster.broker(leader).frozen():
                    await_uploads(leader)
            else:
                if how == "stop":
                    cluster.shut_down(f"broker-{leader}")
                cluster.broker(leader).kill()
                await_uploads(leader)
                cluster.broker(leader).restart()
            cluster.await_health()
    await_sweep(cluster)
    for replicas in ((1, 2, 3), (2, 3, 1), (3, 1, 2)):
        topic.move(*replicas)
        topic.check()


class IdleProducers:
    """An idempotent producer in its second epoch, and a record with an idempotency key. Their records are only in the bucket."""

    def __init__(self, topic: Topic) -> None:
        self.topic, self.id, self.time = topic, raw.new_producer_id(topic.cluster), now_ms()
        self.store("first epoch", 0, 0)
        self.last = self.store("second epoch", 1, 0)
        self.keyed = self.store(f"keyed {self.id}")

    def send(self, value: str, epoch: int = -1, sequence: int = -1) -> Message:
        record = batches.Record(None, value.encode(), 0, ((b"idempotency-key", value.encode()),) if epoch < 0 else ())
        data = batches.encode(batches.Batch((record,)), self.time, -1 if epoch < 0 else self.id, epoch, sequence)
        request = {"Acks": -1, "TimeoutMs": 5000,
                   "TopicData": [{"Name": self.topic.name, "PartitionData": [{"Index": 0, "Records": data}]}]}
        return raw.at_leader(self.topic.cluster, self.topic.name, 0, "Produce", 8, request, RETRIABLE | {"NOT_ENOUGH_REPLICAS"})

    def store(self, value: str, epoch: int = -1, sequence: int = -1) -> Record:
        response = self.send(value, epoch, sequence)
        assert response["ErrorCode"] == 0, response
        self.topic.records.append(record := Record(0, response["BaseOffset"], self.time, value))
        return record

    def check(self) -> None:
        assert (response := self.send("zombie", 0, 1))["ErrorCode"] == code("INVALID_PRODUCER_EPOCH"), f"not fenced: {response}"
        assert (response := self.send(self.last.value, 1, 0))["BaseOffset"] == self.last.offset, f"a retry is new: {response}"
        assert (response := self.send("gap", 1, 5))["ErrorCode"] == code("OUT_OF_ORDER_SEQUENCE_NUMBER"), response
        assert (response := self.send(self.keyed.value))["BaseOffset"] == self.keyed.offset, f"a key is forgotten: {response}"
        self.topic.check()


def check_only_tail(topic: Topic, broker: int) -> None:
    """The objects have 1 MB each."""
    size = sum(len(path.read_bytes().rstrip(b"\0")) for path in (topic.cluster.data / f"broker-{broker}/{topic.name}-0").glob("*.log"))
    assert size < 100_000, f"broker {broker} has copied {size} bytes"
    assert topic.cluster.broker(broker).metric("semel_broker_tiered_downloaded_bytes_total") < 100_000


def erased(cluster: Deployment) -> None:
    """Each broker in turn loses its disk. It copies only the tail, and knows retries, fences and idempotency keys."""
    topic, transactions = Topic(cluster, "erased", KEYS), with_transactions(cluster, "erased-transactions")
    producers = IdleProducers(topic)
    topic.fill(2, size=100_000)
    for replicas in ((2, 3, 1), (3, 1, 2), (1, 2, 3)):
        cluster.broker(replicas[0]).kill()
        shutil.rmtree(cluster.data / f"broker-{replicas[0]}")
        cluster.broker(replicas[0]).restart()
        cluster.await_health()
        check_only_tail(topic, replicas[0])
        topic.move(*replicas)
        producers.check()
        transactions.move(*replicas)
        transactions.check()
    producers.store("next", 1, 1)
    topic.fill(1)
    topic.check()


def reassigned(cluster: Deployment) -> None:
    """The only replica moves, with a tail and without one, and needs no bucket for that. It keeps the producers' state in a crash."""
    topic = Topic(cluster, "reassigned", KEYS, replicas=[1])
    producers = IdleProducers(topic)
    topic.fill(2, size=100_000)
    for broker in (2, 3):
        with cluster.store.outage():
            topic.move(broker)
        check_only_tail(topic, broker)
        producers.check()
        cluster.broker(broker).restart()
        producers.check()
        topic.offload()
    producers.store("next", 1, 1)
    topic.check()


def elect_uncleanly(broker: int, *topics: Topic) -> None:
    """Of brokers 1 and 2, the other dies. What it has not uploaded is lost."""
    cluster, ends = topics[0].cluster, [topic.offset(LATEST_TIERED) + 1 for topic in topics]
    cluster.broker(3 - broker).kill()
    cluster.broker(broker).restart()
    until("the loss of the leader", lambda: all(topic.state()["leader"] not in (1, 2) for topic in topics), 0.5)
    for topic, uploaded in zip(topics, ends, strict=True):
        cluster.semel("topic", "elect-leaders", topic.name, "--unclean", "--yes")
        topic.records = [record for record in topic.records if record.offset < uploaded]
        topic.producer = clients.producer(cluster)
        assert (first := topic.write()[0].offset) >= uploaded, f"offset {first} was given out again"


def unclean(cluster: Deployment) -> None:
    """A replica that lacks uploaded records is elected. They keep their offsets and their producers' state."""
    topic = Topic(cluster, "unclean", KEYS | {"min.insync.replicas": 1}, replicas=[1, 2])
    topic.fill(1)
    cluster.shut_down("broker-2")
    # Broker 2 ends before the bucket does. Then broker 1 ends after it, with records that the bucket has replaced.
    for broker in (2, 1):
        producers = IdleProducers(topic)
        uploaded = topic.fill(1)
        topic.write(100)
        assert topic.offset(LATEST_TIERED) == uploaded - 1
        elect_uncleanly(broker, topic)
        producers.check()
    cluster.broker(2).restart()
    topic.move(2, 1)
    topic.check()
    topic.fill(1)
    topic.check()


def deleted_gap(cluster: Deployment) -> None:
    """An elected replica keeps its own producers and keys, although some or all of the records that it lacks are deleted."""
    topics = [Topic(cluster, name, KEYS | {"min.insync.replicas": 1}, replicas=[1, 2]) for name in ("some", "all")]
    producers = [IdleProducers(topic) for topic in topics]
    for topic in topics:
        topic.fill(1)
    cluster.shut_down("broker-2")
    for topic in topics:
        topic.start = topic.fill(1)
        assert raw.delete_records(cluster, topic.name, topic.start) == 0
    topics[0].offload()
    topics[1].records.clear()
    elect_uncleanly(2, *topics)
    for one in producers:
        one.check()
    cluster.broker(1).restart()


def emptied_replica(cluster: Deployment) -> None:
    """Without tiering, an unclean election gives offsets out again. A replica that had deleted them copies their new records."""
    topic = Topic(cluster, "emptied", {"remote.storage.enable": "false", "min.insync.replicas": 1}, replicas=[1, 2])
    cluster.shut_down("broker-2")
    topic.write(5)
    assert raw.delete_records(cluster, topic.name, 5) == 0
    elect_uncleanly(2, topic)
    cluster.broker(1).restart()
    topic.move(1, 2)
    topic.check()


def lost_object(cluster: Deployment) -> None:
    """An elected replica waits for a missing object, whose keys it needs, until that is put back or given up."""
    kept, given_up = topics = [Topic(cluster, name, KEYS | {"min.insync.replicas": 1}, replicas=[1, 2]) for name in ("kept", "given-up")]
    cluster.shut_down("broker-2")
    in_missing_object = IdleProducers(kept)
    kept.offload()
    given_up.write()
    given_up.start = given_up.offload()
    missing = {key: cluster.store.take(key) for topic in topics for key in topic.objects(".batches")}
    behind_missing_object = IdleProducers(given_up)
    kept.write()
    for topic in topics:
        topic.offload()
    cluster.broker(1).kill()
    cluster.broker(2).restart()
    until("the loss of the leader", lambda: all(topic.state()["leader"] not in (1, 2) for topic in topics), 0.5)
    for topic in topics:
        cluster.semel("topic", "elect-leaders", topic.name, "--unclean", "--yes")
    until("a health cause", lambda: any("offline until" in one and "is missing" in one for one in cluster.causes().values()), 0.5)
    assert all(topic.try_offset(LATEST)["ErrorCode"] for topic in topics), "it leads without the keys"
    cluster.semel("topic", "delete-records", given_up.name, "--partition=0", f"--before={given_up.start}", "--yes")
    behind_missing_object.check()
    for key, content in missing.items():
        cluster.store.put(key, content)
    in_missing_object.check()
    cluster.broker(1).restart()


def lost_markers(cluster: Deployment) -> None:
    """An unclean election loses the markers of uploaded transactions. They keep their outcomes."""
    topics = [Topic(cluster, name, {"min.insync.replicas": 1, "segment.ms": 1}, replicas=[1, 2]) for name in ("committed", "aborted")]
    writers = [clients.transactional(cluster, topic.name) for topic in topics]
    cluster.shut_down("broker-2")
    for topic, writer in zip(topics, writers, strict=True):
        writer.begin_transaction()
        records = topic.write(producer=writer)
        if topic.name == "committed":
            writer.commit_transaction(TIMEOUT_S)
        else:
            writer.abort_transaction(TIMEOUT_S)
            topic.aborted.update(records)
    until("the upload of all but the markers", lambda: all(topic.offset(LATEST_TIERED) == 9 for topic in topics))
    elect_uncleanly(2, *topics)
    cluster.broker(1).restart()
    # Without an abort marker, a consumer would drop the same producer's next transaction too.
    for topic, writer in zip(topics, writers, strict=True):
        writer.begin_transaction()
        topic.write(producer=writer)
        writer.commit_transaction(TIMEOUT_S)
        topic.write()
    until("the markers", lambda: all(raw.offset(cluster, topic.name, committed=True) == topic.offset(LATEST) for topic in topics))
    for topic in topics:
        topic.check()
        topic.fill(1)
        topic.move(1, 2)
        topic.check()
