"""What is done on a cluster: the short run of scripts/test, and the long one that breaks things."""
import contextlib
import json
import pathlib
import random
import re
import tempfile
import time

from deploy.packaging import chart as packaged_chart

from . import access, chart, crds, manifests, names, orders, registry, secrets
from .cluster import Cluster
from .load import Load
from .tools import fail

KINDS = ("controller", "broker", "transaction-coordinator", "group-coordinator")
HTTP = {"transaction-coordinator": 9292, "group-coordinator": 9293}


@contextlib.contextmanager
def namespace(found):
    """One of the run's own, where only restricted pods may run; gone afterwards."""
    found.kubectl("create", "namespace", found.namespace)
    labels = [f"pod-security.kubernetes.io/{mode}=restricted" for mode in ("enforce", "warn")]
    found.kubectl("label", "namespace", found.namespace, *labels)
    try:
        yield
    except SystemExit:
        print(found.kubectl("logs", "--selector=app.kubernetes.io/name=semel", "--prefix", "--tail=15", check=False).stdout)
        raise
    finally:
        found.kubectl("delete", "namespace", found.namespace, "--wait=false")


def dry_run(found):
    """The API server takes every object, and finds nothing that the restricted standard forbids."""
    words = chart.KUBERNETES, f"--namespace={found.namespace}"
    renders = {values.name: chart.helm("template", "semel", chart.CHART, *words, f"--values={values}") for values in chart.VALUES.glob("*.yaml")}
    with names.parent_chart(names.ALL_OBJECTS) as parent:
        renders["a parent chart"] = chart.helm("template", names.LONGEST, parent, *words, names.enable("semel", "eventLog"))
    cases = {what: manifests.documents(made) for what, made in renders.items()} | {"proxies.md": crds.gateway_examples()}
    # CRDs are outside the run's namespace, so only the local cluster gets them.
    is_local = bool(found.node_words)
    if is_local:
        crds.install(found)
    for what, objects in cases.items():
        for one in objects:
            one["metadata"].pop("namespace", None)
        if text := "\n".join(json.dumps(one) for one in objects if is_local or one["apiVersion"] in crds.BUILT_IN):
            done = found.kubectl("apply", "--dry-run=server", "--validate=strict", "--filename=-", input=text, check=False)
            if done.returncode or "violate" in done.stderr:
                fail(f"{what}: the API server has something against it:\n{done.stderr}")


def install(found, *settings):
    """Seconds until `helm install` says that everything serves."""
    begin = time.monotonic()
    with tempfile.TemporaryDirectory() as folder:
        package = packaged_chart.build(pathlib.Path(folder), names.FLUX_VERSION)
        found.helm("install", "semel", package, "--wait", "--timeout=10m", *found.image_settings(), *settings)
    return time.monotonic() - begin


def uninstall(found):
    found.helm("uninstall", "semel", "--wait")
    found.wait("the pods to end", lambda: not found.get("pods")["items"], 240)


def semel(found, *words):
    return found.kubectl("exec", "deploy/semel-toolbox", "--", "semel", *words)


def refused(found, why, *settings):
    done = found.helm("upgrade", "semel", chart.CHART, "--reuse-values", *settings, check=False)
    if why not in done.stderr:
        fail(f"an upgrade with {settings} must be refused with {why!r}:\n{done.stderr}")


def secured(found):
    """Again on the volumes that were left, with TLS, a node secret, two listeners, a user and ACLs."""
    secrets.make(found)
    install(found, registry.ENABLED, *FEW_SHARDS, *access.SETTINGS)
    found.helm("test", "semel", "--logs", "--timeout=5m")
    for what, name in ("user", secrets.USER), ("topic", "kept"):
        if name not in semel(found, what, "list"):
            fail(f"there is no {what} {name}")
    access.check(found)
    registry.round_trip(found)
    registry.check_acls(found)
    refused(found, "can't go from required to accept", "--set=tls.mode=accept")


# The default 100 shards are too many for unoptimised programs that share two slow cores with Kubernetes. The long run has them.
FEW_SHARDS = (r"--set=broker.settings.offsets\.topic\.num\.partitions=4",
              r"--set=broker.settings.transaction\.state\.log\.num\.partitions=4")
# Each in the values of another role than the one that decides by it.
ROUTED = (r"--set=broker.settings.num\.partitions=2", r"--set=broker.settings.transaction\.max\.timeout\.ms=20m",
          r"--set=groupCoordinator.settings.log\.retention\.ms=30d")


def check_routed(found: Cluster) -> None:
    """The settings of ROUTED are in force."""
    partitions = json.loads(semel(found, "topic", "describe", "kept", "--output=json"))[0]["partitions"]
    if [len(one["replicas"]) for one in partitions] != [3, 3]:
        fail(f"num.partitions in broker.settings must give two partitions of three replicas, not {partitions}")
    for words, expected in (["transaction.max.timeout.ms"], "1200000"), (["retention.ms", "--topic=kept"], "2592000000"):
        if (value := semel(found, "config", "get", *words).strip()) != expected:
            fail(f"{words[0]} must be {expected}, not {value}")


def short(found):
    with namespace(found):
        dry_run(found)
        seconds = install(found, registry.ENABLED, *FEW_SHARDS, *ROUTED)
        said = found.helm("test", "semel", "--logs", "--timeout=5m").strip().splitlines()[-1]
        semel(found, "topic", "create", "kept")
        check_routed(found)
        registry.register(found)
        registry.round_trip(found)
        refused(found, "in one rolling upgrade", *secrets.SETTINGS)
        orders.check(found)
        # Helm leaves the pod of its test behind.
        found.kubectl("delete", "pod", "semel-exactly-once")
        uninstall(found)
        claims = found.get("pvc")["items"]
        if len(claims) != 6:
            fail(f"the data of 3 brokers and 3 controllers must stay when the release goes, not {len(claims)} volumes")
        secured(found)
    print(f"kube: ready {seconds:.0f} s after `helm install`; {said}")


def dependency(found: Cluster) -> None:
    """Two clusters in one parent chart, under the longest release name, start and stay apart."""
    found.namespace += "-parent"
    [values] = manifests.documents((chart.VALUES / "single-node.yaml").read_text())
    with namespace(found), names.parent_chart({**values, "image": {"registry": found.registry, "tag": found.tag}}) as parent:
        def upgrade(*aliases: str) -> dict[str, str]:
            found.helm("upgrade", "--install", names.LONGEST, parent, names.enable(*aliases), "--wait", "--timeout=10m")
            return names.prefixes(found.get("statefulsets")["items"])

        found.kubectl("exec", f"deploy/{upgrade('eventLog')['eventLog']}-toolbox", "--", "semel", "topic", "create", "kept")
        for alias, prefix in upgrade("eventLog", "semel").items():
            topics = found.kubectl("exec", f"deploy/{prefix}-toolbox", "--", "semel", "topic", "list")
            if ("kept" in topics) != (alias == "eventLog"):
                fail(f"only the first cluster must have the topic, and {alias} has:\n{topics}")
    print("kube: two clusters run as dependencies of one release with the longest name")


class Report:
    """The rows of the long run's table."""

    def __init__(self, found, **credentials):
        self.found, self.rows, self.credentials = found, [], credentials

    def under_load(self, what, action, **credentials):
        """Does something while a bank is at work, whose books must be exact afterwards."""
        load = Load(self.found, f"load-{len(self.rows)}", **self.credentials | credentials)
        # It has begun once its first transfers are through; then the pauses are ours.
        time.sleep(5)
        begin = time.monotonic()
        note = action()
        seconds = time.monotonic() - begin
        counts = load.end()
        self.rows.append((what, note or f"{seconds:.0f} s", counts["transfers"], counts["aborts"], counts["longest-pause-ms"]))
        print("|", " | ".join(self.rows[-1]), "|", flush=True)


def shards(found, kind):
    """How many shards each coordinator of a kind serves."""
    name, served = kind.split("-")[0], []
    for pod in found.pods(kind):
        path = f"/api/v1/namespaces/{found.namespace}/pods/{pod}:{HTTP[kind]}/proxy/metrics"
        # One that is starting or ending serves none.
        text = found.kubectl("get", "--raw", path, check=False).stdout
        count = re.search(rf'^semel_coordinator_shards{{coordinator="{name}",phase="active"}} (\d+)', text, flags=re.M)
        served.append(int(count[1]) if count else 0)
    return served


def await_even(found, replicas):
    """Until there are so many coordinators of each kind, and each serves its part."""
    for kind in HTTP:
        def is_even(kind=kind):
            served = shards(found, kind)
            return len(served) == replicas and sum(served) == 50 and max(served) - min(served) <= 1
        found.wait(f"{kind}: shards to be even on {replicas}", is_even, 300)


def scale_coordinators(found, replicas):
    for kind in HTTP:
        found.kubectl("scale", f"deployment/semel-{kind}", f"--replicas={replicas}")
    await_even(found, replicas)


def autoscale(found, target_cpu, replicas):
    """The autoscaler is given a share of CPU that the load exceeds by far, or that it never reaches."""
    values = {"enabled": "true", "maxReplicas": 4, "targetCPU": target_cpu, "scaleDownAfterSeconds": 5}
    upgrade(found, *(f"--set={kind}Coordinator.autoscaling.{name}={value}"
                     for kind in ("transaction", "group") for name, value in values.items()))
    await_even(found, replicas)


def upgrade(found, *settings):
    found.helm("upgrade", "semel", chart.CHART, "--reuse-values", "--wait", "--timeout=15m", *settings)


def replace_disks(found, disks=(("broker-1", "20Gi"), ("controller-1", "2Gi"))):
    """A dead disk's claim and pod are deleted; until the new ones serve, with a volume as large as the first."""
    for name, size in disks:
        objects = f"pvc/data-semel-{name}", f"pod/semel-{name}"
        old = [one["metadata"]["uid"] for one in found.get(*objects)["items"]]
        found.kubectl("delete", *objects)

        def is_replaced(objects=objects, old=old):
            # Both are missing for a moment.
            items = json.loads(found.kubectl("get", *objects, "--output=json", "--ignore-not-found") or "{}").get("items", [])
            is_new = len(items) == 2 and not {one["metadata"]["uid"] for one in items} & set(old)
            return items if is_new and is_ready(items[1]) else None
        claim, _ = found.wait(f"{name} to serve with a new disk", is_replaced, 180)
        if claim["spec"]["resources"]["requests"]["storage"] != size:
            fail(f"{name} has got another disk than it had: {claim['spec']}")


def is_ready(pod):
    return any(one["type"] == "Ready" and one["status"] == "True" for one in pod["status"].get("conditions", []))


def delete_at_random(found, minutes):
    """One pod after another, of any kind; a second of one kind only when the first is back, as a disruption budget has it."""
    end, deleted = time.monotonic() + 60 * minutes, dict.fromkeys(KINDS, 0)
    while time.monotonic() < end:
        kind = random.choice(KINDS)
        items = found.get("pods", f"--selector=app.kubernetes.io/component={kind}")["items"]
        ready = [one for one in items if is_ready(one)]
        if len(ready) == len(items) and "deletionTimestamp" not in str(items):
            # Some get a second to end in order, which is too little.
            grace = random.choice(["--grace-period=1", "--grace-period=60"])
            found.kubectl("delete", "pod", random.choice(ready)["metadata"]["name"], grace, "--wait=false")
            deleted[kind] += 1
        time.sleep(random.uniform(1, 8))
    return f"{sum(deleted.values())} pods: " + ", ".join(f"{count} {kind}" for kind, count in deleted.items())


def long(found, minutes):
    with namespace(found):
        secrets.make(found)
        # Four brokers and five controllers fit no three nodes one by one.
        seconds = install(found, "--set=spread.nodes=preferred", *secrets.SETTINGS)
        print(f"ready {seconds:.0f} s after `helm install`", flush=True)
        print("| under load | took | transfers | aborted and done again | longest pause, ms |\n| --- | --- | --- | --- | --- |")
        report = Report(found, has_node_secret=True)
        report.under_load("nothing", lambda: time.sleep(20))
        report.under_load("coordinators of each kind 2 → 4", lambda: scale_coordinators(found, 4))
        report.under_load("coordinators of each kind 4 → 2", lambda: scale_coordinators(found, 2))
        report.under_load("the same by their autoscalers, 2 → 4", lambda: autoscale(found, 1, 4))
        report.under_load("… and 4 → 2", lambda: autoscale(found, 1000, 2))
        report.under_load("brokers 3 → 4, balanced", lambda: upgrade(found, "--set=broker.replicas=4"))
        report.under_load("brokers 4 → 3, emptied first", lambda: upgrade(found, "--set=broker.replicas=3"))
        report.under_load("controllers 3 → 5", lambda: upgrade(found, "--set=controller.replicas=5"))
        report.under_load("controllers 5 → 3", lambda: upgrade(found, "--set=controller.replicas=3"))
        report.under_load("a broker's disk and a controller's replaced", lambda: replace_disks(found))
        notes = [f"--set-string={kind}.podAnnotations.upgrade=1" for kind in ("controller", "broker", "transactionCoordinator", "groupCoordinator")]
        report.under_load("every pod replaced by an upgrade", lambda: upgrade(found, *notes))
        report.under_load(f"pods deleted at random for {minutes:g} min", lambda: delete_at_random(found, minutes))
        uninstall(found)
