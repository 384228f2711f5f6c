"""The broker, or three, that a suite is run against: Semel or Apache Kafka, fresh, with the settings that it assumes."""
import ctypes
import fcntl
import os
import socket
import struct
import sys

from tests.rig import ROOT
from tests.rig.cluster import Cluster, parse_settings
from tests.rig.shapes import ApacheKafka, Dev, Separate

# Kafka's default, and that of `semel dev`.
CREATES_TOPICS = "auto.create.topics.enable=true"


def known(settings):
    """Tests also set what tunes Kafka's insides, and Semel does not start with a setting that it lacks."""
    table = (ROOT / "crates/cores/metadata/src/config/broker.rs").read_text()
    kept = [setting for setting in settings if f'"{setting.split("=")[0]}"' in table]
    if left_out := sorted(set(settings) - set(kept)):
        print("no settings of Semel's, left out:", *left_out, file=sys.stderr)
    return kept


def fresh(peer, nodes, settings, work, port=None, of_broker=None, broker_id=0):
    """Brokers that are not started yet: `start`, `bootstrap`, `version`, `stop`."""
    if peer == "semel":
        # As scripts/kafka has it for the other.
        settings = known(["group.initial.rebalance.delay.ms=0", *settings])
        of_broker = {number: known(own) for number, own in (of_broker or {}).items()}
    settings, security = parse_settings(settings), None
    # Ids begin with 0, as those of Kafka's own tests.
    if peer == "kafka":
        shape = ApacheKafka([broker_id], "2g") if nodes == 1 else ApacheKafka(range(nodes))
    elif nodes == 1:
        shape = Dev(broker_id)
    else:
        shape = Separate(range(nodes), controller_keys={
            "num-partitions": int(settings.get("num.partitions", 1)),
            "default-replication-factor": int(settings.get("default.replication.factor", min(nodes, 3)))})
        # No node starts with an authorizer and an open gRPC port.
        security = {} if "authorizer.class.name" in settings else None
    cluster = Cluster(work, shape, settings, security=security)
    for node in cluster.coordinators:
        node.settings |= settings
    for node in cluster.brokers:
        node.settings |= parse_settings((of_broker or {}).get(node.number, []))
    if port and nodes == 1:
        # Tests that know one port only call its host by name.
        cluster.bootstrap = cluster.brokers[0].listeners["kafka"] = f"localhost:{port}"
        if peer == "kafka":
            cluster.brokers[0].settings.setdefault("advertised.listeners", f"EXTERNAL://{cluster.bootstrap}")
    return cluster


def add_users(dev, passwords):
    """By their names, as a node."""
    folder = dev.folder / "users"
    folder.mkdir()
    for name, password in passwords.items():
        (folder / name).write_text(password)
    dev.semel("user", "apply", folder, "--node-secret-file", dev.brokers[0].data / "node.secret")


class Given:
    """A broker that somebody else has started."""

    def __init__(self, address):
        self.bootstrap = address

    def start(self):
        pass

    def stop(self):
        pass

    def version(self):
        return f"at {self.bootstrap}"


def own_network():
    """From here on this process and its children have a loopback device of their own, with every port free."""
    new_user, new_network, up, set_flags = 0x10000000, 0x40000000, 0x1, 0x8914
    libc = ctypes.CDLL(None, use_errno=True)
    if libc.unshare(new_network if os.geteuid() == 0 else new_user | new_network):
        raise SystemExit(f"suites: no network namespace ({os.strerror(ctypes.get_errno())}), and these tests know one port only")
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as any_socket:
        fcntl.ioctl(any_socket, set_flags, struct.pack("16sH14x", b"lo", up))
