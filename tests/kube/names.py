"""Names and labels, with Flux's version strings, unusual release names, and the chart as a dependency of another."""
import contextlib
import json
import pathlib
import re
import tempfile
from collections.abc import Iterator

from . import chart, manifests, upgrades
from .manifests import Object
from .tools import fail, version

# Helm allows 53 characters.
LONGEST = "payments-production-europe-west-customer-facing-shop1"
# Too long for a label. Both labels that contain it would end in a dot if they were only truncated.
FLUX_VERSION = f"{version()}+831b7250abcd".ljust(50, "0") + ".1" * 10
DNS_LABEL = r"[a-z]([-a-z0-9]{0,61}[a-z0-9])?"
LABEL_VALUE = r"[A-Za-z0-9]([-\w.]{0,61}[A-Za-z0-9])?"
KEDA = {"autoscaling": {"keda": {"enabled": True, "prometheus": "http://prometheus:9090"}}}
# Values that render every kind of object.
ALL_OBJECTS = {
    "broker": {"external": {"enabled": True, "type": "LoadBalancer", "host": "kafka-{id}.example.com"}},
    "transactionCoordinator": KEDA, "groupCoordinator": KEDA, "schemaRegistry": {"enabled": True, **KEDA},
    "tls": {"issuer": {"name": "ca"}}, "nodes": {"generateSecret": True}, "users": {"secretName": "users"},
    "acls": {"enabled": True, "principals": {"User:a": []}}, "topics": [{"name": "orders"}], "console": {"enabled": True},
    "volumeReplacement": {"enabled": True},
    "monitoring": {part: {"enabled": True} for part in ("serviceMonitor", "prometheusRule", "dashboards")},
}
ALIASES = "semel", "audit", "eventLog", "event_log"
# A release, the enabled aliases, and their prefixes. Volumes are found by these, so they must never change.
PREFIXES = [
    ("shop", ALIASES, {"shop-semel", "shop-audit", "shop-eventlog", "shop-event-log"}),
    ("true", ["semel"], {"true-semel"}),
    (LONGEST, ["audit"], {LONGEST[:39]}),
    (LONGEST, ["semel", "audit"], {LONGEST[:39], "payments-production-europe-wes-96f4ade9"}),
    ("semel-audit", ["semel", "audit"], {"semel-audit", "semel-audit-405f386a"}),
    ("1.5", ["semel"], {"semel-1-5-semel-00c58119"}),
    ("2048", ["semel"], {"semel-2048-semel-64d4baf6"}),
]
# A release, its values, and a part of the error.
REFUSED = [
    (LONGEST, "semel.enabled=true,audit.enabled=true,semel.begun=true,audit.begun=true", "set a different fullnameOverride"),
    ("shop", "semel.enabled=true,audit.enabled=true,audit.nameOverride=semel", "an alias or a nameOverride"),
    ("2048", "semel.enabled=true,semel.begun=false,semel.networkPolicy.open=false", "a name that starts with a letter"),
]


@contextlib.contextmanager
def parent_chart(values: Object) -> Iterator[pathlib.Path]:
    """A chart that depends on Semel's, at FLUX_VERSION, once for each of ALIASES. Each has these values and is disabled."""
    with tempfile.TemporaryDirectory() as name:
        folder = pathlib.Path(name)
        chart.helm("package", chart.CHART, f"--version={FLUX_VERSION}", f"--app-version={FLUX_VERSION}", f"--destination={folder}/charts")
        dependencies = [{"name": "semel", "version": "*", "alias": alias, "condition": f"{alias}.enabled"} for alias in ALIASES]
        metadata = {"apiVersion": "v2", "name": "shop", "version": "1.0.0", "dependencies": dependencies}
        (folder / "Chart.yaml").write_text(json.dumps(metadata))
        disabled = {alias: {**values, "enabled": False} for alias in ALIASES}
        (folder / "values.yaml").write_text(json.dumps({"global": {"region": "eu"}, **disabled}))
        yield folder


def enable(*aliases: str) -> str:
    return "--set=" + ",".join(f"{alias}.enabled=true" for alias in aliases)


def prefixes(objects: list[Object]) -> dict[str, str]:
    """The prefix of each cluster, by its alias."""
    return {one["metadata"]["labels"]["app.kubernetes.io/name"]: one["metadata"]["name"].rpartition("-")[0]
            for one in objects if one["kind"] == "StatefulSet"}


def derived_names(one: Object) -> Iterator[str]:
    """An object's name, and the names that Kubernetes and the operators derive from it."""
    name, spec = one["metadata"]["name"], one.get("spec", {})
    yield name
    if one["kind"] == "StatefulSet":
        yield f"{name}-{'0' * 10}"  # the label controller-revision-hash
    elif one["kind"] == "ScaledObject":
        yield spec["advanced"]["horizontalPodAutoscalerConfig"].get("name", f"keda-hpa-{name}")
    elif one["kind"] == "Certificate":
        yield spec["commonName"]
        yield from (label for host in spec["dnsNames"] for label in host.removeprefix("*.").split("."))


def check_valid(objects: list[Object]) -> None:
    seen = set()
    for one in objects:
        metadata = one["metadata"]
        wrong = [name for name in derived_names(one) if not re.fullmatch(DNS_LABEL, name)]
        wrong += [value for value in metadata["labels"].values() if not isinstance(value, str) or not re.fullmatch(LABEL_VALUE, value)]
        wrong += [image for image in re.findall(r'"image": "(.*?)"', json.dumps(one)) if not image.endswith(f":{version()}")]
        if wrong:
            fail(f"{one['kind']} {metadata['name']} has invalid names, labels or images: {wrong}")
        # Hooks for different events share a name on purpose.
        identity = one["kind"], metadata["name"], metadata.get("annotations", {}).get("helm.sh/hook")
        if identity in seen:
            fail(f"{identity} is rendered twice")
        seen.add(identity)
        for jobs in re.findall(r'up\{job=~\\"(.*?)\\"', json.dumps(one)) if one["kind"] == "PrometheusRule" else ():
            if not re.fullmatch(jobs, f"{metadata['name']}-broker"):
                fail(f"the alerts of {metadata['name']} do not select its own Services: {jobs}")


def check_stable(parent: pathlib.Path, server: upgrades.ApiServer) -> None:
    """A cluster keeps its prefix when another one, which competes for it, is added or removed."""
    def upgrade(release: str, *words: str) -> dict[str, str]:
        live = "--dry-run=server", f"--kubeconfig={server.kubeconfig}"
        objects = manifests.documents(chart.helm("template", release, parent, chart.KUBERNETES, *live, *words))
        server.objects.update({(one["kind"], one["metadata"]["name"]): one for one in objects if one["kind"] == "PersistentVolumeClaim"})
        return prefixes(objects)

    first, both, second = (upgrade(LONGEST, enable(*aliases)) for aliases in (["audit"], ["audit", "semel"], ["semel"]))
    if both != first | second:
        fail(f"an upgrade has renamed a cluster: {first}, then {both}, then {second}")
    if upgrade(LONGEST[:-1], enable("audit"))["audit"] in both.values():
        fail("a release with a similar name takes the volumes of another")
    # Released charts used this prefix, which is valid from Kubernetes 1.36 on.
    if not upgrade("2048", enable("semel"), "--set=semel.begun=true") == upgrade("2048", enable("semel")) == {"semel": "2048-semel"}:
        fail("an existing release whose name starts with a digit is renamed")


def check_renaming(parent: pathlib.Path, server: upgrades.ApiServer) -> None:
    """An upgrade that would replace a cluster with an empty one is refused. One that adds a cluster is not."""
    live = chart.KUBERNETES, "--dry-run=server", f"--kubeconfig={server.kubeconfig}"
    cases = [
        (chart.CHART, "ipv6=false", {"ipv6=true": False, "fullnameOverride=other": True, "nameOverride=other": True}),
        (parent, "audit.enabled=true", {"semel.enabled=true": False, "audit.fullnameOverride=other": True}),
    ]
    for folder, installed, changes in cases:
        objects = manifests.documents(chart.helm("template", "shop", folder, chart.KUBERNETES, f"--set={installed}"))
        server.objects = {(one["kind"], one["metadata"]["name"]): one for one in objects}
        for change, is_refused in changes.items():
            done = chart.helm("template", "shop", folder, *live, "--is-upgrade", f"--set={installed},{change}", check=False)
            if bool(done.returncode) != is_refused or ("with an empty one" in done.stderr) != is_refused:
                fail(f"an upgrade to {change} must be {'refused' if is_refused else 'allowed'}:\n{done.stderr}")


def check() -> None:
    with parent_chart(ALL_OBJECTS) as parent:
        for release, aliases, expected in PREFIXES:
            objects = manifests.documents(chart.helm("template", release, parent, chart.KUBERNETES, enable(*aliases)))
            check_valid(objects)
            if set(prefixes(objects).values()) != expected:
                fail(f"the release {release} must have the prefixes {expected}, not {prefixes(objects)}")
    with parent_chart({}) as parent, upgrades.api_server() as server:
        for release, settings, error in REFUSED:
            done = chart.helm("template", release, parent, "--kube-version=1.35.0", f"--set={settings}", check=False)
            if error not in done.stderr:
                fail(f"{settings} must be refused with {error!r}:\n{done.stderr}")
        check_stable(parent, server)
        check_renaming(parent, server)
    print(f"kube: chart: as a dependency with Flux's version, {len(PREFIXES)} releases have valid, distinct and stable names")
