"""A Kubernetes cluster: one that a kubeconfig names, or one on this machine."""
import json
import os
import pathlib
import shutil
import subprocess
import sys
import tempfile

from tests.rig.wait import polls

from .tools import ROOT, fail, programs, run, tool, version

# Hard anti-affinity puts three brokers on three nodes.
NODES = 3
LOCAL = pathlib.Path(os.environ.get("LOCAL_KUBE_DIR") or pathlib.Path(tempfile.gettempdir()) / "semel-kube")


def local_script():
    """The program that runs a cluster on this machine, if LOCAL_KUBE_SH names one."""
    if not (named := os.environ.get("LOCAL_KUBE_SH")):
        return None
    script = pathlib.Path(named).absolute()
    return script if script.is_file() else fail(f"LOCAL_KUBE_SH names {named}, which is no file")


def helm_program():
    """Helm from the PATH or .tools; else the local cluster's, which spares building it. None if it is not to be had."""
    if not shutil.which("helm") and not (ROOT / ".tools/bin/helm").exists() and local_script():
        run(local_script(), "build", LOCAL)
        return LOCAL / "bin/helm"
    return tool("helm")


def helm4_program(may_build):
    """Helm 4 from .tools; None if it is not to be had. Without micromamba it has to be built, which takes minutes."""
    program = ROOT / ".tools/bin/helm4"
    if may_build or shutil.which("micromamba"):
        subprocess.run([ROOT / "scripts/tools", "helm4"], stdout=sys.stderr)
    return program if program.exists() else None


class Cluster:
    """Where the chart is installed: `namespace` is this run's own."""

    def __init__(self, kubectl, helm, registry, tag, is_ours=False, node=()):
        self.kubectl_words, self.helm_words = kubectl, helm
        # What runs a program of this machine in a node's network; nothing if that can't be done.
        self.node_words = node
        self.registry, self.tag, self.is_ours = registry, tag, is_ours
        self.namespace = f"semel-test-{os.getpid()}"

    def kubectl(self, *words, **options):
        return run(*self.kubectl_words, f"--namespace={self.namespace}", *words, **options)

    def get(self, *words):
        return json.loads(self.kubectl("get", *words, "--output=json"))

    def helm(self, *words, **options):
        return run(*self.helm_words, *words, f"--namespace={self.namespace}", **options)

    def words_of(self, helm):
        """What runs another Helm against this cluster."""
        return [*self.node_words, helm] if self.node_words else [helm, *self.helm_words[1:]]

    def image(self, program):
        return f"{self.registry}/{program}:{self.tag}"

    def image_settings(self):
        return f"--set=image.registry={self.registry}", f"--set-string=image.tag={self.tag}"

    def release(self):
        """Stops the cluster if this run has started it."""
        if self.is_ours and not os.environ.get("LOCAL_KUBE_KEEP"):
            down()

    def pods(self, component):
        """Names of a component's pods that are not about to end."""
        items = self.get("pods", f"--selector=app.kubernetes.io/component={component}")["items"]
        return [one["metadata"]["name"] for one in items if "deletionTimestamp" not in one["metadata"]]

    def wait(self, what, condition, seconds):
        """Until `condition()` is true; its last value. Ends the run with the pods' state if it takes too long."""
        for _ in polls(seconds, 0.5, 0.5):
            if value := condition():
                return value
        print(self.kubectl("get", "pods,jobs,pvc", "--output=wide"))
        fail(f"gave up after {seconds} s: {what}")


def find(nodes=NODES):
    """The cluster to use, with Semel's images in it; None if there is none."""
    if config := os.environ.get("KUBE_TEST_CONFIG"):
        registry = os.environ.get("KUBE_REGISTRY") or fail("set KUBE_REGISTRY to where the cluster finds Semel's images")
        kubectl = tool("kubectl") or fail("KUBE_TEST_CONFIG names a cluster, and there is no kubectl for it")
        words = [[program, f"--kubeconfig={config}"] for program in (kubectl, helm_program())]
        return Cluster(*words, registry, os.environ.get("KUBE_TAG") or version())
    script = local_script()
    if not script or os.geteuid() != 0:
        return None
    run(script, "deps")
    images = run(ROOT / "scripts/images", "--bin", programs(), "--output", LOCAL / "semel-images").splitlines()
    with tempfile.TemporaryDirectory() as elsewhere:
        again = run(ROOT / "scripts/images", "--bin", programs(), "--output", elsewhere, "semel-controller").split()[1]
    if not any(again in line for line in images):
        fail("the same program gave another image when it was built again")
    is_up = run(script, "status", LOCAL, check=False).returncode == 0
    (LOCAL / "images").mkdir(parents=True, exist_ok=True)
    known = LOCAL / "images/known"
    if not is_up or not known.exists() or known.read_text() != "\n".join(images):
        for line in images:
            archive = line.split()[-1]
            shutil.copy(archive, LOCAL / "images")
            if is_up:
                run(script, "load", LOCAL, archive)
        known.write_text("\n".join(images))
    if not is_up:
        # What it starts must not hold this process's pipes.
        with tempfile.TemporaryFile() as said:
            if subprocess.run([script, "up", LOCAL, str(nodes)], stdout=said, stderr=said).returncode:
                said.seek(0)
                fail(f"the local cluster did not start:\n{said.read().decode()}")
    found = Cluster([script, "kubectl", LOCAL], [script, "helm", LOCAL], "localhost", version(), is_ours=not is_up,
                    node=[script, "exec", LOCAL])
    for node in range(1, nodes + 1):
        found.kubectl("label", "--overwrite", f"node/node{node}", f"topology.kubernetes.io/zone={node}")
    return found


def down():
    if local_script():
        run(local_script(), "down", LOCAL)
