"""The two brokers: fresh, on loopback, with the same settings."""
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.rig.cluster import Cluster, parse_settings
from tests.rig.shapes import ApacheKafka, Dev

from .replay import Pair

SETTINGS = [
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users=User:ANONYMOUS",
    "offsets.topic.num.partitions=1", "transaction.state.log.num.partitions=1", "log.retention.check.interval.ms=200",
    "group.initial.rebalance.delay.ms=0", "group.streams.initial.rebalance.delay.ms=0", "group.consumer.assignors=range,uniform",
    *(f"group.{kind}.assignment.interval.ms=0" for kind in ("consumer", "share", "streams")),
    # Kafka's default bounds of groups' settings, which Semel has only when they are set.
    *(f"group.{kind}.{bound}" for kind in ("share", "streams") for bound in (
        "min.session.timeout.ms=45000", "max.session.timeout.ms=60000",
        "min.heartbeat.interval.ms=5000", "max.heartbeat.interval.ms=15000")),
    "group.share.max.partition.max.record.locks=4000", "group.streams.max.standby.replicas=2",
]
# Kafka then does at once what it would put off, so that a request's effect does not depend on when the next one comes.
KAFKA_SETTINGS = [
    "log.initial.task.delay.ms=0", "share.coordinator.state.topic.num.partitions=1", "controller.quorum.append.linger.ms=0",
    "group.coordinator.append.linger.ms=0", "share.coordinator.append.linger.ms=0",
    *(f"group.{kind}.assignor.offload.enable=false" for kind in ("consumer", "share", "streams")),
]
# As in Kafka, a record that was acknowledged with acks=1 is then visible at once, and not only after its sync.
SEMEL_SETTINGS = ["semel.durability=os"]


@contextmanager
def started(work: Path) -> Iterator[Pair]:
    """Their data and logs are in `work`."""
    with (Cluster(work / "semel", Dev(), parse_settings(SETTINGS + SEMEL_SETTINGS)) as semel,
          Cluster(work / "kafka", ApacheKafka(is_brief=True), parse_settings(SETTINGS + KAFKA_SETTINGS)) as kafka):
        yield Pair(kafka.bootstrap, semel.bootstrap)
