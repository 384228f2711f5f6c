"""What the chart makes of a release that runs. Helm looks that up at a stand-in for the API server, which serves an earlier render."""
import contextlib
import http.server
import json
import pathlib
import re
import shutil
import tempfile
import threading
from collections.abc import Iterator
from typing import Any

from . import chart
from .tools import fail

# By group and version: the resources that the chart looks up, with their kinds.
RESOURCES = {
    "v1": {"configmaps": "ConfigMap", "secrets": "Secret", "persistentvolumeclaims": "PersistentVolumeClaim"},
    "apps/v1": {"statefulsets": "StatefulSet", "deployments": "Deployment"},
}
PLAIN = "listeners[0].name=plain,listeners[0].port=9092,listeners[0].protocol=PLAINTEXT"
TLS = "tls.secretName=tls"
NODE = "nodes.generateSecret=true"
ACLS = f"{NODE},acls.enabled=true"

# From the default values to TLS and ACLs: each is an upgrade of the one before.
STEPS = [
    f"{PLAIN},{TLS},tls.mode=accept,{NODE},nodes.authentication=log",
    f"{PLAIN},{TLS},tls.mode=prefer,{NODE}",
    f"{PLAIN},{TLS},{ACLS},acls.mode=log",
    f"{PLAIN},{TLS},{ACLS}",
]
# What runs, the upgrade, and a part of its refusal.
REFUSED = [
    ("", TLS, "TLS can't go from off to required in one rolling upgrade"),
    ("", NODE, "node identity can't go from off to required"),
    (STEPS[0], f"{PLAIN},{TLS},{NODE}", "TLS can't go from accept to required"),
    (TLS, "", "TLS can't go from required to off"),
    (NODE, "", "node identity can't go from required to off"),
    (NODE, ACLS, "ACLs can't go from off to enforce"),
    (ACLS, NODE, "ACLs can't go from enforce to off"),
    ("", PLAIN.replace("9092", "9093"), "give that listener port 9092"),
    (PLAIN, "", "keep listeners in the values"),
    (f"{TLS},{NODE},users.secretName=users", f"{TLS},{NODE}", "would allow unauthenticated access"),
]


class ApiServer(http.server.ThreadingHTTPServer):
    """Serves `objects`, by kind and name."""

    def __init__(self, kubeconfig: pathlib.Path) -> None:
        super().__init__(("127.0.0.1", 0), Lookup)
        self.objects: dict[tuple[str, str], dict[str, Any]] = {}
        self.kubeconfig = kubeconfig
        cluster = {"name": "it", "cluster": {"server": f"http://127.0.0.1:{self.server_port}"}}
        context = {"name": "it", "context": {"cluster": "it"}}
        kubeconfig.touch(mode=0o600)
        kubeconfig.write_text(json.dumps({"clusters": [cluster], "contexts": [context], "current-context": "it"}))

    def render(self, settings: str, refusal: str = "", folder: pathlib.Path = chart.CHART) -> str:
        """The upgrade to these values; it must be refused if `refusal` says with what."""
        words = "template", "semel", folder, chart.KUBERNETES, "--dry-run=server", f"--kubeconfig={self.kubeconfig}"
        done = chart.helm(*words, *([f"--set={settings}"] if settings else []), check=False)
        if bool(done.returncode) != bool(refusal) or refusal not in done.stderr:
            fail(f"an upgrade to {settings!r} must be {f'refused with {refusal!r}' if refusal else 'allowed'}:\n{done.stderr}")
        return str(done.stdout)

    def upgrade(self, settings: str, *, has_hooks: bool = True, folder: pathlib.Path = chart.CHART) -> str:
        """Makes that upgrade what runs."""
        made = self.render(settings, folder=folder)
        for document in re.split(r"^---\n", made, flags=re.MULTILINE):
            head = re.search(r'^apiVersion: (\S+)\nkind: (\S+)\nmetadata:\n  name: "?([^\s"]+)', document, flags=re.MULTILINE)
            if head and (has_hooks or "helm.sh/hook:" not in document):
                closed = {"semel/closed": "true"} if 'semel/closed: "true"' in document else {}
                self.objects[head[2], head[3]] = {
                    "apiVersion": head[1], "kind": head[2], "metadata": {"name": head[3], "annotations": closed}, "data": data_of(document),
                    "spec": {"template": {"spec": document}}, "status": {"replicas": 3, "updatedReplicas": 3, "readyReplicas": 3},
                }
        return made

    def install(self, settings: str) -> str:
        self.objects.clear()
        return self.upgrade(settings)


class Lookup(http.server.BaseHTTPRequestHandler):
    """One request of Helm's `lookup`."""

    server: ApiServer

    def do_GET(self) -> None:
        version, _, rest = re.sub(r"^/apis?/|\?.*", "", self.path).partition("/namespaces/")
        kinds = RESOURCES.get(version, {})
        found: dict[str, Any] | None
        if rest.count("/") == 1:
            wanted = kinds[rest.split("/")[1]]
            items = [one for (kind, _), one in self.server.objects.items() if kind == wanted]
            found = {"kind": f"{wanted}List", "apiVersion": version, "items": items}
        elif rest:
            _, resource, name = rest.split("/")
            found = self.server.objects.get((kinds[resource], name))
        else:
            resources = [{"name": name, "kind": kind, "namespaced": True} for name, kind in kinds.items()]
            found = {"kind": "APIResourceList", "groupVersion": version, "resources": resources}
        self.send_response(200 if found else 404)
        self.send_header("Content-Type", "application/json")
        self.end_headers()
        self.wfile.write(json.dumps(found or {"apiVersion": "v1", "kind": "Status", "reason": "NotFound", "code": 404}).encode())

    def log_message(self, *_: object) -> None:
        pass


def data_of(document: str) -> dict[str, str]:
    """The `data` of a rendered ConfigMap or Secret."""
    entries = re.findall(r"^  ([\w.]+): (.*)((?:\n(?:    .*)?$)*)", document.partition("\ndata:\n")[2], flags=re.MULTILINE)
    return {name: block if line == "|" else json.loads(line) if line.startswith('"') else line for name, line, block in entries}


@contextlib.contextmanager
def api_server() -> Iterator[ApiServer]:
    with tempfile.TemporaryDirectory() as folder, ApiServer(pathlib.Path(folder) / "kubeconfig") as server:
        threading.Thread(target=server.serve_forever, args=[0.05], daemon=True).start()
        try:
            yield server
        finally:
            server.shutdown()


def check_steps(server: ApiServer) -> None:
    """The steps are allowed, none before the last is complete, and they keep the secret that the first has made."""
    server.install("")
    secrets = set()
    for number, settings in enumerate(STEPS):
        hook = server.upgrade(settings).partition("helm.sh/hook: pre-upgrade")[2].partition("\n---\n")[0]
        secrets.add(server.objects["Secret", "semel-node"]["data"]["secret"])
        # The hook calls the cluster as it was before.
        if ("semel-node" in hook, "SEMEL_TLS__DIR" in hook) != (number > 0, number > 0):
            fail(f"the hook before step {number + 1} has the wrong credentials:\n{hook}")
    if len(secrets) != 1:
        fail("an upgrade has made another node secret")
    server.objects["Deployment", "semel-group-coordinator"]["status"]["updatedReplicas"] = 2
    server.render(STEPS[-2], "has not replaced every group-coordinator")


def check_principals(server: ApiServer) -> None:
    """A principal that leaves the values is applied without rules, until a hook has done that."""
    def applied(*users: str, has_hooks: bool = True) -> dict[str, int]:
        rules = [f"acls.principals.User:{user}[0].{part}" for user in users for part in ("topic=orders", "operations={read}")]
        server.upgrade(",".join([ACLS, *rules]), has_hooks=has_hooks)
        file = json.loads(server.objects["ConfigMap", "semel-acls"]["data"]["acls.json"])
        return {principal.removeprefix("User:"): len(acls) for principal, acls in file.items()}

    server.objects.clear()
    seen = [applied("a", "b"), applied("a", has_hooks=False), applied("a"), applied("a"), applied()]
    if seen != [{"a": 1, "b": 1}, {"a": 1, "b": 0}, {"a": 1, "b": 0}, {"a": 1}, {"a": 0}]:
        fail(f"the wrong principals are applied: {seen}")


def check_conflicts(server: ApiServer) -> None:
    """Under server-side apply no upgrade changes a field that another manager has set. procedures.py has the real API server's word."""
    def replicas(settings: str) -> str:
        deployment = server.render(settings).partition("kind: Deployment\nmetadata:\n  name: semel-group-coordinator")[2]
        return deployment.partition("\nspec:\n")[2].partition("  strategy:")[0].strip()

    def take(kind: str, name: str, manager: str, spec: dict[str, Any], fields: dict[str, Any]) -> None:
        taken = server.objects[kind, name]
        taken["spec"].update(spec)
        entry = {"manager": manager, "operation": "Update", "fieldsV1": {"f:spec": fields}}
        taken["metadata"].update(managedFields=[entry], annotations={"semel/replicas": "2"})

    autoscaled, forced = "groupCoordinator.autoscaling.enabled=true", "forceConflicts=1"
    server.install("")
    take("Deployment", "semel-group-coordinator", "kubectl", {"replicas": 4}, {"f:replicas": {}})
    seen = [replicas(""), replicas(autoscaled)]
    server.objects["StatefulSet", "semel-broker"]["metadata"]["managedFields"] = [{"manager": "helm", "operation": "Apply"}]
    seen += [replicas(""), replicas(autoscaled), replicas("groupCoordinator.replicas=4"), replicas(forced)]
    if seen != ["replicas: 2", "replicas: 4", "replicas: 4", "", "replicas: 4", "replicas: 2"]:
        fail(f"the wrong numbers follow `kubectl scale`: {seen}")
    server.render("groupCoordinator.replicas=3", "kubectl has set spec.replicas of semel-group-coordinator to 4, and the values have 3")
    take("PersistentVolumeClaim", "data-semel-controller-3", "kube-controller-manager",
         {"resources": {"requests": {"storage": "2Gi"}}}, {"f:resources": {"f:requests": {"f:storage": {}}}})
    server.render("controller.storage.size=4Gi", "of data-semel-controller-3 to 2Gi, and the values have 4Gi")
    server.render(f"controller.storage.size=4Gi,{forced}")
    server.render("controller.storage.size=4Gi,forceConflicts=2", "--force-conflicts --set forceConflicts=1")
    server.render("broker.storage.size=30Gi")


def check_notes(server: ApiServer) -> None:
    """An installation says that the voter list is still there, and warns if it serves existing volumes without protections."""
    voters, unprotected = "initial voter list", "existing volumes without"
    with tempfile.TemporaryDirectory() as folder:
        # `helm template` does not print the notes, so a copy of the chart renders them as an object.
        copy = pathlib.Path(shutil.copytree(chart.CHART, f"{folder}/semel"))
        (copy / "templates/notes.yaml").write_text('notes: {{ include (print .Template.BasePath "/NOTES.txt") . | toJson }}')

        def notes(*words: str) -> str:
            live = "--dry-run=server", f"--kubeconfig={server.kubeconfig}"
            return str(chart.helm("template", "semel", copy, chart.KUBERNETES, *live, "--show-only=templates/notes.yaml", *words))

        server.objects.clear()
        first = notes()
        server.install("")
        upgraded = notes("--is-upgrade")
        if voters not in first or voters in upgraded or unprotected in first + upgraded:
            fail(f"wrong notes of an installation and its upgrade:\n{first}{upgraded}")
        server.objects = {key: one for key, one in server.objects.items() if key[0] == "PersistentVolumeClaim"}
        bare, secured = notes(), notes(f"--set={TLS},{ACLS},users.secretName=users")
        if f"{unprotected} `tls`, `nodes`, logins, `acls`." not in bare or unprotected in secured:
            fail(f"wrong notes of installations on retained volumes:\n{bare}{secured}")


def check() -> None:
    with api_server() as server:
        for running, settings, refusal in REFUSED:
            server.install(running)
            server.render(settings, refusal)
        check_steps(server)
        check_principals(server)
        check_conflicts(server)
        check_notes(server)
    print(f"kube: chart: {len(STEPS)} steps close a running cluster, {len(REFUSED)} upgrades refused by name")
