"""The object stores that a cluster can have, and their outages."""
import os
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

from .minio import ACCESS_KEY, BUCKET, REGION, SECRET_KEY, Minio
from .proxy import FLAKY, Proxy


class Directory:
    """A file:// store."""

    outages = ("unmounted",)

    def __init__(self, work: Path) -> None:
        self.root = work / "bucket"
        self.root.mkdir(parents=True)

    def settings(self) -> dict[str, object]:
        return {"semel.object.store.url": self.root.as_uri()}

    def objects(self) -> set[str]:
        # os.walk passes over a directory that the sweep removes meanwhile.
        return {str(Path(folder, name).relative_to(self.root))
                for folder, _, names in os.walk(self.root) for name in names if not name.startswith(".")}

    def take(self, key: str) -> bytes:
        content = (self.root / key).read_bytes()
        (self.root / key).unlink()
        return content

    def put(self, key: str, content: bytes) -> None:
        (self.root / key).write_bytes(content)

    @contextmanager
    def outage(self, kind: str = "unmounted") -> Iterator[None]:
        moved = self.root.rename(self.root.with_name(kind))
        try:
            yield
        finally:
            moved.rename(self.root)


class S3:
    """MinIO's bucket, or a prefix in it, behind a proxy that disturbs a quarter of the requests."""

    outages = ("fail", "deny", "hang", "drop-after")

    def __init__(self, stack: ExitStack, minio: Minio, prefix: str = "") -> None:
        self.minio, self.prefix, self.proxy = minio, prefix, stack.enter_context(closing(Proxy(minio.address, FLAKY)))
        self.credentials = minio.log.with_name("credentials")
        self.credentials.write_text(f"AWS_ACCESS_KEY_ID={ACCESS_KEY}\nAWS_SECRET_ACCESS_KEY={SECRET_KEY}\n")
        stack.callback(lambda: print(f"  requests by fault: {dict(self.proxy.counts.most_common())}"))

    def settings(self) -> dict[str, object]:
        own = {"url": f"s3://{BUCKET}/{self.prefix}".rstrip("/"), "endpoint": f"http://{self.proxy.address}", "region": REGION,
               "credentials.file": self.credentials}
        return {f"semel.object.store.{name}": value for name, value in own.items()}

    def objects(self) -> set[str]:
        return set(self.minio.sizes(f"{self.prefix}/".lstrip("/")))

    def take(self, key: str) -> bytes:
        status, content = self.minio.request("GET", key=key)
        assert (status, self.minio.request("DELETE", key=key)[0]) == (200, 204)
        return content

    def put(self, key: str, content: bytes) -> None:
        assert self.minio.request("PUT", key=key, body=content)[0] == 200

    @contextmanager
    def outage(self, kind: str = "fail") -> Iterator[None]:
        self.proxy.faults = {kind: 1}
        try:
            yield
        finally:
            self.proxy.faults = FLAKY


Store = Directory | S3
