"""Workloads of Trogdor, Apache Kafka's own test framework, each run to its end by an agent."""
import dataclasses
import json

from tests.rig import ROOT, run
from tests.rig.net import free_port
from tests.suites.runner.suite import FAILED, PASSED, Suite, brief

RECORDS = 20_000
PACE = {"targetMessagesPerSec": 10_000, "maxMessages": RECORDS}


def topic(name):
    return {"activeTopics": {name: {"numPartitions": 6, "replicationFactor": 1}}}


def consume(name, **settings):
    config = {key.replace("_", "."): value for key, value in settings.items()}
    return {"consumerNode": "node0", **PACE, "activeTopics": [name], "consumerConf": config}


# In this order: a workload's class, its specification, and what its last status must say.
WORKLOADS = {
    "round-trip": ("RoundTripWorkload", {"clientNode": "node0", **PACE, **topic("trip")}, f'"totalReceived":{RECORDS}'),
    "produce": ("ProduceBench", {"producerNode": "node0", **PACE, **topic("plain")}, f'"totalSent":{RECORDS}'),
    "produce-transactions": ("ProduceBench", {"producerNode": "node0", **PACE, **topic("committed"), "transactionGenerator": {
        "type": "uniform", "messagesPerTransaction": 200}}, f'"transactionsCommitted":{RECORDS // 200}'),
    "consume-classic": ("ConsumeBench", consume("plain", group_protocol="classic"), f'"totalMessagesReceived":{RECORDS}'),
    "consume-committed": ("ConsumeBench", consume("committed", group_protocol="consumer", isolation_level="read_committed"),
                          f'"totalMessagesReceived":{RECORDS}'),
}


@dataclasses.dataclass
class Trogdor(Suite):
    def prepare(self, home):
        home.mkdir(parents=True, exist_ok=True)
        run.must([ROOT / "scripts/tools", "javatests"], self.log(home))

    def tests(self, home, bootstrap, only):
        for name, (kind, spec, status) in WORKLOADS.items():
            nodes = {"node0": {"hostname": "127.0.0.1", "trogdor.agent.port": free_port()}}
            (home / "nodes.json").write_text(json.dumps({"platform": "org.apache.kafka.trogdor.basic.BasicPlatform", "nodes": nodes}))
            spec = {"class": f"org.apache.kafka.trogdor.workload.{kind}Spec", "durationMs": 120_000, "bootstrapServers": bootstrap, **spec}
            agent = [ROOT / "scripts/kafka", "test", "org.apache.kafka.trogdor.agent.Agent", "-c", home / "nodes.json", "-n", "node0"]
            said = list(run.lines([*agent, "--exec", json.dumps(spec)], self.log(home), 180))
            # Those that read need those that write, so all run.
            if not only or name in only:
                is_right = said[-1].endswith("exit code 0") and status in "".join(said).replace(" ", "")
                yield (name, PASSED, "") if is_right else (name, FAILED, brief(" ".join(said[-3:])))


# Its agent listens on every address, so it gets a network of its own.
SUITE = Trogdor(about="Apache Kafka's Trogdor workloads", version="4.3.1", port=9092)
