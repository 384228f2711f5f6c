"""The broker, or three, that a suite is run against: Semel or Apache Kafka, fresh, with the settings that it assumes."""
import ctypes
import fcntl
import os
import socket
import struct
import secrets
import subprocess
import sys

from benchlib import cluster, servers

ROOT = servers.ROOT


class One:
    """A single broker, with the words of a cluster. It keeps its port."""

    def __init__(self, work, settings, port, broker_id):
        super().__init__(work)
        self.settings, self.broker_id = settings, str(broker_id)
        # Tests that know one port only call its host by name.
        self.bootstrap = f"localhost:{port}" if port else f"127.0.0.1:{servers.free_port()}"

    def stop_broker(self, _):
        self.stop()

    def start_broker(self, _):
        self.start()


class Semel(One, servers.Semel):
    """`semel dev` with broker settings."""

    def command(self):
        command = super().command()
        command[command.index("--kafka") + 1] = self.bootstrap
        return [*command, "--broker-id", self.broker_id]

    def add_users(self, passwords):
        """By their names, as a node."""
        folder = self.data.parent / "users"
        folder.mkdir()
        for name, password in passwords.items():
            (folder / name).write_text(password)
        subprocess.run([self.program("semel"), "user", "apply", folder, "--server", self.grpc, "--node-secret-file",
                        self.data / "node.secret"], env=self.environment(), stdout=subprocess.DEVNULL, check=True)


class Kafka(One, servers.Kafka):
    """One node of Apache Kafka's with broker settings."""

    def command(self):
        # A setting that is given twice counts as it stands last.
        advertised = f"advertised.listeners=EXTERNAL://{self.bootstrap}"
        self.port = self.bootstrap.rsplit(":", 1)[1]
        return [str(ROOT / "scripts/kafka"), "run", str(self.data), self.port, advertised, *self.settings]

    def environment(self):
        return {**super().environment(), "KAFKA_NODE_ID": self.broker_id}


class Controller(servers.Controller):
    """What new topics get that don't say, as settings have it."""

    def __init__(self, work, voters, brokers, settings):
        super().__init__(work, voters)
        given = dict(setting.split("=", 1) for setting in settings)
        self.variables = {"SEMEL_NUM_PARTITIONS": given.get("num.partitions", "1"),
                          "SEMEL_DEFAULT_REPLICATION_FACTOR": given.get("default.replication.factor", str(min(brokers, 3)))}

    def environment(self):
        return {**super().environment(), **self.variables}


class Broker(servers.Broker):
    """One of several, with settings."""

    def __init__(self, work, voters, number, settings):
        super().__init__(work, voters, number)
        self.settings = settings

    def command(self):
        command = super().command()
        with open(command[-1], "a") as config:
            config.write("[settings]\n" + toml(self.settings))
        return command


class Coordinator(servers.Semel):
    """Of groups or of transactions."""

    def __init__(self, work, kind, controllers, settings):
        self.name = f"semel-{kind}-coordinator"
        super().__init__(work)
        self.controllers, self.settings = controllers, settings

    def command(self):
        config = self.data / "coordinator.toml"
        config.write_text(f'controllers = {controllers(self.controllers)}\ncheckpoints = "{self.data}/checkpoints"\n'
                          f'[grpc]\nlisten = "127.0.0.1:0"\n[http]\nlisten = "127.0.0.1:0"\n[settings]\n{toml(self.settings)}')
        return [str(servers.binary(self.name)), "--config", str(config)]

    def ready(self, line):
        return line if line.startswith(f"{self.name} ready ") else None


def controllers(addresses):
    return "[" + ", ".join(f'"{address}"' for address in addresses) + "]"


def toml(settings):
    """The last value of each."""
    return "".join(f'"{name}" = "{value}"\n' for name, value in dict(setting.split("=", 1) for setting in settings).items())


class Stoppable:
    """Brokers that come and go by their ids."""

    def stop_broker(self, number):
        self.brokers[number].stop()

    def start_broker(self, number):
        self.brokers[number].start()


class SemelCluster(Stoppable, cluster.Cluster):
    """Every role in a process of its own. Brokers' ids begin with 0, as those of Kafka's own tests."""

    def __init__(self, work, brokers, settings, of_broker=None):
        super().__init__()
        identity = []
        if any(setting.startswith("authorizer.class.name=") for setting in settings):
            # No node starts with an authorizer and an open gRPC port.
            work.mkdir(parents=True, exist_ok=True)
            (work / "node.secret").write_text(secrets.token_hex(32))
            identity = [f"semel.node.secret.file={work / 'node.secret'}"]
        settings = [*settings, *identity]
        voters = {1: f"127.0.0.1:{servers.free_port()}"}
        self.controller = Controller(work, voters, brokers, settings)
        if identity:
            self.controller.variables["SEMEL_SETTINGS__SEMEL_NODE_SECRET_FILE"] = str(work / "node.secret")
        self.others = [Coordinator(work, kind, voters.values(), settings) for kind in ("group", "transaction")]
        of_broker = of_broker or {}
        self.brokers = {number: Broker(work, voters, number, [*settings, *of_broker.get(number, [])]) for number in range(brokers)}

    def start(self, fresh=False):
        self.controller.start(fresh)
        super().start(fresh)

    def stop(self):
        for server in [*self.others, *self.brokers.values(), self.controller]:
            server.stop()

    def version(self):
        return self.controller.version()


class KafkaCluster(Stoppable, cluster.KafkaCluster):
    """Apache Kafka's, with ids from 0 as well. The last one is the controller, too, and can't be stopped alone."""

    def __init__(self, work, brokers, settings, of_broker=None):
        cluster.Cluster.__init__(self)
        voter = f"{brokers - 1}@127.0.0.1:{servers.free_port()}"
        of_broker = of_broker or {}
        self.brokers = {number: cluster.KafkaMember(work, number, voter, [*settings, *of_broker.get(number, [])])
                        for number in range(brokers)}

    def version(self):
        return self.brokers[0].version()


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
    if nodes == 1:
        return (Semel if peer == "semel" else Kafka)(work, settings, port, broker_id)
    return (SemelCluster if peer == "semel" else KafkaCluster)(work, nodes, settings, of_broker)


class Given:
    """A broker that somebody else has started."""

    def __init__(self, address):
        self.bootstrap = address

    def start(self, fresh=False):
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
