"""Logins, ACLs and quotas, on `semel dev` with TLS."""
import base64
import json
import ssl
import subprocess
import time
from collections.abc import Iterator

from tests.rig.net import HOST

from .harness import KEYS, WORK, Api, dev, last_offset, until


def openssl(command: str, data: bytes = b"") -> bytes:
    return subprocess.run(["openssl", *command.split()], input=data, cwd=WORK, capture_output=True, check=True).stdout


def encoded(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def with_token(user: str, lifetime_s: int) -> Api:
    claims = {"sub": user, "iss": "test", "aud": "semel", "exp": int(time.time()) + lifetime_s}
    text = ".".join(encoded(json.dumps(part).encode()) for part in ({"alg": "RS256", "kid": "1"}, claims))
    return Api(address, trust, Authorization=f"Bearer {text}.{encoded(openssl('dgst -sha256 -sign issuer.key', text.encode()))}")


def with_password(pair: bytes) -> Api:
    return Api(address, trust, Authorization="Basic " + base64.b64encode(pair).decode())


def operator(command: str) -> None:
    node.cli(f"--tls-dir . --node-secret-file {node.brokers[0].data}/node.secret {command}", "pencil")


def last_status(stream: Iterator[dict[str, str]]) -> int:
    def problem() -> dict | None:
        writer.post(RECORDS, "x")
        event = next(stream)
        return json.loads(event["data"]) if event.get("event") == "problem" else None
    return until("the end of the stream", problem)["status"]


NEW = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
openssl(f"{NEW} -subj /CN=ca -keyout ca.key -out ca.crt -addext keyUsage=keyCertSign")
for name in ("tls", "carol"):
    openssl(f"{NEW} -subj /CN={name} -keyout {name}.key -out {name}.crt -CA ca.crt -CAkey ca.key "
            f"-addext basicConstraints=CA:FALSE -addext subjectAltName=IP:{HOST}")
openssl("genrsa -out issuer.key 2048")
modulus = bytes.fromhex(openssl("rsa -in issuer.key -noout -modulus").decode().split("=")[1])
(WORK / "jwks.json").write_text(json.dumps({"keys": [{"kty": "RSA", "kid": "1", "e": "AQAB", "n": encoded(modulus)}]}))
node = dev({
    "sasl.enabled.mechanisms": "PLAIN,OAUTHBEARER", "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "sasl.oauthbearer.jwks.endpoint.url": (WORK / "jwks.json").as_uri(), "sasl.oauthbearer.clock.skew.seconds": 0,
    "sasl.oauthbearer.expected.issuer": "test", "sasl.oauthbearer.expected.audience": "semel",
}, "--tls-dir=.")
address = node.address("rest")
trust, certified = (ssl.create_default_context(cafile=WORK / "ca.crt") for _ in range(2))
certified.load_cert_chain(WORK / "carol.crt", WORK / "carol.key")
operator(f"topic create orders -p 2 {KEYS}")
operator("user set bob")
for rule in ("bob read", "dave read", "CN=carol read", "alice write"):
    operator(f"acl add {rule} --topic orders")
writer, bob, carol = with_token("alice", 600), with_password(b"bob:pencil"), Api(address, certified)
RECORDS = "orders/records?partition=0"
until("the ACLs", lambda: writer.open("GET", "orders").status == 200)

for stranger in (Api(address, trust), with_password(b"bob:wrong"), with_token("alice", -60)):
    stranger.post(RECORDS, "x", 401)
    stranger.get(RECORDS, 401)
writer.post("orders/batches", [{"value": "a", "partition": at} for at in (0, 1)], Idempotency_Key="k")
writer.get(RECORDS, 403)
for reader in (bob, carol):
    assert reader.get(f"{RECORDS}&wait_ms=30000")["records"][0]["value"] == "a"
    reader.post(RECORDS, "x", 403)
    reader.post("orders/batches", [{"value": "x"}], 403, Idempotency_Key="k")
    reader.get("absent", 403)

operator("queue create billing --topic orders")
for method, path in ("post", "/v1/queues/billing/receive"), ("get", "/v1/queues/billing"), ("delete", "/v1/queues/billing"):
    assert bob.checked(method, path, bob.open(method.upper(), path), 403)["code"] == "GROUP_AUTHORIZATION_FAILED"
assert bob.get("/v1/queues") == {"queues": []} and Api(address, trust).get("/v1/queues", 401)

streams = [reader.events(RECORDS) for reader in (with_token("dave", 4), bob, carol)]
assert all(last_offset(next(stream)) == 0 for stream in streams)
operator("user delete bob --yes")
operator("acl remove CN=carol --all --yes")
assert [last_status(stream) for stream in streams] == [401, 401, 403]

operator("quota set --user alice --produce 1KB")
until("the quota", lambda: writer.open("POST", f"{RECORDS}&timeout_ms=200", "x" * 100_000).status == 429)
