"""The procedures of docs/how-to/recovery.md, after which the metadata does not list all objects."""
import shutil
import subprocess

from tests.rig import clients
from tests.rig.process import ENVIRONMENT
from tests.rig.store import Directory
from tests.rig.wait import TIMEOUT_S, until
from tests.rig.wire import raw

from .deployment import Deployment
from .lifecycle import check_after_restart
from .model import EAGER, KEYS, Topic, await_sweep
from .readers import with_transactions
from .replicas import IdleProducers

RAFT_LOG = "data/controller-1/raft.log"


def recover(cluster: Deployment, backup: bytes) -> None:
    log = cluster.folder / RAFT_LOG
    cluster.controllers[0].kill()
    shutil.rmtree(log.parent)
    log.parent.mkdir()
    log.write_bytes(backup)
    subprocess.check_output([*cluster.controllers[0].command(), "--recover", "--accept-loss"], env=ENVIRONMENT, timeout=TIMEOUT_S)
    cluster.controllers[0].restart()


def await_unclean_election(topic: Topic, broker: int) -> None:
    def is_elected() -> bool:
        topic.cluster.run("topic", "elect-leaders", topic.name, "--unclean", "--yes")
        return topic.state()["leader"] == broker

    until("the election", is_elected, 0.5)
    topic.producer = clients.producer(topic.cluster)


def check_recovered(*topics: Topic) -> None:
    for topic in topics:
        topic.check()
    await_sweep(topics[0].cluster)
    for topic in topics:
        topic.alter(topic.settings)
        topic.producer = clients.producer(topic.cluster)
        topic.fill(1)
        check_after_restart(topic)


def old_metadata(cluster: Deployment) -> None:
    """The controller is recovered from a backup that is older than uploads, than a topic's tiering, and than a topic."""
    grown, empty = with_transactions(cluster, "grown"), Topic(cluster, "empty")
    enabled = Topic(cluster, "enabled", {"remote.storage.enable": "false"})
    backup = (cluster.folder / RAFT_LOG).read_bytes()
    enabled.alter({"remote.storage.enable": "true"})
    unknown = Topic(cluster, "unknown")
    for topic in (grown, empty, enabled, unknown):
        topic.fill(2)
    await_sweep(cluster)
    only_copies = unknown.objects(".batches")
    recover(cluster, backup)
    until("the stray logs", lambda: "logs_set_aside" in cluster.causes())
    check_recovered(grown, empty, enabled)
    assert only_copies and only_copies <= unknown.objects(), "the objects of a topic that the backup lacks were deleted"
    for stray in cluster.data.glob("broker-*/*-stray"):
        shutil.rmtree(stray)


def lost_settings(cluster: Deployment) -> None:
    """Tiering was turned on or off after the metadata backup. In the second recovery, the brokers have also lost their notes."""
    enabled, compacted = Topic(cluster, "enabled", {"remote.storage.enable": "false"}), Topic(cluster, "compacted")
    backup = (cluster.folder / RAFT_LOG).read_bytes()
    enabled.alter({"remote.storage.enable": "true"})
    compacted.alter({"remote.storage.enable": "false", "remote.log.delete.on.disable": "true"})
    compacted.alter({"cleanup.policy": "compact"})
    enabled.fill(2)
    for has_notes in (True, False):
        cluster.shut_down(*(f"broker-{number}" for number in cluster.ids))
        for number in () if has_notes else cluster.ids:
            (cluster.data / f"broker-{number}/semel-retention").unlink()
        recover(cluster, backup)
        for number in cluster.ids:
            cluster.broker(number).restart()
        enabled.check()
        if has_notes:
            settings = {entry["name"]: entry["value"] for entry in cluster.query("topic", "configs", compacted.name)}
            assert (settings["cleanup.policy"], settings["remote.log.copy.disable"]) == ("", "true"), settings
            compacted.alter({"segment.ms": 5000})


def old_and_unclean(cluster: Deployment) -> None:
    """After a recovery, a replica is elected that lacks uploads of which the metadata knows nothing."""
    topic = Topic(cluster, "behind", KEYS | {"min.insync.replicas": 1}, replicas=[1, 2])
    topic.fill(1)
    backup = (cluster.folder / RAFT_LOG).read_bytes()
    cluster.shut_down("broker-2")
    producers = IdleProducers(topic)
    uploaded = topic.offload()
    cluster.broker(1).kill()
    recover(cluster, backup)
    cluster.broker(2).restart()
    await_unclean_election(topic, 2)
    assert (first := topic.write()[0].offset) == uploaded, f"offset {first} was given out again"
    producers.check()
    cluster.broker(1).restart()
    topic.move(1, 2)
    topic.fill(1)
    topic.check()


def unrecorded_upload(cluster: Deployment) -> None:
    """An unclean election gives up an upload that was never recorded. It is still in the store when the metadata is recovered."""
    topic = Topic(cluster, "unrecorded", {"min.insync.replicas": 1}, replicas=[1, 2])
    backup = (cluster.folder / RAFT_LOG).read_bytes()
    topic.write()
    topic.offload()
    cluster.shut_down("broker-2")
    topic.alter(EAGER)
    manifests, kept = topic.objects(".manifest"), list(topic.records)
    cluster.controllers[0].kill()
    topic.write(20)
    until("the upload", lambda: topic.objects(".manifest") - manifests)
    cluster.broker(1).kill()
    cluster.controllers[0].restart()
    topic.alter({"local.retention.ms": -2})
    cluster.broker(2).restart()
    await_unclean_election(topic, 2)
    topic.records = kept
    assert (first := topic.write()[0].offset) == 10, f"the upload was recorded: the log continues at {first}"
    cluster.broker(1).restart()
    cluster.await_health()
    recover(cluster, backup)
    check_recovered(topic)


def imported(cluster: Deployment) -> None:
    """`semel import` rebuilds the metadata from the brokers' directories. Deleted records stay deleted."""
    transactions, trimmed = with_transactions(cluster, "imported"), Topic(cluster, "trimmed")
    trimmed.fill()
    trimmed.start = 13
    assert raw.delete_records(cluster, trimmed.name, trimmed.start) == 0
    trimmed.offload()
    cluster.shut_down(*reversed(cluster.processes))
    shutil.rmtree(cluster.controllers[0].data)
    cluster.semel("import", *(node.data for node in cluster.brokers), "--in-place", "--yes", "--to=rebuilt")
    (cluster.folder / "rebuilt/controller").rename(cluster.controllers[0].data)
    if isinstance(cluster.store, Directory):
        objects, aside = next(cluster.store.root.glob("*/tiered")), cluster.folder / "aside"
        objects.rename(aside)
        cluster.restart()
        until("a complaint", lambda: "no trace" in cluster.causes().get("tiered_upload_failing", ""))
        assert transactions.try_offset(-2)["Offset"] == 0, "an empty store has moved the log start"
        shutil.copytree(aside, objects, dirs_exist_ok=True)
    else:
        cluster.restart()
    check_recovered(transactions, trimmed)
