"""A release of the last chart, with its programs, is upgraded by Helm: an open one, and one with TLS and users but no node identity."""
import copy
import json

from . import chart, cluster, procedures, released, runs, secrets
from .cluster import Cluster
from .tools import ROOT, fail, run

COMMIT, TAG = "80d608e6", "0.1.3"
SMALL = (*procedures.SMALL, *runs.FEW_SHARDS, "--wait", "--timeout=10m")
# The values of the installation, and those with which the owner then chooses.
CASES = {
    "open": ((), ("--set=networkPolicy.open=false",)),
    "secured": (("--set=tls.secretName=certificate,users.secretName=users",), (r"--set=broker.settings.semel\.open\.listeners=GRPC",)),
}


def load_images() -> None:
    run(ROOT / "scripts/tools", f"released:{COMMIT}", "lastrelease")
    words = "--bin", ROOT / ".tools/released" / COMMIT, "--tag", TAG, "--output", cluster.LOCAL / "released-images"
    for line in run(ROOT / "scripts/images", *words).splitlines():
        run(cluster.local_script(), "load", cluster.LOCAL, line.split()[-1])


def upgrade(found: Cluster, values: tuple[str, ...], choice: tuple[str, ...]) -> None:
    def policies() -> list[object]:
        return [one["spec"] for one in found.get("networkpolicies")["items"]]

    def await_health(is_open: bool) -> None:
        def is_expected() -> bool:
            words = "exec", "deploy/semel-toolbox", "--", "semel", "cluster", "health", "--output=json"
            said = found.kubectl(*words, check=False).stdout
            return bool(said) and any(one["cause"] == "listener_open" for one in json.loads(said)["causes"]) == is_open
        found.wait(f"listener_open to be reported: {is_open}", is_expected, 180)

    secrets.make(found)
    found.helm("install", "semel", released.RELEASED_CHART, *SMALL, f"--set-string=image.tag={TAG}", *values)
    runs.semel(found, "topic", "create", "kept")
    found.kubectl("exec", "--stdin", "deploy/semel-toolbox", "--", "semel", "produce", "kept", input="42\n")
    before = policies()
    for settings, is_open in ((), True), (choice, False):
        found.helm("upgrade", "semel", chart.CHART, *SMALL, *found.image_settings(), *values, *settings)
        if is_open and policies() != before:
            fail("the upgrade has changed the network policies")
        await_health(is_open)
        if (records := runs.semel(found, "consume", "kept", "--exit-at-end")) != "42\n":
            fail(f"the topic has {records!r}")


def check(found: Cluster) -> None:
    if not found.node_words:
        fail("the last release's images can be loaded only into the local cluster")
    load_images()
    for name, (values, choice) in CASES.items():
        own = copy.copy(found)
        own.namespace += f"-{name}"
        with runs.namespace(own):
            upgrade(own, values, choice)
        print(f"kube: {TAG}, {name}: upgraded with its network policies, and unhealthy until its owner chose", flush=True)
