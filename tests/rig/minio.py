"""MinIO with one bucket. `scripts/tools minio` installs it."""
import hashlib
import hmac
import http.client
import os
import time
from contextlib import closing, suppress
from pathlib import Path
from urllib.parse import quote, urlencode
from xml.etree import ElementTree

from . import ROOT
from .net import free_address
from .process import Process
from .wait import TIMEOUT_S, attempts

BUCKET, REGION = "semel", "us-east-1"
ACCESS_KEY, SECRET_KEY = "semel-test", "semel-test-secret"


def signed_headers(method: str, host: str, path: str, query: str) -> dict[str, str]:
    """AWS Signature Version 4."""
    now = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
    headers = {"host": host, "x-amz-content-sha256": "UNSIGNED-PAYLOAD", "x-amz-date": now}
    names, scope = ";".join(headers), f"{now[:8]}/{REGION}/s3/aws4_request"
    request = "\n".join([method, path, query, *(f"{name}:{value}" for name, value in headers.items()), "", names, "UNSIGNED-PAYLOAD"])
    signature = f"AWS4{SECRET_KEY}".encode()
    for part in (*scope.split("/"), f"AWS4-HMAC-SHA256\n{now}\n{scope}\n{hashlib.sha256(request.encode()).hexdigest()}"):
        signature = hmac.digest(signature, part.encode(), "sha256")
    authorization = f"AWS4-HMAC-SHA256 Credential={ACCESS_KEY}/{scope},SignedHeaders={names},Signature={signature.hex()}"
    return headers | {"authorization": authorization}


class Minio(Process):
    def __init__(self, folder: Path) -> None:
        folder.mkdir(parents=True, exist_ok=True)
        self.address = free_address()
        environment = {"PATH": os.environ["PATH"], "HOME": str(folder), "MINIO_ROOT_USER": ACCESS_KEY, "MINIO_ROOT_PASSWORD": SECRET_KEY,
                       "MINIO_UPDATE": "off", "MINIO_BROWSER": "off", "MINIO_CALLHOME_ENABLE": "off", "MINIO_SCANNER_SPEED": "slowest"}
        command = [str(ROOT / ".tools/bin/minio"), "server", "--quiet", "--address", self.address, str(folder / "data")]
        super().__init__(folder / "minio.log", command, environment=environment)

    def await_ready(self) -> None:
        for _ in attempts(f"the start of MinIO: see {self.log}", 0.1):
            if not self.is_running():
                raise OSError(f"MinIO did not start (`scripts/tools minio` installs it): {self.output()[-1000:]}")
            with suppress(OSError):
                if self.request("PUT")[0] in (http.client.OK, http.client.CONFLICT):
                    return

    def request(self, method: str, parameters: dict[str, str] | None = None, key: str = "", body: bytes = b"") -> tuple[int, bytes]:
        path, query = quote(f"/{BUCKET}/{key}".rstrip("/")), urlencode(sorted((parameters or {}).items()), quote_via=quote)
        with closing(http.client.HTTPConnection(self.address, timeout=TIMEOUT_S)) as connection:
            connection.request(method, f"{path}?{query}", body or None, headers=signed_headers(method, self.address, path, query))
            response = connection.getresponse()
            return response.status, response.read()

    def sizes(self, prefix: str = "") -> dict[str, int]:
        """The objects' sizes, by key."""
        found: dict[str, int] = {}
        while True:
            status, body = self.request("GET", {"prefix": prefix, "marker": max(found, default="")})
            if status != http.client.OK:
                raise OSError(f"MinIO does not list {prefix}: {body.decode()}")
            page = ElementTree.fromstring(body)
            found |= {one.findtext("{*}Key", ""): int(one.findtext("{*}Size", "")) for one in page.findall("{*}Contents")}
            if page.findtext("{*}IsTruncated") != "true":
                return found
