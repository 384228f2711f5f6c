"""A Kubernetes node is deleted under load, and the chart's CronJob replaces the volumes that it had."""
import json
import time

from . import procedures, runs, secrets
from .cluster import Cluster
from .load import Load
from .tools import fail

# One more than the brokers need.
NODES = 4
CLAIM = "pvc/data-semel-broker-1"


def run(found: Cluster) -> None:
    if not found.node_words:
        fail("this deletes a node, so it runs only on the local cluster")
    with runs.namespace(found), procedures.growing_class(found) as storage_class:
        # A first size that differs, as after an expansion.
        runs.install(found, f"--set=broker.storage.storageClass={storage_class},broker.storage.firstSize=10Gi,console.enabled=false",
                     "--set=volumeReplacement.enabled=true,volumeReplacement.afterSeconds=5,volumeReplacement.schedule=* * * * *")
        pods = found.get("pods", "--selector=app.kubernetes.io/component in (broker,controller)")["items"]
        node = found.get("pod/semel-broker-1")["spec"]["nodeName"]
        lost = [one["metadata"]["name"] for one in pods if one["spec"]["nodeName"] == node]
        volumes = [found.get(f"pvc/data-{name}")["spec"]["volumeName"] for name in lost]
        found.kubectl("cordon", node)
        secrets.make(found)
        load = Load(found, "bank", has_tls=False)
        began = time.monotonic()
        found.kubectl("delete", "node", node)

        def is_repaired() -> bool:
            objects = [f"pod/{name}" for name in lost]
            now = json.loads(found.kubectl("get", *objects, CLAIM, "--output=json", "--ignore-not-found") or "{}").get("items", [])
            return (len(now) == len(lost) + 1 and all(runs.is_ready(pod) and pod["spec"]["nodeName"] != node for pod in now[:-1])
                    and now[-1]["spec"]["resources"]["requests"]["storage"] == "20Gi")
        found.wait(f"{lost} to serve on other nodes, with claims of the release's size", is_repaired, 600)
        seconds = time.monotonic() - began
        health = "exec", "deploy/semel-toolbox", "--", "semel", "cluster", "health", "--min-free-disk=0", "--output=json"
        found.wait("a healthy cluster", lambda: json.loads(found.kubectl(*health, check=False).stdout or "{}").get("causes") == [], 120)
        counts = load.end()
        for volume in volumes:
            if found.get(f"pv/{volume}")["spec"]["persistentVolumeReclaimPolicy"] != "Retain":
                fail(f"the old volume {volume} must be retained")
        runs.uninstall(found)
    print(f"kube: {', '.join(lost)} had new volumes {seconds:.0f} s after their node was deleted; the bank: {counts}")
