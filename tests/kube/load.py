"""An exactly-once load in a pod: the bank of `semel demo bank`, on the cluster that is tested."""
import json
import subprocess

from . import secrets
from .tools import fail

# A bank whose money is right, and whose services never saw an error that they could not go on from.
EXACT = {"books": "exact", "failures": "0"}


class Load:
    """Runs from the moment it is made until `end`, which gives the counts of its last line by name."""

    def __init__(self, cluster, name, has_tls=True, has_node_secret=False):
        self.cluster, self.name = cluster, name
        restricted = {"allowPrivilegeEscalation": False, "readOnlyRootFilesystem": True, "capabilities": {"drop": ["ALL"]}}
        container = {
            "name": "bank", "image": cluster.image("semel"), "securityContext": restricted,
            "args": ["demo", "bank", "--cluster=semel:9190", "--seconds=86400", "--no-kills"],
            "volumeMounts": [{"name": "books", "mountPath": "/tmp"}, {"name": "tls", "mountPath": "/tls"}],
        }
        spec = {
            "restartPolicy": "Never", "automountServiceAccountToken": False, "containers": [container],
            "securityContext": {"runAsNonRoot": True, "runAsUser": 65532, "fsGroup": 65532, "seccompProfile": {"type": "RuntimeDefault"}},
            "volumes": [{"name": "books", "emptyDir": {}}, {"name": "tls", "secret": {"secretName": "certificate"}}],
        }
        if has_tls:
            container["args"] += ["--tls-dir=/tls", f"--tls-server-name={secrets.server_name(cluster)}"]
        if has_node_secret:
            container["args"].append("--node-secret-file=/node/secret")
            container["volumeMounts"].append({"name": "node", "mountPath": "/node"})
            spec["volumes"].append({"name": "node", "secret": {"secretName": "semel-node"}})
        # gRPC is for the release's own pods.
        labels = {"app.kubernetes.io/name": "semel", "app.kubernetes.io/instance": "semel"}
        pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "labels": labels}, "spec": spec}
        cluster.kubectl("apply", "--filename=-", input=json.dumps(pod))
        cluster.wait(f"{name} to run", lambda: self.phase() != "Pending", 120)
        words = [*cluster.kubectl_words, f"--namespace={cluster.namespace}", "logs", "--follow", name]
        self.log = subprocess.Popen([str(word) for word in words], text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)

    def phase(self):
        return self.cluster.get("pod", self.name)["status"]["phase"]

    def end(self):
        # SIGTERM ends the transfers; then everything is counted.
        self.cluster.kubectl("delete", "pod", self.name, "--grace-period=240", "--wait=false")
        text, _ = self.log.communicate(timeout=300)
        last = text.strip().splitlines()[-1] if text.strip() else ""
        counts = dict(word.split("=", 1) for word in last.split() if "=" in word)
        if any(counts.get(name) != value for name, value in EXACT.items()):
            fail(f"the load was not exactly once, or saw errors:\n{text}")
        return counts
