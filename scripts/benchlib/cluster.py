"""Clusters of three brokers, with the words of one: what they cost is the sum of all their processes.

Both sides get the cheapest cluster that survives a broker. Of Kafka's nodes, the last is the controller too, and never
the one that is killed. Semel's controllers are three more processes, and count.
"""
import os
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from .servers import ROOT, Broker, Controller, Kafka, Semel, free_port

BROKERS = (1, 2, 3)


class Cluster:
    """Brokers by id, and the other processes."""

    name = ""

    def __init__(self):
        self.brokers, self.others = {}, []

    def built_in(self, programs):
        for server in [*self.others, *self.brokers.values()]:
            server.built_in(programs)
        return self

    def start(self, fresh=False):
        # A JVM takes its time, and the first waits for the one that is the controller.
        with_all(lambda server: server.start(fresh), [*self.others, *self.brokers.values()])

    def stop(self):
        # Each hands over what it leads to those that are left; the controllers are needed for that.
        for broker in self.brokers.values():
            broker.stop()
        for other in self.others:
            other.stop()

    def running(self):
        return [server for server in [*self.others, *self.brokers.values()] if server.process]

    @property
    def address(self):
        """Any broker's that runs."""
        return next(broker.address for broker in self.brokers.values() if broker.process)

    @property
    def bootstrap(self):
        return ",".join(broker.address for broker in self.brokers.values())

    def at(self, address):
        """The broker that serves Kafka clients there, which must not be a controller as well."""
        broker = next(broker for broker in self.brokers.values() if broker.address == address)
        if broker.is_controller:
            raise RuntimeError(f"{address} leads, and is the controller too: its death would cost more than a broker's")
        return broker

    def cpu_s(self):
        return sum(server.cpu_s() for server in self.running())

    def memory(self):
        """Bytes of each broker."""
        return [broker.memory() for broker in self.brokers.values() if broker.process]

    def version(self):
        return self.brokers[1].version()


def with_all(work, servers):
    """Does `work` to all at once; the first failure is raised when all are done."""
    with ThreadPoolExecutor(len(servers)) as pool:
        for done in [pool.submit(work, server) for server in servers]:
            done.result()


class SemelCluster(Cluster):
    name = "semel"
    topic_config = staticmethod(Semel.topic_config)

    def __init__(self, work):
        super().__init__()
        voters = {number: f"127.0.0.1:{free_port()}" for number in (1, 2, 3)}
        self.others = [Controller(work, voters, number) for number in voters]
        self.brokers = {number: Broker(work, voters, number) for number in BROKERS}


class KafkaMember(Kafka):
    """One node of several; its port stays over restarts."""

    def __init__(self, work, number, voter, settings):
        super().__init__(Path(work) / f"kafka-{number}")
        self.number, self.voter, self.settings, self.port = number, voter, settings, free_port()
        self.is_controller = voter.startswith(f"{number}@")

    def command(self):
        return [str(ROOT / "scripts/kafka"), "member", str(self.data), str(self.port), str(self.number), self.voter,
                *self.settings]

    def environment(self):
        # What Kafka's own scripts give a broker.
        return {**os.environ, "KAFKA_HEAP": "1g"}


class KafkaCluster(Cluster):
    name = "kafka"
    topic_config = staticmethod(Kafka.topic_config)

    def __init__(self, work, settings=()):
        super().__init__()
        voter = f"{BROKERS[-1]}@127.0.0.1:{free_port()}"
        self.brokers = {number: KafkaMember(work, number, voter, settings) for number in BROKERS}
