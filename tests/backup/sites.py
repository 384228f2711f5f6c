"""An object store, and the clusters that back up to it."""
import json
import random
import shutil
import subprocess
from collections.abc import Callable
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any

import raw
from bucketlib.minio import ACCESS_KEY, BUCKET, SECRET_KEY, Minio
from bucketlib.proxy import FLAKY, Proxy
from clusters import ENVIRONMENT, SETTINGS, TIMEOUT_S, Cluster, until

INTERVALS = {"semel.backup.interval.ms": 500, "semel.backup.retention.ms": 5000, "remote.log.manager.task.interval.ms": 500,
             "log.retention.check.interval.ms": 500}


class Store:
    def __init__(self, stack: ExitStack, folder: Path, programs: Path, is_minio: bool) -> None:
        folder.mkdir(parents=True)
        self.programs, self.url, self.settings, self.proxy = programs, folder.as_uri(), {}, None
        if is_minio:
            minio, keys = stack.enter_context(closing(Minio(folder))), folder / "keys"
            keys.write_text(f"AWS_ACCESS_KEY_ID={ACCESS_KEY}\nAWS_SECRET_ACCESS_KEY={SECRET_KEY}\n")
            self.url, self.proxy = f"s3://{BUCKET}", stack.enter_context(closing(Proxy(minio.address, FLAKY)))
            self.settings = {"semel.object.store.endpoint": f"http://{self.proxy.address}", "semel.object.store.credentials.file": keys}

    def backup(self, verb: str, cluster_id: str, *options: str) -> Any:
        command = [self.programs / "semel", "backup", verb, "--output=json", f"--from={self.url}", f"--cluster-id={cluster_id}",
                   *(f"--set={name}={value}" for name, value in self.settings.items()), *options]
        done = subprocess.run(command, env=ENVIRONMENT, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=3 * TIMEOUT_S,
                              check=False)
        assert done.returncode == 0, f"semel backup {verb}: {done.stdout[-2000:]}{done.stderr}"
        return json.loads(done.stdout)


class Site(Cluster):
    """Separate processes, including the application's. All their disks are under `data`."""

    id = ""

    def __init__(self, stack: ExitStack, work: Path, store: Store, brokers: int) -> None:
        super().__init__(stack, work)
        self.store, self.replicas = store, min(brokers, 3)
        self.brokers = {number: self.free_address() for number in range(1, brokers + 1)}
        self.bootstrap = ",".join(self.brokers.values())

    def restore(self, lost: "Site") -> dict[str, Any]:
        brokers = ",".join(map(str, self.brokers))
        return self.store.backup("restore", lost.id, f"--to={self.data}", f"--brokers={brokers}", "--controllers=1")

    def start(self) -> None:
        def add(role: str, name: str, grpc: str, *lines: str) -> None:
            (self.work / f"{name}.toml").write_text("\n".join([f'grpc.listen = "{grpc}"', 'http.listen = "127.0.0.1:0"', *lines]))
            self.add(name, f"semel-{role} ready", self.store.programs / f"semel-{role}", f"--config={name}.toml")

        voter = self.free_address()
        controllers = f'controllers = ["{voter}"]'
        add("controller", "controller", voter, "node-id = 1", 'data = "data/controller-1"', f'voters.1 = "{voter}"',
            f"default-replication-factor = {self.replicas}")
        settings = SETTINGS | INTERVALS | self.store.settings | {"semel.object.store.url": self.store.url}
        for number, kafka in self.brokers.items():
            add("broker", f"broker-{number}", self.free_address(), controllers, f"node-id = {number}", f'kafka.listen = "{kafka}"',
                f'log-dirs = ["data/broker-{number}"]', "[settings]", *(f'"{name}" = "{value}"' for name, value in settings.items()))
        self.await_ready()
        for role in ("group-coordinator", "transaction-coordinator"):
            add(role, role, self.free_address(), controllers, f'checkpoints = "data/{role}"')
        self.await_ready()
        self.id = until("metadata", lambda: raw.call(self.bootstrap, "Metadata", 7, {"Topics": []}))["ClusterId"]

    def check_running(self) -> None:
        for name, process in self.nodes.items():
            assert process.is_running(), f"{name} has ended by itself: {process.output()[-2000:]}"

    def until(self, what: str, condition: Callable[[], bool]) -> None:
        until(what, lambda: self.check_running() or condition(), 0.5)

    def destroy(self) -> None:
        self.check_running()
        for process in random.sample(list(self.nodes.values()), len(self.nodes)):
            process.child.kill()
        self.kill()
        self.check_no_panic()
        shutil.rmtree(self.data)
