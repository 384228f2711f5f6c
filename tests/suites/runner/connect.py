"""A distributed worker of Kafka Connect with exactly-once sources."""
import json
import urllib.request
from collections.abc import Mapping
from pathlib import Path

from tests.rig import jvm, net
from tests.rig.net import free_port

from .trial import Trial

VERSION = "4.3.2"
RUNTIME = (f"org.apache.kafka:connect-runtime:{VERSION}", jvm.LOGGER)
PROVIDED = ("kafka-clients", "connect-api", "slf4j-api", "jakarta.ws.rs-api", "lz4-java", "snappy-java", "zstd-jni")
WORKER = {
    "exactly.once.source.support": "enabled",
    "plugin.discovery": "service_load",
    # By default, the tasks of a killed worker wait five minutes for its return.
    "scheduled.rebalance.max.delay.ms": 0,
    "session.timeout.ms": 6000,
    "heartbeat.interval.ms": 1000,
    "offset.storage.partitions": 1,
    "status.storage.partitions": 1,
    **{f"{topic}.storage.replication.factor": -1 for topic in ("config", "offset", "status")},
}
# A transaction for each poll would be too brief to be killed in.
SOURCE = {"exactly.once.support": "required", "transaction.boundary": "interval", "transaction.boundary.interval.ms": "1000"}


def fetch(home: Path, plugin: str, log: Path) -> None:
    """Fetches the worker, and the artifact `plugin` without the jars that the worker gives it."""
    jvm.fetch_jars(home / "libs", RUNTIME, log)
    (home / "plugins").mkdir(exist_ok=True)
    jvm.fetch_jars(home / "plugins/source", [plugin], log, without=PROVIDED)


def start_source(trial: Trial, connector: Mapping[str, str]) -> None:
    """Starts a worker, and gives it that source connector."""
    url = f"http://127.0.0.1:{free_port()}"
    worker = {**WORKER, "bootstrap.servers": trial.cluster.bootstrap, "group.id": "connect", "listeners": url,
              "plugin.path": trial.home / "plugins",
              **{f"{topic}.storage.topic": f"connect-{topic}" for topic in ("config", "offset", "status")},
              **{f"{part}.converter": "org.apache.kafka.connect.storage.StringConverter" for part in ("key", "value")}}
    settings = jvm.properties(trial.work / "worker.properties", worker)
    trial.start_tool(jvm.command(trial.home, "org.apache.kafka.connect.cli.ConnectDistributed", settings))
    request = urllib.request.Request(f"{url}/connectors/numbers/config", json.dumps({**SOURCE, **connector}).encode(),
                                     {"Content-Type": "application/json"}, method="PUT")
    trial.until("the worker to take the connector", lambda: is_accepted(request))


def is_accepted(request: urllib.request.Request) -> bool:
    try:
        net.fetch(request, 60)
    except OSError:
        return False
    return True
