"""Checks the custom resources of the chart and the manual against the CRDs that their projects publish."""
import json
import pathlib
import re
import textwrap

from . import chart, manifests, names
from .cluster import Cluster
from .manifests import Object
from .tools import ROOT, fail, run

CRDS = ROOT / ".tools/crds"
BUILT_IN = "v1", "apps/v1", "batch/v1", "policy/v1", "autoscaling/v2", "networking.k8s.io/v1", "rbac.authorization.k8s.io/v1"
EXPECTED = {"Certificate", "ScaledObject", "ServiceMonitor", "PrometheusRule", "GRPCRoute"}


def gateway_examples() -> list[Object]:
    blocks = re.findall(r"^ *```yaml\n(.*?)^ *```", (ROOT / "docs/how-to/proxies.md").read_text(), flags=re.MULTILINE | re.DOTALL)
    objects = manifests.documents("---\n".join(map(textwrap.dedent, blocks)))
    return [one for one in objects if "apiVersion" in one]


def check_backends(routes: list[Object]) -> None:
    """A Gateway chooses the protocol for a backend by the appProtocol of its Service."""
    services = manifests.parse((chart.GOLDEN / "single-node.yaml").read_text())
    for route in routes:
        expected = "kubernetes.io/h2c" if route["kind"] == "GRPCRoute" else "http"
        for backend in (backend for rule in route["spec"].get("rules", []) for backend in rule.get("backendRefs", [])):
            ports = services.get(("Service", backend["name"]), {}).get("spec", {}).get("ports", [])
            if not any((port["port"], port.get("appProtocol")) == (backend["port"], expected) for port in ports):
                fail(f"the manual routes to {backend}, and the chart has no such Service with the appProtocol {expected}")


def install(found: Cluster) -> None:
    """Lets an API server validate the custom resources. Unlike `check`, it also evaluates their CEL rules."""
    files = [f"--filename={file}" for file in CRDS.glob("*.yaml")]
    found.kubectl("apply", "--server-side", *files)
    found.kubectl("wait", "--for=condition=Established", *files)


def check() -> None:
    run(ROOT / "scripts/tools", "crds")
    definitions = [one["spec"] for one in manifests.documents("\n---\n".join(file.read_text() for file in CRDS.glob("*.yaml")))]
    schemas = {(f"{spec['group']}/{version['name']}", spec["names"]["kind"]): version["schema"]["openAPIV3Schema"]
               for spec in definitions for version in spec["versions"] if version["served"]}
    longest = chart.helm("template", names.LONGEST, chart.CHART, chart.KUBERNETES, "--values=-", input=json.dumps(names.ALL_OBJECTS))
    examples = gateway_examples()
    objects = manifests.documents(longest + chart.render(chart.VALUES / "everything.yaml")) + examples
    objects = [one for one in objects if one["apiVersion"] not in BUILT_IN]
    if missing := EXPECTED - {one["kind"] for one in objects}:
        fail(f"there is no {missing} to check")
    if unknown := {(one["apiVersion"], one["kind"]) for one in objects} - schemas.keys():
        fail(f"`scripts/tools crds` has no schema for {unknown}")
    misspelled = [{**one, "spec": {**one["spec"], "misspelled": 1}} for one in objects]
    pairs = [(schemas[one["apiVersion"], one["kind"]], one) for one in objects + misspelled]
    # Without -I, secrets.py in this directory would hide Python's own module.
    validator = CRDS / "validator/bin/python", "-I", pathlib.Path(__file__).with_name("crd_validator.py")
    for (_, one), errors in zip(pairs, json.loads(run(*validator, input=json.dumps(pairs))), strict=True):
        if bool(errors) != ("misspelled" in one["spec"]):
            fail(f"{one['kind']} {one['metadata']['name']}: {errors or 'an unknown field is accepted'}")
    check_backends(examples)
    print(f"kube: chart: {len(objects)} custom resources match their CRDs")
