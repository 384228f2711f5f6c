"""Each kind of login, on a node that is secured as docs/how-to/secure-cluster.md says, and also accepts tokens."""
import base64
import json
import subprocess
import time
from pathlib import Path

import semel

from tests.rig.cluster import Cluster
from tests.rig.presets import QUICK_SETTINGS
from tests.rig.shapes import Dev
from tests.rig.wait import until

from .queues import raises

SECURITY = {
    "semel.node.principals": "CN=semel-node", "sasl.enabled.mechanisms": "SCRAM-SHA-512,SCRAM-SHA-256,OAUTHBEARER",
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer", "connection.failed.authentication.delay.ms": 0,
    "sasl.oauthbearer.expected.issuer": "issuer", "sasl.oauthbearer.expected.audience": "semel", "sasl.oauthbearer.clock.skew.seconds": 0,
}
# The subject of the client certificate. SCRAM must escape it.
USER, PASSWORD = "CN=shop", "pen,cil é"


def run(folder: Path, programs: Path) -> None:
    make_keys(folder)
    settings = QUICK_SETTINGS | SECURITY | {"sasl.oauthbearer.jwks.endpoint.url": (folder / "keys.json").as_uri()}
    with Cluster(folder, Dev(flags=["--no-console", f"--tls-dir={folder}"]), settings, programs) as node:
        node.login = [f"--tls-dir={folder}"]
        node.semel("user", "set", USER, stdin=PASSWORD)
        node.semel("acl", "add", USER, "all", "--prefixed", "--topic=shop.", "--group=shop.")
        node.semel("topic", "create", "shop.orders", "shop.invoices", "salaries")
        tls = semel.Tls(ca=folder / "ca.crt")
        logins = [semel.Password(USER, PASSWORD, mechanism) for mechanism in ("SCRAM-SHA-512", "SCRAM-SHA-256", "PLAIN")]
        for login in [*logins, semel.Token(token(folder, 600))]:
            with semel.Client(node.grpc, tls=tls, login=login) as client:
                client.create_queue("shop.billing", "shop.orders")
                work_once(client)
        with semel.Client(node.grpc, tls=semel.Tls(tls.ca, folder / "shop.crt", folder / "shop.key", "localhost")) as client:
            with raises(semel.Error, "GROUP_AUTHORIZATION_FAILED"):
                client.work("payroll", print)
            with raises(semel.Error, "TOPIC_AUTHORIZATION_FAILED"):
                client.publish("salaries", 1)
            work_once(client)
        for login in None, semel.Password(USER, "wrong"), semel.Token(token(folder, -60)):
            with semel.Client(node.grpc, tls=tls, login=login) as client, raises(semel.Error, "SASL_AUTHENTICATION_FAILED"):
                client.work("shop.billing", print)
        with raises(ValueError, "use TLS"):
            semel.Client(node.grpc, login=logins[2])
        with semel.Client(node.grpc, tls=semel.Tls(tls.ca, server_name="other"), request_timeout=0.5) as client, raises(semel.Error):
            client.publish("shop.orders", 1)
        outlast_a_token(node, tls)
        until("an invoice for each order", lambda: node.semel(
            "consume", "shop.invoices", "--exit-at-end", "--isolation=committed").count("invoice!") == 6)


def work_once(client: semel.Client, seconds: float = 0) -> None:
    def bill(job: semel.Job) -> semel.Record:
        client.stop()
        assert not job.cancelled.wait(seconds)
        return semel.Record("shop.invoices", "invoice!")

    client.publish("shop.orders", 1)
    client.work("shop.billing", bill)


def outlast_a_token(node: Cluster, tls: semel.Tls) -> None:
    calls = []

    def renew() -> str:
        calls.append(None)
        if len(calls) == 1:
            raise OSError("the provider is down")
        return token(node.folder, 2 if len(calls) == 2 else 600)

    with semel.Client(node.grpc, tls=tls, login=semel.Token(renew)) as client:
        work_once(client, 2)
    assert len(calls) == 3, calls


def openssl(folder: Path, words: str, stdin: bytes = b"") -> bytes:
    return subprocess.run(["openssl", *words.split()], cwd=folder, input=stdin, capture_output=True, check=True).stdout


def encode(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


def make_keys(folder: Path) -> None:
    new = "req -x509 -newkey rsa:2048 -noenc"
    leaf = f"{new} -CA ca.crt -CAkey ca.key -addext basicConstraints=CA:FALSE"
    openssl(folder, f"{new} -subj /CN=semel-ca -keyout ca.key -out ca.crt")
    openssl(folder, f"{leaf} -subj /CN=semel-node -keyout tls.key -out tls.crt -addext subjectAltName=DNS:localhost,IP:127.0.0.1")
    openssl(folder, f"{leaf} -subj /{USER} -keyout shop.key -out shop.crt")
    modulus = bytes.fromhex(openssl(folder, "rsa -in ca.key -noout -modulus").decode().partition("=")[2])
    (folder / "keys.json").write_text(json.dumps({"keys": [{"kty": "RSA", "kid": "1", "n": encode(modulus), "e": "AQAB"}]}))


def token(folder: Path, lifetime_s: int) -> str:
    claims = {"iss": "issuer", "aud": "semel", "sub": USER, "exp": int(time.time()) + lifetime_s}
    signed = ".".join(encode(json.dumps(part).encode()) for part in ({"alg": "RS256", "kid": "1"}, claims))
    return f"{signed}.{encode(openssl(folder, 'dgst -sha256 -sign ca.key', signed.encode()))}"
