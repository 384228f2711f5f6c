"""A release loses all of its volumes and comes back from its backup in MinIO, by the steps of docs/how-to/kubernetes.md."""
import json
import pathlib
import shutil
import tempfile
from typing import Any

from . import access, chart, cluster, runs, tools
from .cluster import Cluster
from .tools import fail

ACCESS_KEY, SECRET_KEY = "semel-test", "semel-test-secret"
BUCKET = "semel"
STORE = {"url": f"s3://{BUCKET}/drill", "endpoint": "http://minio:9000", "region": "us-east-1", "credentialsSecretName": "store-keys"}
TOPICS = {"plain": {"retention.ms": "30d"}, "tiered": {"remote.storage.enable": "true", "local.retention.ms": "1s"}}
PARTITIONS, BATCH = 3, 100
GROUP = "billing"
VALUES = access.values(
    objectStore=STORE, backup={"interval": "2s", "retention": "30d"},
    topics=[{"name": name, "partitions": PARTITIONS, "config": config} for name, config in TOPICS.items()],
    broker={"settings": {"log.retention.check.interval.ms": "1s"}},
    spread={"nodes": "preferred"}, transactionCoordinator={"replicas": 1}, groupCoordinator={"replicas": 1},
    # For `semel backup list`.
    toolbox={"extraVolumes": [{"name": "keys", "secret": {"secretName": "store-keys"}}],
             "extraVolumeMounts": [{"name": "keys", "mountPath": "/etc/keys"}]})
OLD = *VALUES, "--set=broker.replicas=2,controller.replicas=1"
NEW = *VALUES, "--set=broker.replicas=3,controller.replicas=3"


def build_store_image(found: Cluster) -> None:
    program = tools.tool("minio") or fail("the store needs MinIO: scripts/tools minio")
    with tempfile.TemporaryDirectory() as folder:
        shutil.copy(program, folder)
        pathlib.Path(folder, "Dockerfile").write_text('FROM scratch\nCOPY minio /\nENTRYPOINT ["/minio"]\n')
        tools.run(cluster.local_script(), "image", cluster.LOCAL, found.image("minio"), folder)


def start_store(found: Cluster) -> None:
    variables = {"MINIO_ROOT_USER": ACCESS_KEY, "MINIO_ROOT_PASSWORD": SECRET_KEY, "HOME": "/tmp",
                 "MINIO_UPDATE": "off", "MINIO_BROWSER": "off", "MINIO_CALLHOME_ENABLE": "off"}
    container = {
        "name": "minio", "image": found.image("minio"), "args": ["server", "--quiet", "/data"],
        "env": [{"name": name, "value": value} for name, value in variables.items()],
        "readinessProbe": {"httpGet": {"path": "/minio/health/cluster", "port": 9000}, "periodSeconds": 1},
        "securityContext": {"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}},
        # A subPath creates its folder, which MinIO takes for a bucket.
        "volumeMounts": [{"name": "data", "mountPath": "/data"}, {"name": "data", "mountPath": "/bucket", "subPath": BUCKET},
                         {"name": "home", "mountPath": "/tmp"}]}
    spec = {"containers": [container], "volumes": [{"name": name, "emptyDir": {}} for name in ("data", "home")],
            "securityContext": {"runAsNonRoot": True, "runAsUser": 65532, "fsGroup": 65532, "seccompProfile": {"type": "RuntimeDefault"}}}
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "minio", "labels": {"app": "minio"}}, "spec": spec}
    found.wait("the namespace's service account", lambda: found.get("serviceaccounts")["items"], 60)
    found.kubectl("create", "--filename=-", input=json.dumps(pod))
    found.kubectl("expose", "pod/minio", "--port=9000")
    found.kubectl("create", "secret", "generic", "store-keys",
                  f"--from-literal=credentials=AWS_ACCESS_KEY_ID={ACCESS_KEY}\nAWS_SECRET_ACCESS_KEY={SECRET_KEY}\n")
    found.wait("MinIO to serve", lambda: runs.is_ready(found.get("pod/minio")), 120)


def ask(found: Cluster, *words: str) -> Any:
    """A command's JSON, whatever its exit code; None if it prints none."""
    return json.loads(found.kubectl("exec", "deploy/semel-toolbox", "--", "semel", *words, "--output=json", check=False).stdout or "null")


def records(topic: str, batches: list[str]) -> list[tuple[int, int, str]]:
    """Partition, offset and value of each record in a topic that has got these batches."""
    return [(partition, place * BATCH + number, f"{topic}-{batch}-{partition}-{number}")
            for partition in range(PARTITIONS) for place, batch in enumerate(batches) for number in range(BATCH)]


def produce(found: Cluster, batch: str) -> None:
    for topic in TOPICS:
        lines = "\n".join(json.dumps({"partition": partition, "value": value}) for partition, _, value in records(topic, [batch]))
        found.kubectl("exec", "--stdin", "deploy/semel-toolbox", "--", "semel", "produce", topic, "--json", input=lines)


def await_tiered(found: Cluster, end: int) -> None:
    def have_left() -> bool:
        topics = ask(found, "topic", "describe", "tiered")
        return bool(topics) and all((one.get("tiered") or {}).get("local_start_offset") == end for one in topics[0]["partitions"])
    found.wait(f"the tiered records before offset {end} to leave the disks", have_left, 180)


def await_cut(found: Cluster, other_than: str = "") -> tuple[str, int]:
    """The cluster id and number of a cut that has all that is written by now."""
    settings = f"--set=semel.object.store.endpoint={STORE['endpoint']}", "--set=semel.object.store.credentials.file=/etc/keys/credentials"

    def cuts(first: int) -> list[tuple[str, int]]:
        listed = ask(found, "backup", "list", f"--from={STORE['url']}", *settings) or []
        return [(one["cluster_id"], one["cut"]) for one in listed if one["cluster_id"] != other_than and one["cut"] >= first]
    _, newest = max(found.wait("a cut", lambda: cuts(0), 180))
    # The next one may have begun already.
    later: list[tuple[str, int]] = found.wait("two more cuts", lambda: cuts(newest + 2), 180)
    return max(later)


def check(found: Cluster, when: str, batches: list[str], retention: str) -> None:
    def is_healthy() -> bool:
        health = ask(found, "cluster", "health")
        # A volume may be a folder on a node's own disk, however full that is.
        return bool(health) and all(one["cause"] == "disk_nearly_full" for one in health["causes"])
    found.wait(f"the cluster to be healthy {when}", is_healthy, 180)
    for topic in TOPICS:
        lines = runs.semel(found, "consume", topic, "--exit-at-end", "--json").splitlines()
        read = sorted((one["partition"], one["offset"], one["value"]) for one in map(json.loads, lines))
        if read != (expected := records(topic, batches)):
            fail(f"{when} {topic} has {len(read)} of {len(expected)} records, and differs in {sorted(set(read) ^ set(expected))[:10]}")
    group = json.loads(runs.semel(found, "group", "describe", GROUP, "--output=json"))
    if [one["committed"] for one in group["partitions"]] != [BATCH] * PARTITIONS * len(TOPICS):
        fail(f"{when} the group must be at offset {BATCH} in every partition: {group}")
    if (value := runs.semel(found, "config", "get", "retention.ms", "--topic=plain").strip()) != retention:
        fail(f"{when} retention.ms must be {retention}, not {value}")


def back_up(found: Cluster) -> tuple[str, int]:
    """The cut to restore. Later ones have more records and other group offsets."""
    runs.install(found, *OLD)
    consume = "consume", *TOPICS, f"--group={GROUP}", "--exit-at-end"
    produce(found, "read")
    runs.semel(found, *consume)
    produce(found, "unread")
    await_tiered(found, 2 * BATCH)
    cut = await_cut(found)
    produce(found, "late")
    runs.semel(found, *consume)
    await_cut(found)
    return cut


def run(found: Cluster) -> None:
    found.namespace += "-restore"
    if found.node_words:
        build_store_image(found)
    with runs.namespace(found):
        start_store(found)
        cluster_id, cut = back_up(found)
        found.helm("uninstall", "semel", "--wait")
        found.wait("all pods but MinIO to end", lambda: len(found.get("pods")["items"]) == 1, 240)
        found.kubectl("delete", "pvc", "--all", "--timeout=2m")

        restore = {"name": "drill-1", "clusterId": cluster_id, "cut": cut, "replicationFactor": 3}
        seconds = runs.install(found, *NEW, *access.values(restore=restore))
        check(found, "after the restore", ["read", "unread"], retention="-1")
        produce(found, "new")
        runs.refused(found, "remove the restore values")

        found.helm("upgrade", "semel", chart.CHART, "--wait", "--timeout=10m", *found.image_settings(), *NEW)
        if any("initContainers" in one["spec"] for one in found.get("pods", "--selector=apps.kubernetes.io/pod-index")["items"]):
            fail("a pod still has the container `restore` after the upgrade")
        await_tiered(found, 3 * BATCH)
        await_cut(found, other_than=cluster_id)
        check(found, "after the upgrade", ["read", "unread", "new"], retention="2592000000")
    print(f"kube: a backup of 2 brokers serves on 3 new ones {seconds:.0f} s after `helm install`, with the cut's records and offsets")
