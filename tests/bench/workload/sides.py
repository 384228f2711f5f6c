"""The sides that a workload measure compares, each with brokers of its own."""
import os
import subprocess
import time
from argparse import Namespace
from dataclasses import dataclass
from pathlib import Path

from tests.rig.wait import until

from .. import slow_disk
from ..servers import CoordinatedCluster, Kafka, KafkaCluster, Semel, SemelCluster, Server
from . import acls
from .measures import Fleet, Measure

# Brokers are idle when they use less than this share of a core.
IDLE_CORES = 0.1


@dataclass
class Side:
    name: str  # semel, semel-acls, baseline or kafka; with -os, a Semel that writes to the page cache
    server: Server
    ca: Path | None
    work: Path

    @property
    def bootstrap(self) -> str:
        return self.server.bootstrap

    def start(self) -> None:
        if self.name == acls.SIDE:
            acls.start(self.server)
        else:
            self.server.start()

    def syncs(self, measure: Measure) -> bool:
        """Whether a record is on stable storage before it is acknowledged."""
        return measure.equal_durability if self.name == "kafka" else not self.name.endswith("-os")

    def topic_configs(self, measure: Measure) -> list[str]:
        configs = ["min.insync.replicas=2"] if measure.fleet.brokers > 1 else []
        if self.name.endswith("-os"):
            configs.append("semel.durability=os")
        if self.name == "kafka" and measure.equal_durability:
            configs.append("flush.messages=1")
        return configs

    def await_deletion(self, topic: str, limit_s: float = 120) -> None:
        """Waits until a deleted topic's directories are gone."""
        until(f"the deletion of the files of {topic}",
              lambda: not any(name.startswith(topic) for _, directories, _ in os.walk(self.work) for name in directories), 0.25, limit_s)

    def settle(self, limit_s: float = 20) -> None:
        """Waits until the brokers are idle: they create and delete partitions long after they have answered."""
        deadline, before = time.monotonic() + limit_s, self.server.cpu_s()
        while time.monotonic() < deadline:
            time.sleep(0.25)
            now = self.server.cpu_s()
            if now - before < IDLE_CORES * 0.25:
                return
            before = now


def names(measure: Measure, options: Namespace) -> list[str]:
    """The sides of a measure under the command line's options."""
    if measure.fleet.acls:
        return [] if options.baseline or options.kafka_only else ["semel", acls.SIDE]
    if options.baseline:
        return ["semel", "baseline"] if options.quick else ["semel", "baseline", "semel-os", "baseline-os"]
    only_fsync = measure.equal_durability or ((measure.has_topic_per_round or measure.workers > 0) and options.quick)
    semel = [] if options.kafka_only else ["semel"] if only_fsync else ["semel", "semel-os"]
    return semel if options.semel_only or measure.grpc else [*semel, "kafka"]


def make(name: str, fleet: Fleet, work: Path, baseline: Path | None) -> Side:
    """A side whose brokers are not started yet."""
    work.mkdir(parents=True)
    environment = slow_disk.environment(fleet.sync_ms)
    if fleet.tls:
        write_certificates(work)
    server: Server
    if name == "kafka":
        # By default a deleted topic's files go a minute later, in the middle of another measure.
        settings = ["log.segment.delete.delay.ms=1000", *(kafka_tls(work) if fleet.tls else [])]
        settings += ["add.partitions.to.txn.retry.backoff.ms=1"] if fleet.is_tuned else []
        server = Kafka(work, *settings) if fleet.brokers == 1 else KafkaCluster(work, *settings)
    else:
        # The durability is set here for the transaction log.
        settings = ["semel.topic.restore.window.ms=1000", *(["semel.durability=os"] if name.endswith("-os") else [])]
        server = Semel(work, *settings) if fleet.brokers == 1 else (CoordinatedCluster if fleet.is_tuned else SemelCluster)(work, *settings)
        if baseline and name.startswith("baseline"):
            server.built_in(baseline)
        if fleet.tls:
            environment["SEMEL_TLS__DIR"] = str(work)
    for node in server.nodes:
        node.environment |= environment
    return Side(name, server, work / "ca.crt" if fleet.tls else None, work)


def write_certificates(directory: Path) -> None:
    """A CA and a certificate for 127.0.0.1, under the names of Semel's tls.dir."""
    new = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-noenc"]
    ca = ["-subj", "/CN=bench-ca", "-keyout", "ca.key", "-out", "ca.crt"]
    node = ["-subj", "/CN=bench", "-keyout", "tls.key", "-out", "tls.crt", "-CA", "ca.crt", "-CAkey", "ca.key",
            "-addext", "basicConstraints=CA:FALSE", "-addext", "subjectAltName=IP:127.0.0.1"]
    for arguments in (ca, node):
        done = subprocess.run([*new, *arguments], cwd=directory, capture_output=True, text=True, check=False)
        if done.returncode:
            raise RuntimeError(f"openssl made no certificate (version 3 is needed): {done.stderr.strip()}")


def kafka_tls(directory: Path) -> list[str]:
    """Kafka's settings for TLS with clients and between brokers."""
    keystore = directory / "keystore.pem"
    keystore.write_text((directory / "tls.key").read_text() + (directory / "tls.crt").read_text())
    return ["listener.security.protocol.map=EXTERNAL:SSL,CONTROLLER:PLAINTEXT",
            "ssl.keystore.type=PEM", f"ssl.keystore.location={keystore}",
            "ssl.truststore.type=PEM", f"ssl.truststore.location={directory / 'ca.crt'}"]
