"""Whether the cluster serves the model and is healthy, by itself or after the remedies that it names."""
import time
from collections.abc import Callable, Collection

from tests.rig import CheckError
from tests.rig.cluster import Cause

from .client import SINGLES_TRANSACTIONS, Client, Findings
from .cluster import TIMEOUT_S, SweepCluster
from .explanations import Auditor
from .history import is_single
from .remedies import Operator

# While one of these lasts, clients are known not to be served.
UNAVAILABLE = ("no_response", "no_quorum", "partitions_offline", "partitions_under_min_isr", "shards_without_owner",
               "coordinator_unreachable", "broker_unreachable", "quorum_stalled", "partitions_not_served", "partitions_stalled",
               "shards_not_served", "partitions_recovering", "election_needed")
FIRST_TIMEOUT_S, LAST_TIMEOUT_S = 4, 12
# A damaged replica needs so long for three more attempts to leave the in-sync replicas and be refilled.
STEP_OUT_PAUSE_S = 25

# Uses these partitions, and leaves what is wrong in the client's findings.
Check = Callable[[list[str]], None]


class Verdict:
    """A partition with a case of its own fails alone, and the others go on. Any other failure is a CheckError."""

    def __init__(self, cluster: SweepCluster, client: Client, operator: Operator, owned: Collection[str]) -> None:
        self.cluster, self.client, self.operator, self.owned = cluster, client, operator, owned
        self.failed: dict[str, str] = {}
        # Partitions with one replica whose damage health reports, and which nothing can repair.
        self.reported: set[str] = set()
        self.seen: list[str] = []
        self.auditor = Auditor(cluster, client, operator.faults)

    def is_judged(self, partition: str) -> bool:
        return partition not in self.failed and partition not in self.reported

    def partitions(self) -> list[str]:
        return list(filter(self.is_judged, self.client.model.replicas))

    def causes(self) -> list[Cause]:
        causes = [cause for cause in self.cluster.health()
                  if not cause.affected or cause.name.startswith(("disk_", "broker_")) or any(map(self.is_judged, cause.affected))]
        self.operator.observe(causes)
        if (seen := [f"{cause} {sorted(cause.affected)}" for cause in causes]) != self.seen:
            self.cluster.note(f"health: {'; '.join(seen) or 'healthy'}")
            self.seen = seen
        return causes

    def fail(self, subject: str, reason: str) -> None:
        self.cluster.note(f"FAILED {subject}: {reason}")
        if subject not in self.owned:
            raise CheckError(f"{subject}: {reason}")
        self.failed[subject] = f"{subject}: {reason}"

    def attempt(self, check: Check, partitions: list[str]) -> Findings:
        """Returns the findings that may yet pass."""
        self.client.findings = {}
        check(partitions)
        findings = self.client.findings
        self.cluster.note(f"{check.__name__}: { {subject: one.text for subject, one in findings.items()} or 'right'}")
        if any(map(is_single, self.failed)):
            # A consequence: its open transaction cannot end.
            findings.pop(SINGLES_TRANSACTIONS, None)
        if findings:
            self.client.timeout = min(LAST_TIMEOUT_S, self.client.timeout * 1.5)
        for subject, finding in findings.items():
            if finding.final and not (finding.is_loss and is_single(subject) and any(subject in one.affected for one in self.causes())):
                self.fail(subject, finding.text)
        findings = {subject: finding for subject, finding in findings.items() if self.is_judged(subject)}
        self.auditor.audit(findings)
        return findings

    def reach(self, check: Check) -> None:
        """Returns when the cluster is healthy, passes the check, and is still healthy."""
        self.client.timeout = FIRST_TIMEOUT_S
        deadline, pause, has_passed = time.monotonic() + TIMEOUT_S, 0.05, False
        findings: Findings = {}
        attempts = 0
        while (causes := self.causes()) or not has_passed:
            if not causes:
                # On a busy machine one attempt can take all the time, and its read can overtake its own markers.
                attempts = attempts + 1 if findings else 0
                if attempts >= 3 and time.monotonic() > deadline:
                    for subject, finding in blamed(findings).items():
                        self.fail(subject, f"healthy, but {finding.text}")
                    deadline = time.monotonic() + TIMEOUT_S
                findings = self.attempt(check, self.partitions())
                has_passed = not findings
                continue
            has_passed = False
            if self.remedy(causes, check):
                deadline, pause, findings = time.monotonic() + TIMEOUT_S, 0.05, {}
            elif time.monotonic() > deadline + STEP_OUT_PAUSE_S * any(cause.name == "logs_damaged" for cause in causes):
                self.give_up(causes)
                deadline = time.monotonic() + TIMEOUT_S
            time.sleep(pause)
            pause = min(pause * 1.5, 0.5)

    def remedy(self, causes: list[Cause], check: Check) -> bool:
        if cause := self.operator.due(causes):
            if len(self.operator.done) > 8:
                raise CheckError(f"the remedies do not help: {cause}")
            if not self.is_served_meanwhile(causes, cause, check):
                return False
            outages = [one for one in causes if one.name in UNAVAILABLE]
            self.auditor.provoke([name for name in self.partitions() if any(name in one.affected for one in outages)])
            self.operator.act(cause)
            return True
        for cause in causes:
            damaged = [one for one in cause.affected if is_single(one) and self.is_judged(one)]
            if damaged and cause.name == "logs_damaged" and self.operator.has_lasted(cause):
                # Errors are right here, and wrong records are not.
                self.attempt(self.read, damaged)
                self.reported.update(one for one in damaged if one not in self.failed)
                return True
        return False

    def read(self, partitions: list[str]) -> None:
        self.client.read(dict.fromkeys(partitions))

    def is_served_meanwhile(self, causes: list[Cause], due: Cause, check: Check) -> bool:
        """Before the operator comes, the intact replicas must serve, unless health says for a while that they do not."""
        if due.name not in ("disk_failed", "disk_full", "broker_fenced", "controller_unreachable") or self.operator.done:
            return True
        if blocking := [one for one in causes if one.name in UNAVAILABLE and not (one.affected and all(map(is_single, one.affected)))]:
            return any(map(self.operator.has_lasted, blocking))
        deadline = time.monotonic() + TIMEOUT_S
        while findings := self.attempt(check, [one for one in self.partitions() if not is_single(one)]):
            if any(one.name in UNAVAILABLE and not (one.affected and all(map(is_single, one.affected))) for one in self.causes()):
                return False
            if time.monotonic() > deadline:
                subject, finding = next(iter(blamed(findings).items()))
                raise CheckError(f"{subject}: {finding.text} beside intact replicas, during {due}")
        return True

    def give_up(self, causes: list[Cause]) -> None:
        reason = f"neither repaired, nor a remedy named: {'; '.join(map(str, causes))}"
        subjects = {one for cause in causes for one in cause.affected or ["the cluster"] if self.is_judged(one)}
        if not subjects <= set(self.owned) or not subjects:
            raise CheckError(f"{reason}, in {sorted(subjects)}")
        for subject in subjects:
            self.fail(subject, reason)


def blamed(findings: Findings) -> Findings:
    """One partition that fails makes transactions fail too."""
    return {subject: finding for subject, finding in findings.items() if "-" in subject} or findings
