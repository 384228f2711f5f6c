"""What other platforms need of a render: their own ids, the user's variables and volumes, and Helm 4."""
import os

from . import chart, cluster, manifests
from .tools import fail, run, skip

PLATFORM = f"--values={chart.VALUES}/platform.yaml"
OPENSHIFT = "--api-versions=security.openshift.io/v1"
# Helm's arguments, and the user, group and fsGroup of every pod.
IDS = [
    ([], (65532, 65532, 65532)),
    ([OPENSHIFT], (None, None, None)),
    (["--set=podUser.assigned=true"], (None, None, None)),
    ([OPENSHIFT, "--set=podUser.assigned=false"], (65532, 65532, 65532)),
    ([OPENSHIFT, "--set-json=podUser.uid=1000680000,podUser.gid=0"], (1000680000, 0, 1000680000)),
]


def check_ids() -> None:
    for words, expected in IDS:
        objects = manifests.render("--set=begun=true,console.enabled=true,console.login={none},schemaRegistry.enabled=true", *words)
        for name, pod in manifests.pods(objects).items():
            context = pod["securityContext"]
            if tuple(context.get(key) for key in ("runAsUser", "runAsGroup", "fsGroup")) != expected or not context["runAsNonRoot"]:
                fail(f"with {words}, {name} must have the ids {expected}: {context}")


def check_extras() -> None:
    """The top level reaches each pod that stays, and a component's own entries only that one."""
    objects = manifests.render(PLATFORM)
    pods = manifests.pods(objects)
    for name in *manifests.NODES, "console", "toolbox":
        container = pods[name]["containers"][0]
        variables = manifests.environment(container, objects, {"spec.nodeName": "node1"})
        volumes = {volume["name"] for volume in pods[name]["volumes"]}
        paths = {mount["mountPath"] for mount in container["volumeMounts"] if mount["name"] in volumes}
        own = ("always_on", "k8s.node.name=node1,note={{ text }}") if name == "broker" else ("always_off", None)
        if (variables["OTEL_TRACES_SAMPLER"], variables.get("OTEL_RESOURCE_ATTRIBUTES")) != own or len(variables) != len(container["env"]):
            fail(f"{name} has the wrong variables: {container['env']}")
        if container["envFrom"][0] != {"secretRef": {"name": "collector-token"}}:
            fail(f"{name} lacks extraEnvFrom: {container['envFrom']}")
        if "/etc/collector" not in paths or ("/exports" in paths) != (name == "toolbox"):
            fail(f"{name} has the wrong volumes: {paths}")


def check_helm4() -> None:
    if not (helm := cluster.helm4_program(may_build=os.environ.get("CI") == "true")):
        skip("without Helm 4 (scripts/tools helm4) the chart is rendered by Helm 3 alone")
        return
    for values in sorted(chart.VALUES.glob("*.yaml")):
        run(helm, "lint", chart.CHART, "--strict", chart.KUBERNETES, f"--values={values}")
        made = run(helm, "template", "semel", chart.CHART, chart.KUBERNETES, "--namespace=log", f"--values={values}")
        # The two differ in the empty lines between objects.
        if list(filter(None, made.splitlines())) != list(filter(None, (chart.GOLDEN / values.name).read_text().splitlines())):
            fail(f"Helm 4 renders {values.name} otherwise than Helm 3")


def check() -> None:
    check_ids()
    check_extras()
    check_helm4()
    print(f"kube: chart: {len(IDS)} choices of ids, and extra variables and volumes, reach every pod")
