"""The schema registry: what the chart renders for it, and its use on a cluster."""
import itertools
import json
import pathlib
import shutil
import subprocess
import tempfile
import tomllib

from . import access, chart, manifests
from .cluster import Cluster
from .tools import ROOT, fail

ENABLED = "--set=schemaRegistry.enabled=true"
SCHEMA = json.dumps({"type": "record", "name": "Payment", "fields": [{"name": "cents", "type": "long"}]})
RECORD = '{"cents":5}'
FORWARD = "--registry-forward-login"
RELEASES_WITHOUT_REGISTRY = "c12d60a", "831b725"


def check_reused_values() -> None:
    """With --reuse-values, the values of the chart that was installed first take the place of values.yaml."""
    own = "--show-only=templates/registry.yaml", ENABLED
    with tempfile.TemporaryDirectory() as folder:
        reused = shutil.copytree(chart.CHART, pathlib.Path(folder) / "semel")
        for release, autoscaler in zip(RELEASES_WITHOUT_REGISTRY, itertools.cycle(["enabled", "keda.enabled"])):
            (reused / "values.yaml").write_bytes(subprocess.check_output(["git", "show", f"{release}:helm/semel/values.yaml"], cwd=ROOT))
            if "registry" in chart.helm("template", "semel", reused, chart.KUBERNETES):
                fail(f"an upgrade from {release} must not add a registry")
            for words in own, (*own, f"--set=schemaRegistry.autoscaling.{autoscaler}=true"):
                if len({chart.helm("template", "semel", one, chart.KUBERNETES, *words) for one in (reused, chart.CHART)}) != 1:
                    fail(f"the defaults in _registry.tpl differ from values.yaml, with {words}")


def check_external() -> None:
    """Brokers and the console get the external registry's own login, and it never gets a user's."""
    external = {"url": "https://schemas.example.com", "username": "key", "passwordSecretName": "login", "caSecretName": "ca"}
    objects = manifests.render(f"--values={chart.VALUES}/secured.yaml", f"--set-json=schemaRegistry.external={json.dumps(external)}")
    pods = manifests.pods(objects)
    settings = tomllib.loads(objects["ConfigMap", "semel-broker"]["data"]["broker.toml"])["settings"]
    given = {"broker": {value for name, value in settings.items() if name.startswith("semel.schema.registry.")},
             "console": {word.rpartition("=")[2] for word in pods["console"]["containers"][0]["args"] if word.startswith("--registry")}}
    for name, values in given.items():
        mounts = {mount["name"]: mount["mountPath"] for mount in pods[name]["containers"][0]["volumeMounts"]}
        files = {f"{mounts[volume['name']]}/{volume['secret']['items'][0]['path']}"
                 for volume in pods[name]["volumes"] if volume.get("secret", {}).get("secretName") in ("login", "ca")}
        if len(files) != 2 or values != {external["url"], external["username"], *files}:
            fail(f"the {name} is given {values}, and mounts {files}")


def check_policy() -> None:
    logins = "nodes.secretName=node,users.secretName=users"
    for settings, peers in (logins, 0), (f"{logins},nodes.authentication=log", 1), ("networkPolicy.clients[0].ipBlock.cidr=10.0.0.0/8", 2):
        rule = manifests.render(ENABLED, f"--set={settings}")["NetworkPolicy", "semel-registry"]["spec"]["ingress"][0]
        if rule["ports"] != [{"port": 8081}] or len(rule.get("from", [])) != peers:
            fail(f"with {settings}, the registry's network policy must have {peers} peers: {rule}")


def check() -> None:
    check_reused_values()
    check_external()
    check_policy()
    print("kube: chart: the schema registry renders with reused values, with an external registry, and with its network policy")


def semel(found: Cluster, *words: str, text: str = "") -> str:
    return str(found.kubectl("exec", "--stdin", "deploy/semel-toolbox", "--", "semel", *words, input=text))


def register(found: Cluster) -> None:
    """Creates a topic with a schema and validation."""
    semel(found, "schema", "register", "payments-value", "-", FORWARD, text=SCHEMA)
    semel(found, "topic", "create", "payments", "--set=semel.value.schema.validation=payload")


def round_trip(found: Cluster, *flags: str) -> None:
    """The producer, a broker and the consumer each read that schema."""
    semel(found, "produce", "payments", "--encode", FORWARD, *flags, text=RECORD)
    if set((read := semel(found, "consume", "payments", "-eq", FORWARD, *flags)).splitlines()) != {RECORD}:
        fail(f"the records must be decoded as {RECORD}, not {read!r}")


def check_acls(found: Cluster) -> None:
    semel(found, "schema", "register", "granted-value", "-", FORWARD, text=SCHEMA)
    listed = access.as_user(found, "schema", "list", FORWARD)
    if "granted-value" not in listed.stdout or "payments-value" in listed.stdout:
        fail(f"the user must see one subject:\n{listed.stdout}{listed.stderr}")
