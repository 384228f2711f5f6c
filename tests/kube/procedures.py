"""The procedures of docs/how-to/kubernetes.md on a real control plane: by Helm 3, by Helm 4, and by a tool that only renders."""
import contextlib
import copy
import json
import subprocess
from collections.abc import Iterator

from . import chart, cluster, runs, secrets
from .cluster import Cluster
from .tools import fail

SMALL = f"--values={chart.VALUES}/single-node.yaml", "--set=console.enabled=false"
# Ids like those that OpenShift assigns, and a variable that a broker acts on.
OWN = ("--set=podUser.uid=1000680000,podUser.gid=0",
       "--set-json=broker.extraEnv=" + json.dumps([{"name": "SEMEL_SETTINGS__LOG_RETENTION_MS", "value": "3d"}]))
COORDINATORS = "deployment/semel-group-coordinator"
CLAIM = "pvc/data-semel-broker-1"


class Release:
    """An installation that is upgraded as the manual says: with all of its values each time."""

    def __init__(self, found: Cluster, storage_class: str, *, is_server_side: bool) -> None:
        self.found, self.is_server_side = found, is_server_side
        self.values = [*SMALL, *OWN, *found.image_settings(), f"--set=broker.replicas=2,broker.storage.storageClass={storage_class}"]

    def helm(self, *words: str) -> subprocess.CompletedProcess[str]:
        done: subprocess.CompletedProcess[str] = self.found.helm(*words, "--wait", "--timeout=5m", check=False)
        return done

    def must(self, *words: str) -> str:
        done = self.helm(*words)
        return done.stdout if done.returncode == 0 else fail(f"helm {' '.join(words)} failed:\n{done.stderr}")

    def upgrade(self, setting: str) -> str:
        self.values.append(f"--set={setting}")
        return self.must("upgrade", "semel", str(chart.CHART), *self.values)

    def upgrade_over_conflict(self, setting: str, field: str) -> None:
        """On the server it must be refused with nothing changed, and pass as the refusal says."""
        if not self.is_server_side:
            self.upgrade(setting)
            return
        self.values.append(f"--set={setting}")
        words, revision = ("upgrade", "semel", str(chart.CHART), *self.values), self.revision()
        said = self.helm(*words).stderr
        if f"has set {field}" not in said or self.revision() != revision:
            fail(f"an upgrade to {setting} must be refused before it begins:\n{said}")
        self.must(*words, *said.rpartition("upgrade with ")[2].split())

    def revision(self) -> int:
        return int(json.loads(self.found.helm("history", "semel", "--output=json"))[-1]["revision"])

    def replicas(self) -> int:
        return int(self.found.get(COORDINATORS)["spec"]["replicas"])

    def expect_replicas(self, expected: int, when: str) -> None:
        if (replicas := self.replicas()) != expected:
            fail(f"{when} there must be {expected} group coordinators, not {replicas}")


def scale_then_upgrade(release: Release) -> None:
    release.found.kubectl("scale", COORDINATORS, "--replicas=2")
    notes = release.upgrade("numPartitions=1")
    release.expect_replicas(2 if release.is_server_side else 1, "after `kubectl scale` and an upgrade")
    if ("keeps the 2 replicas" in notes) != release.is_server_side:
        fail(f"the notes must say if the values are passed over:\n{notes}")
    release.found.kubectl("scale", COORDINATORS, "--replicas=3")
    release.upgrade_over_conflict("groupCoordinator.replicas=2", "spec.replicas")
    release.expect_replicas(2, "after the value has changed")


def replace_disk_then_grow(release: Release) -> None:
    runs.replace_disks(release.found, [("broker-1", "20Gi")])
    release.upgrade_over_conflict("broker.storage.size=30Gi", "spec.resources.requests.storage of data-semel-broker-1")
    for claim in "pvc/data-semel-broker-0", CLAIM:
        if (size := release.found.get(claim)["spec"]["resources"]["requests"]["storage"]) != "30Gi":
            fail(f"{claim} must ask for 30Gi, not {size}")


def autoscale_then_roll_back(release: Release) -> None:
    def await_autoscaler(replicas: int) -> None:
        # Its bounds move it whatever the load is.
        release.upgrade(",".join(f"groupCoordinator.autoscaling.{bound}Replicas={replicas}" for bound in ("min", "max")))
        release.found.wait(f"the autoscaler to ask for {replicas}", lambda: release.replicas() == replicas, 120)

    by_hand = release.revision()
    release.values.append("--set=groupCoordinator.autoscaling.enabled=true")
    await_autoscaler(3)
    release.upgrade("groupCoordinator.autoscaling.targetCPU=80")
    release.expect_replicas(3, "after an upgrade beside the autoscaler")
    autoscaled = release.revision()
    await_autoscaler(1)
    release.must("rollback", "semel", str(autoscaled))
    release.found.wait("the earlier autoscaler to ask for 3", lambda: release.replicas() == 3, 120)
    # Helm deletes it last, so it could scale once more. The field stays the autoscaler's.
    release.found.kubectl("delete", "hpa/semel-group-coordinator")
    release.must("rollback", "semel", str(by_hand), *(["--force-conflicts"] if release.is_server_side else []))
    release.expect_replicas(2, "after a rollback to before the autoscaler")


@contextlib.contextmanager
def growing_class(found: Cluster) -> Iterator[str]:
    """The name of a copy of the default storage class that lets volumes grow."""
    default = next(one for one in found.get("storageclasses")["items"]
                   if one["metadata"].get("annotations", {}).get("storageclass.kubernetes.io/is-default-class") == "true")
    own = default | {"metadata": {"name": found.namespace}, "allowVolumeExpansion": True}
    found.kubectl("create", "--filename=-", input=json.dumps(own))
    try:
        yield found.namespace
    finally:
        found.kubectl("delete", "storageclass", found.namespace)


def by_helm(found: Cluster, *flags: str, is_server_side: bool) -> None:
    with runs.namespace(found), growing_class(found) as storage_class:
        release = Release(found, storage_class, is_server_side=is_server_side)
        release.must("install", "semel", str(chart.CHART), *release.values, *flags)
        runs.semel(found, "topic", "create", "kept")
        found.kubectl("exec", "--stdin", "deploy/semel-toolbox", "--", "semel", "produce", "kept", input="hello\n")
        if runs.semel(found, "config", "get", "retention.ms", "--topic=kept").strip() != "259200000":
            fail("the variable of broker.extraEnv is not in force")
        for procedure in scale_then_upgrade, replace_disk_then_grow, autoscale_then_roll_back:
            procedure(release)
            print(f"kube: {found.namespace}: {procedure.__name__.replace('_', ' ')}", flush=True)
        if runs.semel(found, "consume", "kept", "-eq") != "hello\n":
            fail("a record has not outlasted the procedures")
        found.helm("test", "semel", "--logs", "--timeout=5m")
        found.helm("uninstall", "semel", "--wait")


def by_rendering(found: Cluster) -> None:
    """Values that have lost `users` are applied: no broker starts without logins, until that is said to be meant."""
    def apply(*settings: str, hook: str = "") -> None:
        made = chart.helm("template", "semel", chart.CHART, chart.KUBERNETES, f"--namespace={found.namespace}", *SMALL,
                          *found.image_settings(), "--set=broker.replicas=2,tls.secretName=certificate",
                          "--set=nodes.principals={CN=semel}", *settings)
        objects = [one for one in made.split("\n---\n") if (f"helm.sh/hook: {hook}" in one) == bool(hook)]
        found.kubectl("apply", "--filename=-", input="\n---\n".join(objects))

    def await_brokers() -> None:
        found.kubectl("rollout", "status", "statefulset/semel-broker", "--timeout=5m")

    def await_lock(*words: str) -> None:
        said = "LOCKED: this cluster has logins"
        found.wait(f"{words[0]} to be locked", lambda: said in found.kubectl("logs", *words, check=False).stdout, 120)

    def is_unmountable() -> bool:
        events = found.kubectl("get", "events", "--field-selector=involvedObject.name=semel-broker-0")
        return "non-existent config key: has-logins" in events

    with runs.namespace(found):
        secrets.make(found)
        apply("--set=begun=false,users.secretName=users")
        await_brokers()
        apply("--set=begun=true", hook="pre-upgrade")
        await_lock("job/semel-make-way", "--container=locks")
        found.kubectl("delete", "job/semel-make-way")
        apply("--set=begun=true")
        await_lock("pod/semel-broker-1")
        found.kubectl("delete", "pod/semel-broker-0", "--grace-period=5")
        found.wait("a broker of the last render to refuse the new file", is_unmountable, 120)
        apply("--set=begun=true,users.required=false")
        found.kubectl("delete", "pods", "--selector=app.kubernetes.io/component=broker", "--grace-period=5")
        await_brokers()
    print(f"kube: {found.namespace}: a render without users has started no broker, and one that means it has", flush=True)


def run(found: Cluster) -> None:
    def beside(name: str, helm: list[str]) -> Cluster:
        other = copy.copy(found)
        other.namespace, other.helm_words = f"{found.namespace}-{name}", helm
        return other

    helm4 = found.words_of(cluster.helm4_program(may_build=True) or fail("the procedures need Helm 4: scripts/tools helm4"))
    by_helm(beside("helm4", helm4), is_server_side=True)
    by_rendering(beside("rendered", found.helm_words))
    by_helm(beside("helm3", found.helm_words), is_server_side=False)
    by_helm(beside("helm4-client-side", helm4), "--server-side=false", is_server_side=False)
