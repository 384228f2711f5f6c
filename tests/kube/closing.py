"""A cluster without any security comes to TLS, logins and ACLs, by the steps of docs/how-to/kubernetes.md, while a bank is at work."""
import functools

from . import access, chart, registry, runs, secrets
from .cluster import Cluster
from .tools import fail

OPEN = {"name": "open", "port": 9092, "protocol": "PLAINTEXT"}
LOGGED = {"enabled": True, "mode": "log", "principals": access.RULES}
STEPS = {
    "TLS accepted, nodes logged, listeners added":
        (*access.LOGINS, *access.values(listeners=[OPEN, *access.LISTENERS]), "--set=tls.mode=accept,nodes.authentication=log"),
    "TLS preferred, nodes required": ("--set=tls.mode=prefer,nodes.authentication=required",),
    "TLS required, the open listener gone, ACLs logged":
        ("--set=tls.mode=required", *access.values(listeners=access.LISTENERS, acls=LOGGED)),
    "ACLs enforced": ("--set=acls.mode=enforce",),
}


def check_removal(found: Cluster) -> None:
    """A principal that leaves the values loses its rules. --reuse-values could not take it out."""
    found.helm("upgrade", "semel", chart.CHART, "--wait", *found.image_settings(), *access.LOGINS, "--set=acls.enabled=true")
    if secrets.USER in runs.semel(found, "acl", "list"):
        fail("a principal that has left the values still has its rules")


def run(found: Cluster) -> None:
    # The namespace of an earlier run may still be on its way out.
    found.namespace += "-close"
    with runs.namespace(found):
        secrets.make(found)
        runs.install(found, registry.ENABLED)
        registry.register(found)
        report = runs.Report(found)
        for number, (what, settings) in enumerate(STEPS.items()):
            report.under_load(what, functools.partial(runs.upgrade, found, *settings), has_tls=number > 0, has_node_secret=number > 0)
            registry.round_trip(found, "--registry-ca-file=/etc/semel-tls/ca.crt")
        access.check(found)
        registry.check_acls(found)
        check_removal(found)
        runs.uninstall(found)
