"""NATS servers with JetStream, on loopback."""
import json
import subprocess
from pathlib import Path
from typing import Self

from tests.rig import ROOT
from tests.rig.net import free_address
from tests.rig.process import Process, stop_all
from tests.rig.wait import until

SERVER = ROOT / ".tools/bin/nats-server"


def version() -> str:
    return subprocess.check_output([SERVER, "--version"], text=True).strip().replace(":", "")


class JetStream:
    """A `with` block starts it with the default of a sync every two minutes, and kills it at the end."""

    def __init__(self, folder: Path, count: int) -> None:
        folder.mkdir(parents=True)
        self.addresses, self.routes = ([free_address() for _ in range(count)] for _ in range(2))
        self.nodes = [Process(folder / f"nats-{number}.log", [SERVER, "--config", f"nats-{number}.conf"]) for number in range(count)]

    def __enter__(self) -> Self:
        try:
            self.start("2m")
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        for node in self.nodes:
            node.kill()

    def start(self, sync_interval: str) -> None:
        for node, address, route in zip(self.nodes, self.addresses, self.routes, strict=True):
            config = {"server_name": node.name, "listen": address, "jetstream": {"store_dir": node.name, "sync_interval": sync_interval}}
            if len(self.nodes) > 1:
                config["cluster"] = {"name": "bench", "listen": route, "routes": [f"nats://{other}" for other in self.routes]}
            node.log.with_suffix(".conf").write_text(json.dumps(config))
            node.spawn()
        until("the start of JetStream", self.is_ready)

    def is_ready(self) -> bool:
        for node in self.nodes:
            node.check_running()
        return all("Server is ready" in node.output() for node in self.nodes)

    def restart_synced(self) -> None:
        stop_all(self.nodes)
        self.start("always")

    def cpu_s(self) -> float:
        return sum(node.cpu_s() for node in self.nodes)
