"""A versioned MinIO bucket behind a gateway, which knows the keys, counts the requests and has the store's bad days."""
import http.client
import re
from collections import Counter
from contextlib import closing
from pathlib import Path
from urllib.parse import parse_qsl, quote, urlencode

from tests.rig import CheckError
from tests.rig.minio import BUCKET, REGION, Minio, signed_headers
from tests.rig.proxy import Handler, Proxy

READER = "reader"
VERSIONING = b"<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"
DENIED = b"<Error><Code>AccessDenied</Code></Error>"


class Gateway(Proxy):
    def __init__(self, upstream: str, seed: int) -> None:
        self.writers: set[str] = set()
        self.requests: Counter[str] = Counter()
        self.downloaded = self.deleted_claims = 0
        super().__init__(upstream, seed=seed, handler=SigningHandler)


class SigningHandler(Handler):
    """Signs each request anew, as MinIO would refuse the stepped clock's time."""

    server: Gateway

    def forward(self, body: bytes) -> tuple[int, dict[str, str], bytes]:
        gateway, (path, _, query) = self.server, self.path.partition("?")
        key = re.findall(r"Credential=([^/]*)", self.headers.get("Authorization", ""))
        if not set(key) & (gateway.writers | ({READER} if self.command == "GET" else set())):
            return 403, {"Content-Length": str(len(DENIED))}, DENIED
        query = urlencode(sorted(parse_qsl(query, keep_blank_values=True)), quote_via=quote)
        kept = {name: self.headers[name] for name in ("Range", "Content-MD5", "Content-Length") if name in self.headers}
        with closing(http.client.HTTPConnection(gateway.upstream, timeout=120)) as connection:
            connection.request(self.command, f"{path}?{query}", body or None,
                               kept | signed_headers(self.command, gateway.upstream, path, query))
            response = connection.getresponse()
            content = response.read()
        if key != [READER]:
            gateway.requests["LIST" if "list-type" in query else self.command] += 1
            gateway.downloaded += len(content) * (self.command == "GET" and "list-type" not in query)
            gateway.deleted_claims += body.count(b"/claims/") * (self.command == "POST")
        headers = {name: value for name in ("Content-Range", "ETag", "Last-Modified") if (value := response.getheader(name))}
        return response.status, headers | {"Content-Length": str(len(content))}, content


class Bucket:
    url = f"s3://{BUCKET}/production"

    def __init__(self, minio: Minio, folder: Path, seed: int) -> None:
        if minio.request("PUT", {"versioning": ""}, body=VERSIONING)[0] != http.client.OK:
            raise CheckError("MinIO does not turn on versioning")
        self.minio, self.gateway, self.rotations = minio, Gateway(minio.address, seed), 0
        self.keys, self.reader_keys = folder / "store.keys", folder / "reader.keys"
        self.reader_keys.write_text(f"AWS_ACCESS_KEY_ID={READER}\nAWS_SECRET_ACCESS_KEY=secret\n")
        self.issue_key()

    def settings(self, keys: Path | None = None) -> dict[str, object]:
        own = {"url": self.url, "endpoint": f"http://{self.gateway.address}", "region": REGION, "credentials.file": keys or self.keys}
        return {f"semel.object.store.{name}": value for name, value in own.items()}

    def issue_key(self) -> None:
        """Also revokes the key before the last."""
        self.rotations += 1
        self.gateway.writers = {f"writer{self.rotations - 1}", f"writer{self.rotations}"}
        staged = self.keys.with_suffix(".new")
        staged.write_text(f"AWS_ACCESS_KEY_ID=writer{self.rotations}\nAWS_SECRET_ACCESS_KEY=secret\n")
        staged.rename(self.keys)
