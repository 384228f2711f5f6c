"""Runs `semel explain` when clients fail, and checks its first cause against the injected faults, the processes and Kafka's API."""
import collections
import json
import re
from typing import Any

from tests.rig import CheckError
from tests.rig.nodes import BROKER, CONTROLLER

from .client import GROUPS, OFFSETS, WRITERS, Client, Findings, split
from .cluster import SweepCluster
from .faults import Fault
from .history import EVENTS, SINGLES_WRITER, is_single
from .kinds import ENOSPC

# Counted instead of a cause if the client succeeded again before a cause was confirmed.
RECOVERED = "recovered"
# The cluster may change between a failure and its explanation, so only a failure that outlasts this many explanations counts.
ROUNDS = 3
FIRST_PROBE_S, LATER_PROBE_S = 2, 12


def fits(cause: str, failures: list[str]) -> bool:
    """An open transaction makes reads end early. It does not explain an error, or a write that is not acknowledged."""
    is_transaction = cause in ("open_transaction", "markers_pending", "hanging_transaction")
    return not is_transaction or not any(text.startswith(("a write", "a read fails")) for text in failures)


class Auditor:
    def __init__(self, cluster: SweepCluster, client: Client, faults: list[Fault]) -> None:
        self.cluster, self.client, self.faults = cluster, client, faults
        # The failures that were explained, by their confirmed first cause.
        self.counts: collections.Counter[str] = collections.Counter()

    def provoke(self, partitions: list[str]) -> None:
        """The sweep's clients otherwise wait while health reports an outage."""
        for topic in sorted({split(one)[0] for one in partitions}):
            own = [one for one in partitions if split(one)[0] == topic]
            if failures := self.probe("topic", topic, own, FIRST_PROBE_S):
                self.check("topic", topic, own, failures)

    def audit(self, findings: Findings) -> None:
        """Wrong records are for the verdict; this is about requests that fail."""
        subjects: dict[tuple[str, str], list[str]] = {}
        for subject, finding in findings.items():
            if finding.final:
                continue
            if subject in self.client.model.replicas:
                subjects.setdefault(("topic", split(subject)[0]), []).append(subject)
            elif name := next((one for one in (*GROUPS, *WRITERS, SINGLES_WRITER) if f" of {one} fails" in finding.text), None):
                subjects["group" if subject == OFFSETS else "txn", name] = []
        for (kind, name), partitions in subjects.items():
            self.check(kind, name, partitions, [findings[one].text for one in partitions])

    def check(self, kind: str, name: str, partitions: list[str], failures: list[str]) -> None:
        for _ in range(ROUNDS):
            before = self.client.partitions()
            done = self.cluster.run("explain", kind, name, "--stuck-after", "2")
            told: dict[str, Any] = json.loads(done.stdout) if done.stdout else {"summary": done.stderr.strip(), "findings": []}
            first = next((one for one in told["findings"] if one["severity"] != "note"), None)
            self.cluster.note(f"explain {kind} {name}: {first and first['cause']}: {told['summary']}")
            if first and fits(first["cause"], failures) and any(self.is_true(first, one) for one in (before, self.client.partitions())):
                self.counts[first["cause"]] += 1
                return
            if not (failures := self.probe(kind, name, partitions, LATER_PROBE_S)):
                self.counts[RECOVERED] += 1
                return
        raise CheckError(f"clients of {kind} {name} keep failing, and explain does not report a true cause first: {told['summary']}")

    def probe(self, kind: str, name: str, partitions: list[str], timeout: float) -> list[str]:
        """Uses the subject once, and returns what failed."""
        client = self.client
        saved, client.findings, client.timeout = (client.findings, client.timeout), {}, timeout
        if kind == "group":
            client.commit(name, f"{EVENTS}-0")
        elif kind == "txn":
            client.discard(name)
            client.transact(name, [], "abort")
        else:
            client.read(dict.fromkeys(partitions))
            if not client.findings:
                client.write(partitions)
                if wrong := {subject: one.text for subject, one in client.findings.items() if one.final}:
                    raise CheckError(f"a write during an outage: {wrong}")
        failures = [one.text for one in client.findings.values() if not one.final]
        client.findings, client.timeout = saved
        return failures

    def is_true(self, finding: dict[str, Any], metadata: dict[str, Any]) -> bool:
        """Does not use the health check, which is one of explain's own sources."""
        words = set(re.findall(r"[\w.-]+-\d+", " ".join([finding["message"], *finding["evidence"]])))
        named = {name: one for name, one in metadata.items() if name in words}
        down = [node for node in self.cluster.nodes if not node.is_running()]
        impaired = {*down, *(fault.node for fault in self.faults)}
        brokers = {node.number for node in impaired if node.role == BROKER}
        blamed = [node for node in self.cluster.brokers if re.match(rf"Broker {node.number}\b", finding["message"])]
        injected = {fault.case.fault for fault in self.faults if fault.node in blamed}
        match finding["cause"]:
            case "no_quorum" | "quorum_stalled":
                return sum(node.role == CONTROLLER for node in impaired) >= 2
            case "broker_unreachable":
                return any(node in down for node in blamed)
            case "disk_full":
                return ENOSPC in injected
            case "disk_failed" | "logs_damaged" | "partitions_not_served":
                return bool(injected)
            case "no_leader":
                return any(one.leader < 0 for one in named.values())
            case "under_min_isr":
                return any(len(one.isrs) < 2 and not is_single(name) for name, one in named.items())
            case "leader_unavailable" | "reads_refused" | "writes_refused":
                return any(one.leader in brokers for one in named.values())
            case "partitions_stalled":
                return any(brokers.intersection(one.isrs) for one in named.values())
            case "no_coordinator":
                return any(node in impaired for node in self.cluster.coordinators) or any(one.leader in brokers for one in named.values())
            case "open_transaction" | "markers_pending" | "hanging_transaction":
                return any(map(self.has_open_transaction, named))
        return False

    def has_open_transaction(self, partition: str) -> bool:
        kafka = self.client.kafka
        request = {kafka.TopicPartition(*split(partition)): self.client.requests.OffsetSpec.latest()}
        try:
            stable, end = (int(future.result(LATER_PROBE_S).offset)
                           for level in (kafka.IsolationLevel.READ_COMMITTED, kafka.IsolationLevel.READ_UNCOMMITTED)
                           for future in self.client.admin.list_offsets(request, isolation_level=level).values())
        except (kafka.KafkaException, TimeoutError):
            return False
        return stable < end
