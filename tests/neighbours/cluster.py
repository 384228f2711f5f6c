"""A cluster with logins and ACLs. Its tenants `quiet` and `noisy` own the names that begin with theirs."""
import base64
import hashlib
import hmac
import os
from collections.abc import Callable
from contextlib import ExitStack
from functools import cache, partial
from pathlib import Path

from tests.rig import wait
from tests.rig.cluster import Cluster
from tests.rig.net import free_address, port_of
from tests.rig.process import Process
from tests.rig.shapes import Dev, Separate

MECHANISM, PASSWORD = "SCRAM-SHA-512", "pencil"
MIB = 1 << 20
TIMEOUT_S = 25
CONNECTIONS, REQUEST_BYTES, MEMORY_CAP = 128, 8 * MIB, 1280 * MIB
SETTINGS = {
    "sasl.enabled.mechanisms": MECHANISM, "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "max.connections": CONNECTIONS, "socket.request.max.bytes": REQUEST_BYTES, "queued.max.request.bytes": 4 * REQUEST_BYTES,
    # The tenants share each coordinator's only shard.
    "offsets.topic.num.partitions": 1, "transaction.state.log.num.partitions": 1,
    "group.initial.rebalance.delay.ms": 0, "auto.create.topics.enable": "false", "semel.durability": "os",
    # Members stay without heartbeats.
    **{f"group.{kind}.{bound}session.timeout.ms": 900_000 for kind in ("consumer", "share", "streams") for bound in ("", "max.")},
}
pbkdf2 = cache(hashlib.pbkdf2_hmac)
until = partial(wait.until, pause_s=0.02, timeout_s=2 * TIMEOUT_S)


class SharedCluster(Cluster):
    """Runs until `stack` closes. `ports` has those of the broker's listeners and of the console."""

    def __init__(self, stack: ExitStack, programs: Path, work: Path, separate: bool) -> None:
        console = free_address()
        shape = Separate([0], listeners=["rest"]) if separate else Dev(flags=[f"--console={console}"], listeners=["rest"])
        super().__init__(work, shape, SETTINGS, programs, security={"authorizer.class.name": SETTINGS["authorizer.class.name"]})
        self.stack = stack
        self.ports = {name: port_of(address) for name, address in (self.brokers[0].listeners | {"console": console}).items()}
        # By the beginning of the names of the services that they serve.
        self.coordinator_ports = {node.role.split("-")[0].title(): port_of(node.grpc) for node in self.coordinators}
        if separate:
            command = [self.programs / "semel", "console", f"--server={self.grpc}", f"--listen={console}"]
            self.processes["console"] = Process(work / "console.log", command, "semel console ")
        stack.push(self)
        for process in self.processes.values():
            # The limit sizes a node's budgets, and protects the machine.
            process.launcher += ["prlimit", f"--data={3 << 30}"]
            process.environment = {"HOME": str(work)}
            process.start()
        for user in ("quiet", "noisy"):
            self.operator(f"user set {user}")
            self.operator(f"acl add {user} all --prefixed --topic {user} --group {user} --transactional-id {user}")

    def operator(self, command: str) -> None:
        self.semel(*command.split(), stdin=PASSWORD)

    def port_of(self, method: str) -> int:
        return next((port for kind, port in self.coordinator_ports.items() if method.startswith(kind)), self.ports["grpc"])

    def memory(self) -> dict[str, int]:
        """Each node's peak of resident bytes since the last call. Fails if a node has ended."""
        peaks = {name: process.memory("VmHWM") for name, process in self.processes.items()}
        for process in self.processes.values():
            process.proc("clear_refs").write_text("5")
        return peaks


def scram(user: str, exchange: Callable[[bytes], bytes]) -> tuple[bytes, bytes]:
    """The client's first and final message (RFC 5802)."""
    first = f"n,,n={user},r={os.urandom(9).hex()}".encode()
    challenge = exchange(first)
    nonce, salt, iterations = (part[2:] for part in challenge.split(b",")[:3])
    key = hmac.digest(pbkdf2("sha512", PASSWORD.encode(), base64.b64decode(salt), int(iterations)), b"Client Key", "sha512")
    final = b"c=biws,r=" + nonce
    signature = hmac.digest(hashlib.sha512(key).digest(), b",".join([first[3:], challenge, final]), "sha512")
    return first, final + b",p=" + base64.b64encode((int.from_bytes(key) ^ int.from_bytes(signature)).to_bytes(64))
