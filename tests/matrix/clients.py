"""The clients: how each is installed and started, and what it does on any broker."""
import subprocess
from dataclasses import dataclass

from tests.rig import ROOT, CheckError

DRIVERS = ROOT / "tests/clients/matrix"


@dataclass(frozen=True)
class Client:
    """`scripts/matrix --on kafka` expects the same of it on Apache Kafka."""

    name: str
    # Its default comes first.
    isolations: tuple[str, ...] = ("read_uncommitted", "read_committed")
    # Without further packages, some have gzip only.
    has_all_codecs: bool = True
    delivers_markers: bool = False
    # Also with read_committed.
    delivers_aborted: bool = False
    # It rejoins its group. The proxy spares its commits, so that any repeated record is still a failure.
    rereads_after_lost_commit: bool = False

    def install(self) -> str:
        """Returns its version."""
        done = subprocess.run([ROOT / "scripts/tools", f"matrix:{self.name}"], stdout=subprocess.PIPE, text=True, check=False)
        if done.returncode:
            raise CheckError(f"{self.name} could not be installed")
        return done.stdout.strip()

    def command(self) -> list[str]:
        home = ROOT / ".tools/matrix" / self.name
        match self.name.removesuffix("-old"):
            case "java":
                return ["java", "-Xmx256m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-cp", f"{home}:{home}/libs/*", "Driver"]
            case "kafkajs":
                return ["env", f"NODE_PATH={home}/node_modules", "node", f"{DRIVERS}/kafkajs/driver.cjs"]
            case "librdkafka" | "aiokafka" | "kafka-python" as family:
                return [f"{home}/bin/python", f"{DRIVERS}/python/{family.replace('-', '_')}_driver.py"]
        return [f"{home}/driver"]


CLIENTS = {client.name: client for client in (
    Client("java"),
    Client("java-old"),
    Client("librdkafka", ("read_committed",)),
    Client("librdkafka-old", ("read_committed",)),
    Client("franz-go"),
    Client("franz-go-old"),
    Client("sarama"),
    Client("sarama-old"),
    Client("kafka-go", delivers_markers=True, delivers_aborted=True, rereads_after_lost_commit=True),
    Client("kafka-go-old", delivers_markers=True, delivers_aborted=True, rereads_after_lost_commit=True),
    Client("kafkajs", ("read_committed",), has_all_codecs=False),
    Client("kafkajs-old", ("read_committed",), has_all_codecs=False),
    Client("aiokafka", has_all_codecs=False),
    Client("aiokafka-old", has_all_codecs=False),
    Client("kafka-python", has_all_codecs=False),
    Client("kafka-python-old", ("read_uncommitted",), has_all_codecs=False, delivers_markers=True),
)}
