"""Semel's Rust client against librdkafka: both send the same records to one Semel broker, in turns.

In these measures CPU is that of the client's process. The results stand where others have Semel and Kafka.
"""
import json
import os
import resource
import subprocess

from .servers import Semel


class Client:
    """What a measure takes for a server: a broker that both clients talk to, and the CPU of the clients."""

    def cpu_s(self):
        """Of all processes that were started and have ended: the loads, as the broker runs on."""
        used = resource.getrusage(resource.RUSAGE_CHILDREN)
        return used.ru_utime + used.ru_stime


class Ours(Client, Semel):
    name = "semel"

    def produce(self, topic, count, record, _rdkafka):
        done = subprocess.run([self.programs / "semel", "bench", "produce", topic, "--server", self.grpc, "--output", "json",
                               "--records", str(count), "--size", str(record), "--timeout", "120"],
                              capture_output=True, text=True, timeout=180, env={**os.environ, "RUST_BACKTRACE": "0"})
        if done.returncode:
            raise RuntimeError(f"semel bench failed: {done.stderr.strip()[-2000:]}")
        got = json.loads(done.stdout)
        return got["records"], got["seconds"]


class Librdkafka(Client):
    name = "kafka"

    def __init__(self, broker):
        self.broker = broker

    def start(self):
        if not self.broker.node.is_running():
            self.broker.start()
        self.address = self.broker.address

    def stop(self):
        self.broker.stop()

    def version(self):
        return "librdkafka"

    def topic_config(self, durability):
        return self.broker.topic_config(durability)

    def produce(self, topic, count, record, rdkafka):
        return rdkafka(self, topic, "-P", count, "-s", record)


def fleet():
    """What starts the one and the other, with the same broker."""
    brokers = []

    def ours(work):
        brokers.append(Ours(work))
        return brokers[-1]

    def theirs(work):
        return Librdkafka(brokers.pop() if brokers else Ours(work))

    return ours, theirs
