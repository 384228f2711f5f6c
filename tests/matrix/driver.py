"""A client's process behind its own proxy. tests/clients/matrix/README.md describes its input and output."""
import subprocess
from pathlib import Path

from tests.rig import CheckError
from tests.rig.cluster import Cluster

from . import await_no
from .clients import Client
from .cluster import Record
from .proxy import Proxy


class Driver:
    def __init__(self, client: Client, cluster: Cluster, folder: Path, mode: str, *arguments: str) -> None:
        self.proxy = Proxy(cluster.bootstrap.split(","), loses_commits=not client.rereads_after_lost_commit)
        self.output, self.log = folder / f"{mode}.out", folder / f"{mode}.log"
        with self.output.open("wb") as output, self.log.open("wb") as log:
            command = [*client.command(), mode, self.proxy.address, *arguments]
            self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=output, stderr=log, bufsize=0)

    def close(self) -> None:
        self.process.kill()
        self.process.communicate()
        self.proxy.close()

    def lines(self) -> list[str]:
        if self.process.poll() is not None:
            raise CheckError(f"the client has exited with {self.process.returncode}: see {self.log}")
        return self.output.read_text().split("\n")[:-1]

    def send(self, words: list[str]) -> list[tuple[str, int]]:
        """Each word with its reported offset. Like an application, it sends again what the client gives up on."""
        reports = []
        for _ in range(10):
            outcomes = list(zip(words, self.exchange(" ".join(words)).split(), strict=True))
            reports += [(word, int(offset)) for word, offset in outcomes if offset != "failed"]
            if not (words := [word for word, offset in outcomes if offset == "failed"]):
                return reports
        raise CheckError(f"{words} fail at every attempt: see {self.log}")

    def exchange(self, line: str) -> str:
        count = len(self.lines())
        assert self.process.stdin
        self.process.stdin.write(f"{line}\n".encode())
        await_no(lambda: "" if len(self.lines()) > count else f"no delivery reports for {line}")
        return self.lines()[count]

    def consumed(self, topic: str) -> list[Record]:
        rows = (line.split(",") for line in self.lines())
        return [Record(int(offset), bytes.fromhex(key), bytes.fromhex(value)) for name, offset, key, value in rows if name == topic]
