"""Who can reach a release without a login: a new one is closed, and one from the 0.1 chart keeps its policy until its owner chooses."""
import subprocess

from . import manifests, released, upgrades
from .tools import ROOT, fail

REGISTRY = "schemaRegistry.enabled=true"
LOGINS = "nodes.secretName=node,users.secretName=users"
ANYBODY, LABELLED, NAMED = "anybody", "labelled pods", "named peers"
# Values of a new release; who reaches Kafka and the registry; what the nodes are told is open.
NEW = [
    ("", LABELLED, "*,PLAINTEXT"),
    ("begun=false,networkPolicy.open=false", LABELLED, "*,PLAINTEXT"),
    ("begun=true,networkPolicy.open=false", LABELLED, "*,PLAINTEXT"),
    ("tls.secretName=tls,nodes.secretName=node", LABELLED, "*,SSL"),
    ("networkPolicy.open=true", ANYBODY, "*,PLAINTEXT"),
    ("networkPolicy.clients[0].ipBlock.cidr=10.0.0.0/8", NAMED, "*,PLAINTEXT"),
    (LOGINS, ANYBODY, ""),
]
# Of a release that the last chart has installed.
EARLIER = ["", "broker.external.enabled=true", "tls.secretName=tls,users.secretName=users", "begun=true"]


def policies(objects: manifests.Objects) -> dict[str, object]:
    return {name: one["spec"] for (kind, name), one in objects.items() if kind == "NetworkPolicy"}


def admitted(objects: manifests.Objects) -> set[str]:
    """Who reaches the ports of Kafka and of the registry."""
    found = set()
    for component, port in ("broker", 9092), ("registry", 8081):
        rules = objects["NetworkPolicy", f"semel-{component}"]["spec"]["ingress"]
        peers = str(next(rule for rule in rules if rule["ports"] == [{"port": port}]).get("from", ""))
        found.add(LABELLED if "semel-client" in peers else NAMED if peers else ANYBODY)
    return found


def declared(objects: manifests.Objects) -> set[str]:
    """The values of semel.open.listeners in the nodes' files."""
    files = [str(objects["ConfigMap", f"semel-{node}"]["data"]) for node in manifests.NODES]
    return {file.partition('"semel.open.listeners" = "')[2].partition('"')[0] for file in files}


def expect(what: str, objects: manifests.Objects, who: str, names: str) -> None:
    if (admitted(objects), declared(objects)) != ({who}, {names}):
        fail(f"{what} must admit {who} and declare {names!r}: it admits {admitted(objects)} and declares {declared(objects)}")


def check() -> None:
    subprocess.run([ROOT / "scripts/tools", "lastrelease"], check=True)
    with upgrades.api_server() as server:
        for settings, who, names in NEW:
            server.objects.clear()
            for step in "the installation", "an upgrade":
                expect(f"{step} with {settings!r}", manifests.parse(server.upgrade(f"{REGISTRY},{settings}")), who, names)
        for settings in EARLIER:
            server.objects.clear()
            before = policies(manifests.parse(server.upgrade(f"{REGISTRY},{settings}", folder=released.RELEASED_CHART)))
            if "begun" in settings:
                server.objects.clear()
            for _ in range(2):
                after = manifests.parse(server.upgrade(f"{REGISTRY},{settings}"))
                if policies(after) != before or declared(after) != {""}:
                    fail(f"an upgrade of the last release with {settings!r} has changed its network policies, or has chosen for its owner")
        expect("a chosen upgrade", manifests.parse(server.upgrade(f"{REGISTRY},networkPolicy.open=false")), LABELLED, "*,PLAINTEXT")
        expect("an upgrade that omits the choice", manifests.parse(server.upgrade(REGISTRY)), LABELLED, "*,PLAINTEXT")
    print(f"kube: chart: {len(NEW)} new releases admit whom they should, and {len(EARLIER)} earlier ones keep their network policies")
