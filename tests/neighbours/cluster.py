"""A cluster with logins and ACLs. Its tenants `quiet` and `noisy` own the names that begin with theirs."""
import base64
import hashlib
import hmac
import os
import re
import subprocess
import time
from collections.abc import Callable
from contextlib import ExitStack
from functools import cache
from pathlib import Path
from typing import Any

from benchlib.servers import free_port

HOST, MECHANISM, PASSWORD = "127.0.0.1", "SCRAM-SHA-512", "pencil"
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


class Cluster:
    """Runs until `stack` closes. `kafka`, `grpc`, `rest` and `console` are ports."""

    def __init__(self, stack: ExitStack, programs: Path, work: Path, separate: bool) -> None:
        self.stack, self.programs, self.work = stack, programs, work
        self.nodes: dict[str, subprocess.Popen] = {}
        self.kafka, self.grpc, self.rest, self.console = (free_port() for _ in range(4))
        self.coordinators = {"Group": free_port(), "Transaction": free_port()} if separate else {}
        self.secret = work / "node.secret"
        self.secret.touch(0o600)
        self.secret.write_text(os.urandom(32).hex())
        identity = {"semel.node.secret.file": self.secret}
        if separate:
            port = free_port()
            controllers = f'controllers = ["{HOST}:{port}"]\n'
            self.start_role("controller", port, f'node-id = 1\ndata = "controller"\nvoters.1 = "{HOST}:{port}"',
                            identity | {"authorizer.class.name": SETTINGS["authorizer.class.name"]})
            listeners = f'kafka.listen = "{HOST}:{self.kafka}"\nrest.listen = "{HOST}:{self.rest}"'
            self.start_role("broker", self.grpc, f'{controllers}node-id = 0\nlog-dirs = ["broker"]\n{listeners}', identity | SETTINGS)
            for kind, port in self.coordinators.items():
                self.start_role(f"{kind.lower()}-coordinator", port, f'{controllers}checkpoints = "{kind}"', identity)
            self.start("console", "semel", "console", f"--server={HOST}:{self.grpc}", f"--listen={HOST}:{self.console}")
        else:
            self.start("dev", "semel", "dev", f"--kafka={HOST}:{self.kafka}", f"--grpc={HOST}:{self.grpc}", f"--http={HOST}:0",
                       f"--console={HOST}:{self.console}", f"--rest={HOST}:{self.rest}",
                       *(f"--set={name}={value}" for name, value in (identity | SETTINGS).items()))
        for user in ("quiet", "noisy"):
            self.operator(f"user set {user}")
            self.operator(f"acl add {user} all --prefixed --topic {user} --group {user} --transactional-id {user}")

    def start_role(self, role: str, port: int, head: str, settings: dict[str, object]) -> None:
        lines = [head, f'grpc.listen = "{HOST}:{port}"', f'http.listen = "{HOST}:0"', "[settings]"]
        (self.work / f"{role}.toml").write_text("\n".join(lines + [f'"{name}" = "{value}"' for name, value in settings.items()]))
        self.start(role, f"semel-{role}", f"--config={role}.toml")

    def start(self, name: str, program: str, *arguments: str) -> None:
        output = self.work / f"{name}.out"
        with output.open("w") as out, (self.work / f"{name}.log").open("w") as log:
            # setpriv ends the node also when the test is killed. The limit sizes its budgets, and protects the machine.
            node = subprocess.Popen(["setpriv", "--pdeathsig=KILL", "prlimit", f"--data={3 << 30}", self.programs / program, *arguments],
                                    cwd=self.work, env={"HOME": self.work}, stdout=out, stderr=log)
        self.nodes[name] = self.stack.enter_context(node)
        self.stack.callback(node.kill)
        until(f"the start of {name}", lambda: self.memory() and output.read_text())

    def operator(self, command: str) -> None:
        words = [self.programs / "semel", f"--server={HOST}:{self.grpc}", "--node-secret-file", self.secret, *command.split()]
        done = subprocess.run(words, input=PASSWORD, env={"HOME": self.work}, capture_output=True, text=True, check=False)
        assert done.returncode == 0, f"semel {command}: {done.stderr}"

    def port_of(self, method: str) -> int:
        return next((port for kind, port in self.coordinators.items() if method.startswith(kind)), self.grpc)

    def memory(self) -> dict[str, int]:
        """Each node's peak of resident bytes since the last call. Fails if a node has ended."""
        peaks = {}
        for name, node in self.nodes.items():
            assert node.poll() is None, f"{name} ended with {node.returncode}: {(self.work / f'{name}.log').read_text()[-1500:]}"
            peaks[name] = int(re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{node.pid}/status").read_text())[1]) * 1024
            Path(f"/proc/{node.pid}/clear_refs").write_text("5")
        return peaks


def until(what: str, condition: Callable[[], Any], timeout_s: float = 2 * TIMEOUT_S) -> Any:
    deadline = time.monotonic() + timeout_s
    while not (result := condition()):
        assert time.monotonic() < deadline, f"timed out waiting for {what}"
        time.sleep(0.02)
    return result


def scram(user: str, exchange: Callable[[bytes], bytes]) -> tuple[bytes, bytes]:
    """The client's first and final message (RFC 5802)."""
    first = f"n,,n={user},r={os.urandom(9).hex()}".encode()
    challenge = exchange(first)
    nonce, salt, iterations = (part[2:] for part in challenge.split(b",")[:3])
    key = hmac.digest(pbkdf2("sha512", PASSWORD.encode(), base64.b64decode(salt), int(iterations)), b"Client Key", "sha512")
    final = b"c=biws,r=" + nonce
    signature = hmac.digest(hashlib.sha512(key).digest(), b",".join([first[3:], challenge, final]), "sha512")
    return first, final + b",p=" + base64.b64encode((int.from_bytes(key) ^ int.from_bytes(signature)).to_bytes(64))
