"""The chart without a cluster: what it renders, and what it refuses."""
import concurrent.futures
import difflib
import subprocess
import sys

from . import cluster
from .tools import ROOT, fail, run, skip, tool

CHART = ROOT / "helm/semel"
VALUES = CHART / "tests/values"
GOLDEN = CHART / "tests/golden"
# Helm must know for which Kubernetes it renders.
KUBERNETES = "--kube-version=1.37.0"

# What a person gets wrong, and a part of what they are told; further arguments for Helm behind it.
REFUSED = [
    ("broker.replica=5", "at '/broker': additional properties 'replica' not allowed"),
    ("broker.replicas=two", "at '/broker/replicas': got string, want integer"),
    ("controller.replicas=2", "at '/controller/replicas': value must be one of 1, 3, 5"),
    ("broker.storage.size=10", "at '/broker/storage/size': got number, want string"),
    (r"broker.settings.log\.retention\.hours={72}", "at '/broker/settings/log.retention.hours': got array, want"),
    ("ssl.enabled=true", "additional properties 'ssl' not allowed"),
    ("enabled=false", "with `condition: semel.enabled`"),
    ("fullnameOverride=" + "n" * 40, "at '/fullnameOverride': maxLength"),
    ("users.secretName=users", "needs a node identity"),
    ("users.secretName=users,tls.secretName=tls", "gRPC is a way around that: set nodes.generateSecret"),
    (r"broker.settings.sasl\.enabled\.mechanisms=SCRAM-SHA-512", "gRPC is a way around that"),
    ("broker.external.enabled=true", "would serve clients without a login"),
    ("broker.external.enabled=true,networkPolicy.enabled=false", "would serve clients without a login"),
    ("begun=false", "set networkPolicy.open to false or true"),
    ("networkPolicy.open=true,networkPolicy.clients[0].ipBlock.cidr=10.0.0.0/8", "set one of them"),
    ("replicationFactor=5", "a topic can't have more replicas than there are brokers"),
    ("minInSyncReplicas=4", "acks=all writes could never succeed"),
    ("networkPolicy.open=true,broker.external.enabled=true,broker.external.type=LoadBalancer", "set broker.external.host"),
    ("networkPolicy.open=true,broker.external.enabled=true,broker.external.type=LoadBalancer,broker.external.host=kafka.example.com",
     "of each broker, such as kafka-{id}"),
    ("broker.moveRate=50M", "at '/broker/moveRate': got string, want null or integer"),
    ("broker.rackFrom=zone", "at '/broker/rackFrom': 'zone' does not match pattern"),
    ("rest.allowedOrigins={*}", "at '/rest/allowedOrigins/0': '*' does not match pattern"),
    ("spread.zones=required", "Kubernetes v1.34.0 doesn't tell pods their zone", "--kube-version=1.34.0"),
    ("tls.mode=accept", "tls.mode needs a certificate"),
    ("tls.mode=accept,tls.secretName=tls", "the default listener would require TLS immediately"),
    ("nodes.generateSecret=true,nodes.secretName=node", "not both"),
    ("nodes.generateSecret=true,begun=false", "another secret at each render"),
    ("nodes.principals={CN=semel}", "nodes.principals needs a certificate"),
    ("nodes.authentication=log", "needs a node identity"),
    ("nodes.secretName=node," + ",".join(f"listeners[0].{one}" for one in ("name=a", "port=9092", "protocol=SSL", "clientAuth=required", "tlsSecretName=a")),
     "gRPC would accept clients without one"),
    ("console.enabled=true", "the console would accept any login"),
    ("console.enabled=true,console.login={none,scram}", "none cannot be combined with another method"),
    ("console.enabled=true,console.login={none},networkPolicy.enabled=false", "any pod could reach the console"),
    ("console.enabled=true,nodes.secretName=node", "no listener has SCRAM enabled"),
    ("acls.enabled=true", "gRPC clients could bypass every ACL"),
    (r"broker.settings.authorizer\.class\.name=x", "use the value acls.enabled"),
    ("schemaRegistry.replicas=0", "at '/schemaRegistry/replicas': minimum"),
    ("schemaRegistry.external.url=schemas:8081", "at '/schemaRegistry/external/url'"),
    ("schemaRegistry.external.url=https://schemas", "set schemaRegistry.external.caSecretName"),
    ("schemaRegistry.external.url=http://schemas,schemaRegistry.external.username=a", "and passwordSecretName, or neither"),
    ("schemaRegistry.external.caSecretName=ca", "but no url"),
    (r"schemaRegistry.enabled=true,broker.settings.semel\.schema\.registry\.url=http://a", "use the value schemaRegistry.external"),
    ("schemaRegistry.enabled=true,schemaRegistry.extraEnv[0].name=SEMEL_REST__PLAINTEXT", "the chart sets it from other values"),
    ("backup.interval=1m", "need objectStore.url"),
    ("objectStore.url=s3://key:secret@bucket", "at '/objectStore/url'"),
    ("objectStore.url=s3://bucket", "set objectStore.caSecretName"),
    ("objectStore.url=s3://bucket,objectStore.caSecretName=ca", "set either objectStore.credentialsSecretName"),
    ("objectStore.url=file:///var/lib/semel/bucket", "is not on a shared volume"),
    ("restore.cut=null", "every pod restores the same cut", f"--values={VALUES}/restore.yaml"),
    ("begun=true", "restore is only for a new release", f"--values={VALUES}/restore.yaml"),
    ("podUser.uid=0", "at '/podUser/uid': minimum"),
    ("podUser.assigned=true,podUser.gid=0", "leaves the ids to the cluster"),
    ("extraEnv[0].name=A,extraEnv[0].value=1", "at '/extraEnv/0/value': got number, want string"),
    ("extraEnv[0].name=A,extraEnv[1].name=A", "has A twice"),
    ("groupCoordinator.extraEnv[0].name=POD_IP", "extraEnv of the group-coordinator must not have POD_IP"),
    ("broker.extraEnv[0].name=SEMEL_SETTINGS__SEMEL_ACL_MODE", "the chart sets it from other values"),
    ("broker.extraVolumes[0].name=data,broker.extraVolumes[0].emptyDir.medium=Memory", "the name data is taken"),
    ("mirror.credentialsSecretName=a,extraVolumes[0].name=mirror,extraVolumes[0].emptyDir.medium=Memory", "the name mirror is taken"),
    ("extraVolumeMounts[0].name=a,extraVolumeMounts[0].mountPath=/a", "extraVolumes has no a"),
    ("extraVolumeMounts[0].mountPath=/etc/semel/,extraVolumeMounts[0].name=collector", "is taken", f"--values={VALUES}/platform.yaml"),
    ("extraVolumeMounts[0].mountPath=/var/lib/semel/broker,extraVolumeMounts[0].name=collector", "is taken",
     f"--values={VALUES}/platform.yaml"),
    ("broker.extraEnv[0].name=SEMEL_LOG_DIRS", "the chart sets it from other values"),
    ("tls.secretName=tls,nodes.secretName=node,users.required=false,"
     "listeners[0].name=a,listeners[0].port=9092,listeners[0].protocol=SSL,listeners[0].clientAuth=required", "users.required is false"),
    *((setting, answer, f"--values={VALUES}/secured.yaml") for setting, answer in [
        ("nodes.authentication=log", "gRPC clients could bypass every ACL"),
        ("acls.enabled=false", "would protect nothing"),
        ("acls=null,nodes=null", "listener internal: gRPC clients could bypass its logins"),
        ("acls.superUsers={admin}", "'admin' does not match pattern"),
        ("acls.principals.User:billing[0].group=both", "at '/acls/principals/User:billing/0'"),
        ("tls.mode=prefer,nodes.secretName=", "nodes.principals alone needs tls.mode=required"),
        ("tls.secretName=,nodes.principals=null", "listener internal: SASL_SSL needs a certificate"),
        ("listeners[0].protocol=SSL", "SSL does not use SASL mechanisms"),
        ("listeners[0].protocol=SASL_PLAINTEXT", "PLAIN sends the password"),
        ("listeners[2].clientAuth=requested", "listener MUTUAL is a way around that"),
        ("listeners[0].port=9190", "port 9190 is taken"),
        ("listeners[1].name=internal", "its name is taken"),
        ("listeners[1].external=false", "broker.external needs exactly one external listener"),
        ("listeners[1].mechanisms={PLAIN}", "no listener accepts tokens"),
        ("listeners[2].protocol=SASL_SSL", "SASL_SSL needs mechanisms"),
        ("listeners[2].protocol=PLAINTEXT", "PLAINTEXT has no certificates"),
        ("broker.external.enabled=false", "set broker.external.enabled=true"),
        ("users.required=false", "users.required is false"),
        ("oidc.caSecretName=", "the images have no CAs"),
        ("console.login={none}", "gRPC requires authentication: use scram or oidc"),
        ("console.url=", "needs console.oidc.clientId, console.url"),
        ("console.oidc.secretName=", "clientAuth needs console.oidc.secretName"),
        ("console.oidc.logoutUrl=https://login.example.com/logout", "set only one of"),
        ("oidc.issuer=", "OAUTHBEARER needs oidc.issuer"),
        (r"broker.settings.sasl\.enabled\.mechanisms=", "use the value listeners"),
    ]),
]


def helm(*words, **options):
    return run(cluster.helm_program(), *words, **options)


def render(values, folder=CHART, *words):
    return helm("template", "semel", folder, KUBERNETES, "--namespace=log", f"--values={values}", *words)


def write_golden():
    GOLDEN.mkdir(exist_ok=True)
    for values in sorted(VALUES.glob("*.yaml")):
        (GOLDEN / values.name).write_text(render(values))


def check_addresses():
    """Who keeps data is found by a name that outlives its pod, also before it is ready, and goes away one at a time."""
    for role in ("broker", "controller"):
        made = helm("template", "semel", CHART, KUBERNETES, f"--show-only=templates/{role}.yaml")
        if "status.podIP" in made:
            fail(f"a {role} is told its pod's address, which the next pod does not have")
        for wanted in ("publishNotReadyAddresses: true", "maxUnavailable: 1"):
            if wanted not in made:
                fail(f"{role}s lack {wanted}")


def check_quoting() -> None:
    """Names that look like Booleans or numbers remain strings."""
    names = "fullnameOverride=yes,tls.issuer.name=012,tls.secretName=012,broker.storage.storageClass=012,broker.priorityClassName=012"
    made = helm("template", "semel", CHART, KUBERNETES, f"--values={VALUES / 'everything.yaml'}", "--set-string", names)
    for line in made.splitlines():
        if {"yes", "012"} & {word.strip("[]{},") for word in line.split()}:
            fail(f"a name is not quoted: {line.strip()}")


def check_refused(setting, answer, *words):
    done = helm("template", "semel", CHART, KUBERNETES, "--set", setting, *words, check=False)
    if not done.returncode or answer not in done.stderr:
        fail(f"--set {setting} must be refused with {answer!r}, and this is said:\n{done.stderr or 'nothing'}")


def lint():
    for values in sorted(VALUES.glob("*.yaml")):
        helm("lint", CHART, "--strict", KUBERNETES, f"--values={values}")
        golden = GOLDEN / values.name
        expected = golden.read_text() if golden.exists() else ""
        made = render(values)
        if made != expected:
            names = str(golden.relative_to(ROOT)), "rendered now"
            sys.stdout.writelines(difflib.unified_diff(expected.splitlines(True), made.splitlines(True), *names))
            fail("the chart renders something else; if that is right: scripts/kube golden")
    check_addresses()
    check_quoting()
    # As a key whose entries are commented out.
    helm("template", "semel", CHART, KUBERNETES, "--set=groupCoordinator.settings=null,transactionCoordinator.settings=null,users.required=null")
    with concurrent.futures.ThreadPoolExecutor(4) as pool:
        list(pool.map(lambda case: check_refused(*case), REFUSED))
    subprocess.run([ROOT / "scripts/dashboards", "--check"], check=True)
    if promtool := tool("promtool"):
        run(promtool, "check", "rules", CHART / "alerts.yaml")
        run(promtool, "test", "rules", CHART / "tests/alerts.yaml")
    else:
        skip("without promtool (see above) the alert rules are not checked")
    print(f"kube: chart: {len(list(VALUES.glob('*.yaml')))} renders as they should be, {len(REFUSED)} mistakes refused by name")
