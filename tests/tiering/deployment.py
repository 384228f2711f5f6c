"""A cluster with an object store of its own."""
import json
import os
import re
import subprocess
import urllib.request
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from typing import Any, NamedTuple

import clusters
from bucketlib.minio import ACCESS_KEY, BUCKET, REGION, SECRET_KEY, Minio
from bucketlib.proxy import FLAKY, Proxy
from clusters import ENVIRONMENT, TIMEOUT_S, Cluster, Process, until

CACHE_BYTES = 32 << 20
SETTINGS = clusters.SETTINGS | {
    "remote.log.manager.task.interval.ms": 100, "log.retention.check.interval.ms": 100, "log.segment.delete.delay.ms": 0,
    "semel.tiered.cache.bytes": CACHE_BYTES, "semel.object.store.request.timeout.ms": 5000,
    "semel.topic.restore.window.ms": 86_400_000, "broker.heartbeat.interval.ms": 500, "semel.unclean.recovery.timeout.ms": 3000,
    "group.share.heartbeat.interval.ms": 500, "log.cleaner.dedupe.buffer.size": 1 << 20, "semel.journal.bytes": 16 << 20,
}
HTTP = urllib.request.build_opener(urllib.request.ProxyHandler({}))


class Directory:
    """A file:// store."""

    outages = ("unmounted",)

    def __init__(self, work: Path) -> None:
        self.root = work / "bucket"
        self.root.mkdir()
        self.settings = {"url": self.root.as_uri()}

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
    """A prefix in MinIO, behind a proxy that disturbs a quarter of the requests."""

    outages = ("fail", "deny", "hang", "drop-after")

    def __init__(self, stack: ExitStack, work: Path, minio: Minio) -> None:
        self.minio, self.prefix, self.proxy = minio, work.name, stack.enter_context(closing(Proxy(minio.address, FLAKY)))
        credentials = work / "credentials"
        credentials.write_text(f"AWS_ACCESS_KEY_ID={ACCESS_KEY}\nAWS_SECRET_ACCESS_KEY={SECRET_KEY}\n")
        self.settings = {"url": f"s3://{BUCKET}/{self.prefix}", "endpoint": f"http://{self.proxy.address}", "region": REGION,
                         "credentials.file": credentials}
        stack.callback(lambda: print(f"  requests by fault: {dict(self.proxy.counts.most_common())}"))

    def objects(self) -> set[str]:
        return set(self.minio.sizes(f"{self.prefix}/"))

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


class Listeners(NamedTuple):
    kafka: str
    grpc: str
    http: str
    rest: str


class Deployment(Cluster):
    """Three brokers, a controller and both coordinators as separate processes, or `semel dev`. Brokers are numbered from 1."""

    def __init__(self, stack: ExitStack, work: Path, programs: Path, minio: Minio | None, is_dev: bool) -> None:
        super().__init__(stack, work)
        self.programs, self.replicas = programs, 1 if is_dev else 3
        self.store = S3(stack, work, minio) if minio else Directory(work)
        self.listeners = {number + 1: Listeners(*(self.free_address() for _ in Listeners._fields)) for number in range(self.replicas)}
        self.bootstrap = ",".join(one.kafka for one in self.listeners.values())
        settings = SETTINGS | {f"semel.object.store.{name}": value for name, value in self.store.settings.items()}
        if is_dev:
            self.add("broker-1", "semel ready", programs / "semel", "dev", "--data=broker-1", "--broker-id=1", "--no-console",
                     "--no-registry", *(f"--{name}={address}" for name, address in self.listeners[1]._asdict().items()),
                     *(f"--set={name}={value}" for name, value in settings.items()))
        else:
            self.add_roles(settings)
        self.await_ready()

    def add_roles(self, settings: dict[str, object]) -> None:
        def add(name: str, listeners: dict[str, str], *lines: str) -> None:
            listen = (f'{kind}.listen = "{address}"' for kind, address in ({"http": "127.0.0.1:0"} | listeners).items())
            (self.work / f"{name}.toml").write_text("\n".join([*listen, *lines]))
            program = f"semel-{name.rstrip('-123')}"
            self.add(name, f"{program} ready", self.programs / program, f"--config={name}.toml")

        voter = self.free_address()
        controllers = f'controllers = ["{voter}"]'
        add("controller", {"grpc": voter}, "node-id = 1", 'data = "controller"', "default-replication-factor = 3",
            "broker-session-timeout-ms = 4000", "auto-leader-rebalance-enable = false")
        for number, listeners in self.listeners.items():
            add(f"broker-{number}", listeners._asdict(), controllers, f"node-id = {number}", f'log-dirs = ["broker-{number}"]',
                *(f'settings."{name}" = "{value}"' for name, value in settings.items()))
        self.await_ready()
        for kind in ("group", "transaction"):
            add(f"{kind}-coordinator", {"grpc": self.free_address()}, controllers, f'checkpoints = "{kind}"')

    def broker(self, number: int) -> Process:
        return self.nodes[f"broker-{number}"]

    def running(self) -> dict[int, Listeners]:
        return {number: one for number, one in self.listeners.items() if self.broker(number).is_running()}

    def stop(self, *names: str) -> None:
        for name in names:
            self.nodes[name].child.terminate()
            assert self.nodes[name].child.wait(TIMEOUT_S) == 0, self.nodes[name].output()[-2000:]

    def run(self, program: str, *words: object, check: bool = True) -> str:
        done = subprocess.run([self.programs / program, *map(str, words)], env=ENVIRONMENT | {"XDG_CONFIG_HOME": str(self.work)},
                              cwd=self.work, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
        assert not check or done.returncode == 0, f"{program} {words}: {done.stdout[-1000:]}{done.stderr}"
        return done.stdout

    def semel(self, *words: object, check: bool = True) -> str:
        servers = ",".join(one.grpc for one in (self.running() or self.listeners).values())
        return self.run("semel", f"--server={servers}", "--output=json", *words, check=check)

    def query(self, *words: object) -> Any:
        return json.loads(self.semel(*words))

    def causes(self) -> dict[str, str]:
        """What `semel cluster health` reports."""
        report = self.semel("cluster", "health", "--min-free-disk=0", check=False)
        return {one["cause"]: one["message"] for one in json.loads(report)["causes"]} if report else {"no_response": ""}

    def await_health(self) -> None:
        until("a healthy cluster", lambda: self.causes().keys() <= {"object_store_slow"}, 0.5)

    def metric(self, name: str, *brokers: int) -> float:
        """The sum over these brokers, or over all that run."""
        pages = (get(f"{self.listeners[number].http}/metrics") for number in brokers or self.running())
        return sum(float(value) for page in pages for value in re.findall(rf"(?m)^{name}(?:{{.*}})? (\S+)$", page))


def get(url: str) -> str:
    with HTTP.open(f"http://{url}", timeout=TIMEOUT_S) as response:
        return response.read().decode()
