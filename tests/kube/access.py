"""An installation with logins and ACLs, as its clients see it."""
import base64
import json
import subprocess
import tempfile
from typing import Any

from . import secrets
from .cluster import Cluster
from .tools import fail, run, skip, tool

NODE_PORT = 31292
LISTENERS = [
    {"name": "internal", "port": 9093, "protocol": "SASL_SSL", "mechanisms": ["SCRAM-SHA-512"]},
    {"name": "external", "port": 9094, "protocol": "SASL_SSL", "mechanisms": ["PLAIN"], "external": True},
]
RULES = {f"User:{secrets.USER}": [{"topic": "granted", "operations": ["read", "write"]}]}


def values(**named: Any) -> tuple[str, ...]:
    """Helm's arguments for these values."""
    return tuple(f"--set-json={name}={json.dumps(value)}" for name, value in named.items())


# All but the ACLs.
LOGINS = (*secrets.SETTINGS, f"--set=broker.external.enabled=true,broker.external.port={NODE_PORT}",
          *values(listeners=LISTENERS, topics=[{"name": "granted"}, {"name": "hidden"}]))
SETTINGS = (*LOGINS, *values(acls={"enabled": True, "principals": RULES}))


def as_user(found: Cluster, *words: str, password: str = secrets.PASSWORD) -> subprocess.CompletedProcess[str]:
    """The toolbox's command line, with a user's login in place of the node secret."""
    login = "semel", f"--user={secrets.USER}", "--password-file=/dev/stdin"
    done: subprocess.CompletedProcess[str] = found.kubectl(
        "exec", "--stdin", "deploy/semel-toolbox", "--", *login, *words, input=password, check=False)
    return done


def check_kafka(found: Cluster) -> None:
    """Each listener takes its mechanism, names the brokers by its own addresses, and hides a topic."""
    if not found.node_words or not (kcat := tool("kcat")):
        skip("the Kafka listeners are tried only on the local cluster, and with kcat")
        return
    with tempfile.NamedTemporaryFile() as authority:
        authority.write(base64.b64decode(found.get("secret", "certificate")["data"]["ca.crt"]))
        authority.flush()
        for service, port, mechanism, told in [
            ("semel", 9093, "SCRAM-SHA-512", {"9093"}),
            ("semel-external", 9092, "PLAIN", {str(NODE_PORT + 1 + broker) for broker in range(3)}),
        ]:
            # The certificate does not have the Services' addresses.
            settings = ("security.protocol=SASL_SSL", f"ssl.ca.location={authority.name}", "ssl.endpoint.identification.algorithm=none",
                        f"sasl.mechanism={mechanism}", f"sasl.username={secrets.USER}", f"sasl.password={secrets.PASSWORD}")
            address = f"{found.get('service', service)['spec']['clusterIP']}:{port}"
            metadata = json.loads(run(*found.node_words, kcat, "-b", address, "-L", "-J", "-m", "30", *(f"-X{one}" for one in settings)))
            ports = {broker["name"].rpartition(":")[2] for broker in metadata["brokers"]}
            if ports != told or [topic["topic"] for topic in metadata["topics"]] != ["granted"]:
                fail(f"{service} must name the ports {told} and the topic granted: {metadata}")


def check(found: Cluster) -> None:
    """The user may do what RULES say and nothing else, on both protocols."""
    listed = as_user(found, "topic", "list")
    if "granted" not in listed.stdout or "hidden" in listed.stdout:
        fail(f"{secrets.USER} must see one topic:\n{listed.stdout}{listed.stderr}")
    if as_user(found, "topic", "delete", "--yes", "granted").returncode == 0:
        fail(f"{secrets.USER} has deleted a topic")
    if as_user(found, "whoami", password="wrong").returncode == 0:
        fail("a wrong password was taken")
    check_kafka(found)
