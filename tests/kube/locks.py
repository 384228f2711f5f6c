"""No render opens a secured cluster by accident: one render is applied over another, as by a tool that cannot look."""
import functools
import itertools

from . import manifests
from .manifests import NODES, Objects
from .tools import fail
from .upgrades import PLAIN, TLS

NODE = "nodes.secretName=node"
USERS = "users.secretName=users"
ACLS = "acls.enabled=true"
SCRAM = PLAIN.replace("PLAINTEXT", "SASL_PLAINTEXT,listeners[0].mechanisms={SCRAM-SHA-512}")
CLOSED = f"{TLS},{NODE},{USERS},{ACLS}"

# What runs, what is applied, and the nodes that must not start with it.
ACCIDENTS = [
    (CLOSED, "", NODES),
    (CLOSED, f"{NODE},{USERS},{ACLS}", NODES),
    (CLOSED, f"{TLS},{NODE},{USERS}", ("controller", "broker")),
    (CLOSED, f"{TLS},{NODE},{ACLS}", ("broker",)),
    (f"{TLS},{USERS}", TLS, ("broker",)),
    (f"{TLS},{NODE}", TLS, NODES),
    (f"{NODE},{SCRAM}", NODE, ("broker",)),
    (PLAIN.replace("PLAINTEXT", "SSL,listeners[0].tlsSecretName=own"), "", ("broker",)),
    (rf"{TLS},broker.settings.ssl\.client\.auth=required", TLS, ("broker",)),
]
# The way back that is meant.
OPENING = [
    CLOSED,
    f"{TLS},{NODE},{USERS},{ACLS},acls.mode=log,users.required=false",
    f"{PLAIN},{TLS},tls.mode=prefer,{NODE},nodes.authentication=log",
    f"{PLAIN},{TLS},tls.mode=accept",
    "",
]


@functools.cache
def render(settings: str) -> Objects:
    return manifests.render(f"--set=begun=true,schemaRegistry.enabled=true,{settings}")


def applied(running: Objects, rendered: Objects) -> Objects:
    """What exists after a sync that prunes."""
    def is_kept(one: manifests.Object) -> bool:
        notes = one["metadata"].get("annotations", {})
        by_argo = "Prune=false" in notes.get("argocd.argoproj.io/sync-options", "")
        return by_argo and notes.get("kustomize.toolkit.fluxcd.io/prune") == "disabled"
    return {key: one for key, one in running.items() if is_kept(one)} | rendered


def is_locked(pod: manifests.Object, objects: Objects) -> bool:
    containers = *pod.get("initContainers", []), *pod["containers"]
    return any("LOCKED" in str(manifests.environment(one, objects, {})) for one in containers)


def check_accident(before: str, after: str, expected: tuple[str, ...]) -> None:
    running, rendered = render(before), render(after)
    now, old, new = applied(running, rendered), manifests.pods(running), manifests.pods(rendered)
    locked = tuple(node for node in NODES if is_locked(new[node], now))
    unmounted = tuple(node for node in NODES if manifests.config_files(old[node], now) is None)
    if not locked == unmounted == expected:
        fail(f"{after!r} over {before!r} must stop {expected}: it stops the new pods of {locked}, and old ones of {unmounted}")
    if not is_locked(new["make-way"], running):
        fail(f"the hook before a sync lets {after!r} be applied over {before!r}")
    if any(is_locked(pod, applied(now, running)) for pod in old.values()):
        fail(f"{before!r} stays locked when it is applied again")


def check_opening() -> None:
    now = render(OPENING[0])
    for before, after in itertools.pairwise(OPENING):
        old, new = manifests.pods(render(before)), manifests.pods(render(after))
        is_refused = is_locked(new["make-way"], now)
        now = applied(now, render(after))
        if is_refused or any(is_locked(new[node], now) or manifests.config_files(old[node], now) is None for node in NODES):
            fail(f"the step from {before!r} to {after!r} is meant, and must stop no pod")


def check() -> None:
    for accident in ACCIDENTS:
        check_accident(*accident)
    check_opening()
    print(f"kube: chart: locks stop {len(ACCIDENTS)} renders that would open a cluster, and none of {len(OPENING) - 1} steps that mean to")
