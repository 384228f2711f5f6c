"""The chart on IPv6. The local cluster has IPv4 alone, so the programs run with their pods' files and variables, in a network namespace
where each name and each pod's address is an IPv6 address."""
import concurrent.futures
import http.client
import json
import os
import pathlib
import shutil
import subprocess
import sys
import tempfile
from contextlib import closing, suppress

from tests.rig.wait import polls

from . import chart, manifests
from .tools import ROOT, fail, programs, run, skip

ADDRESS = "fd00:5e::10"
NAMES = "semel", "semel-controller-1.semel-controller.log.svc.cluster.local", "semel-broker-0.semel-broker.log.svc.cluster.local"
NAMESPACES = "unshare", "--net", "--mount", "--pid", "--fork", "--kill-child"
VALUES = (f"--values={chart.VALUES}/single-node.yaml",
          "--set=ipv6=true,broker.external.enabled=true,networkPolicy.open=true,schemaRegistry.enabled=true")
LISTENERS = [{"name": "in", "port": 9092, "protocol": "PLAINTEXT"},
             {"name": "out", "port": 9094, "protocol": "PLAINTEXT", "external": True}]


def start(name: str, objects: manifests.Objects, folder: pathlib.Path) -> int:
    """Starts a pod's program, with its mounts below `folder`. Returns the port of its probes."""
    def moved(text: str) -> str:
        return text.replace("/etc/semel", str(folder)).replace("/var/lib/semel", str(folder))

    pod = manifests.pods(objects)[name]
    container = pod["containers"][0]
    folder.mkdir()
    if name in manifests.NODES:
        for path, text in (manifests.config_files(pod, objects) or {}).items():
            (folder / path).write_text(moved(text))
    index = "1" if name == "controller" else "0"
    fields = {"status.podIP": ADDRESS, "status.hostIP": ADDRESS, "metadata.name": f"semel-{name}-{index}",
              "metadata.labels['apps.kubernetes.io/pod-index']": index}
    program = programs() / container["image"].rpartition("/")[2].partition(":")[0]
    subprocess.Popen([program, *map(moved, container["args"])], env=manifests.environment(container, objects, fields))
    probed = container["readinessProbe"]["httpGet"]["port"]
    return next(int(port["containerPort"]) for port in container["ports"] if port["name"] == probed)


def await_probe(host: str, port: int, path: str) -> None:
    for _ in polls(60, 0.05, 0.05):
        with suppress(ConnectionError), closing(http.client.HTTPConnection(host, port, timeout=10)) as connection:
            connection.request("GET", path)
            if connection.getresponse().status == 200:
                return
    fail(f"{path} at {host}, port {port}, does not answer")


def inside(folder: pathlib.Path, outer_port: str, *settings: str) -> None:
    """The first process of the namespaces: the others end with it."""
    objects = manifests.render(*VALUES, *settings)
    run("ip", "link", "set", "lo", "up")
    run("ip", "address", "add", f"{ADDRESS}/128", "dev", "lo", "nodad")
    (folder / "hosts").write_text(f"{ADDRESS} {' '.join(NAMES)}\n")
    run("mount", "--bind", folder / "hosts", "/etc/hosts")
    probes = [(start(name, objects, folder / name), "/readyz") for name in manifests.NODES]
    for port, path in *probes, (8081, "/subjects"), (start("console", objects, folder / "console"), "/livez"):
        for host in ADDRESS, "127.0.0.1":
            await_probe(host, port, path)
    # It needs both kinds of coordinators, which are known by their pods' addresses, and fails unless its books are exact.
    run(programs() / "semel", "demo", "bank", "--cluster=semel:9190", "--seconds=1", "--no-kills", f"--data={folder}/bank")
    if shutil.which("kcat"):
        told = json.loads(run("kcat", "-b", f"[{ADDRESS}]:{outer_port}", "-L", "-J"))["brokers"][0]["name"]
        if told.replace("[", "").replace("]", "") != f"{ADDRESS}:31093":
            fail(f"Kafka clients outside are sent to {told}")


def isolated(words: list[str]) -> None:
    with tempfile.TemporaryDirectory() as folder:
        environment = {**os.environ, "SEMEL_BIN_DIR": str(programs())}
        run(*NAMESPACES, sys.executable, "-B", "-m", __name__, folder, *words, cwd=ROOT, env=environment, timeout=240)


def check() -> None:
    probe = *NAMESPACES, "ip", "-6", "address", "add", f"{ADDRESS}/128", "dev", "lo"
    if not shutil.which("unshare") or run(*probe, check=False).returncode or not (programs() / "semel").exists():
        skip("the test of IPv6 needs the built programs, a kernel with IPv6, and namespaces, which takes root")
        return
    with concurrent.futures.ThreadPoolExecutor() as pool:
        list(pool.map(isolated, [["9092"], ["9094", f"--set-json=listeners={json.dumps(LISTENERS)}"]]))
    print("kube: the chart's pods serve on IPv6, with the default listener and with named ones")


if __name__ == "__main__":
    inside(pathlib.Path(sys.argv[1]), *sys.argv[2:])
