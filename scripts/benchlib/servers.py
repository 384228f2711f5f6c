"""The two brokers as processes: start, ready, what they cost, stop. Only what was started here is ever signalled."""
import collections
import functools
import itertools
import os
import queue
import random
import shutil
import signal
import socket
import subprocess
import threading
import time
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
TICKS = os.sysconf("SC_CLK_TCK")


# Below the ports that the system gives to connections: a server that is killed finds its own free when it comes back.
PORTS = itertools.cycle(range(16_000, 32_000))
for _ in range(random.randrange(16_000)):
    next(PORTS)
# A port is claimed by a UDP socket with its number, as tests/lib does: a test that runs beside this one must not take it while its server is down.
CLAIMS = collections.deque(maxlen=512)


def free_port():
    for port in itertools.islice(PORTS, 16_000):
        with socket.socket() as s, socket.socket(type=socket.SOCK_DGRAM) as claim:
            try:
                claim.bind(("127.0.0.1", port))
                s.bind(("127.0.0.1", port))
                CLAIMS.append(claim.dup())
                return port
            except OSError:
                continue
    raise SystemExit("no port of 127.0.0.1 is free")


def binary(name):
    return Path(os.environ.get("SEMEL_BIN_DIR", ROOT / "target/release")) / name


class Server:
    """One broker. `ready_s` is the time from the start of its process to its word that it serves."""

    name = ""
    ready_limit_s = 120
    is_controller = False
    # Broker settings, each NAME=VALUE.
    settings = ()
    # The directory of its programs, if they are not this build's.
    programs = None
    extra_environment = {}

    def __init__(self, work):
        Path(work).mkdir(parents=True, exist_ok=True)
        self.data = Path(work) / self.name
        self.log = Path(work) / f"{self.name}.log"
        self.process = None
        self.address = None
        self.ready_s = None

    def set(self, *settings):
        self.settings = settings
        return self

    def built_in(self, programs):
        self.programs = programs
        return self

    def program(self, name):
        return self.programs / name if self.programs else binary(name)

    def command(self):
        raise NotImplementedError

    def ready(self, line):
        """The Kafka address, once `line` says that the broker serves."""
        raise NotImplementedError

    def start(self, fresh=False):
        assert self.process is None
        if fresh:
            shutil.rmtree(self.data, ignore_errors=True)
        self.data.mkdir(parents=True, exist_ok=True)
        command = self.command()
        lines = queue.Queue()
        log = open(self.log, "ab")
        begin = time.monotonic()
        self.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=log,
                                        env={**self.environment(), **self.extra_environment})

        def drain(pipe):
            for line in pipe:
                log.write(line)
                log.flush()
                lines.put((time.monotonic(), line.decode(errors="replace").strip()))
            lines.put((time.monotonic(), None))

        threading.Thread(target=drain, args=(self.process.stdout,), daemon=True).start()
        while True:
            try:
                at, line = lines.get(timeout=self.ready_limit_s)
            except queue.Empty:
                self.stop()
                raise SystemExit(f"{self.name} was not ready in {self.ready_limit_s} s: see {self.log}") from None
            if line is None:
                raise SystemExit(f"{self.name} ended before it was ready: see {self.log}")
            if address := self.ready(line):
                self.address, self.ready_s = address, at - begin
                return

    def environment(self):
        # This program's own variables would be settings to a node, and unknown ones.
        return {name: value for name, value in os.environ.items() if not name.startswith("SEMEL_")}

    def stop(self):
        if self.process is None:
            return
        self.process.send_signal(signal.SIGTERM)
        try:
            self.process.wait(60)
        except subprocess.TimeoutExpired:
            self.process.kill()
            self.process.wait()
        self.process = None

    def kill(self):
        """As a power cut would, as far as a process can tell."""
        self.process.kill()
        self.process.wait()
        self.process = None

    def cpu_s(self):
        """User and system seconds so far, of all its threads."""
        fields = Path(f"/proc/{self.process.pid}/stat").read_text().rsplit(")", 1)[1].split()
        return (int(fields[11]) + int(fields[12])) / TICKS

    def memory(self, field="VmRSS"):
        """Bytes."""
        for line in Path(f"/proc/{self.process.pid}/status").read_text().splitlines():
            if line.startswith(field + ":"):
                return int(line.split()[1]) * 1024
        raise SystemExit(f"{self.name} is gone: see {self.log}")


@functools.cache
def has_console(program: Path) -> bool:
    return "--no-console" in subprocess.run([program, "dev", "--help"], capture_output=True, text=True, check=True).stdout


class Semel(Server):
    name = "semel"

    def command(self):
        any_port = "127.0.0.1:0"
        return [str(self.program("semel")), "dev", "--data", str(self.data), "--kafka", any_port, "--grpc", any_port,
                "--http", any_port, *(f"--set={setting}" for setting in self.settings), *self.console()]

    def console(self) -> list[str]:
        """None: Kafka has no console to compare, and nor may a baseline."""
        return ["--no-console"] if has_console(self.program("semel")) else []

    def ready(self, line):
        if line.startswith("semel ready "):
            doors = dict(part.split("=", 1) for part in line.split()[2:])
            self.http, self.grpc = doors["http"], doors["grpc"]
            return doors["kafka"]
        return None

    def version(self):
        return subprocess.run([self.command()[0], "--version"], capture_output=True, text=True).stdout.strip()

    @staticmethod
    def topic_config(durability):
        return {"semel.durability": durability}


class Controller(Semel):
    """One of the voters, whose gRPC addresses are given by id."""

    name = "semel-controller"

    def __init__(self, work, voters, number=1):
        super().__init__(Path(work) / f"controller-{number}")
        self.voters, self.number = voters, number

    def command(self):
        voters = ",".join(f"{number}={address}" for number, address in self.voters.items())
        return [str(self.program(self.name)), "--node-id", str(self.number), "--data", str(self.data), "--grpc",
                self.voters[self.number], "--http", "127.0.0.1:0", "--voters", voters]

    def ready(self, line):
        return self.voters[self.number] if line.startswith("semel-controller ready ") else None


class Broker(Semel):
    """One broker beside the controllers; its addresses stay over restarts."""

    name = "semel-broker"

    def __init__(self, work, voters, number=1):
        super().__init__(Path(work) / f"broker-{number}")
        self.voters, self.number = voters, number
        self.ports = {door: free_port() for door in ("kafka", "grpc", "http")}

    def command(self):
        config = self.data / "broker.toml"
        doors = "".join(f'[{door}]\nlisten = "127.0.0.1:{port}"\n' for door, port in self.ports.items())
        config.write_text(f'node-id = {self.number}\nlog-dirs = ["{self.data}/log"]\n'
                          f"controllers = {list(self.voters.values())}\n{doors}")
        return [str(self.program(self.name)), "--config", str(config)]

    def ready(self, line):
        if line.startswith("semel-broker ready "):
            return dict(part.split("=", 1) for part in line.split()[2:])["kafka"]
        return None


class Kafka(Server):
    name = "kafka"

    def command(self):
        self.port = free_port()
        return [str(ROOT / "scripts/kafka"), "run", str(self.data), str(self.port), *self.settings]

    def environment(self):
        return {**os.environ, "KAFKA_HEAP": "2g"}

    def ready(self, line):
        return f"127.0.0.1:{self.port}" if "Kafka Server started" in line else None

    def version(self):
        return subprocess.run([ROOT / "scripts/kafka", "version"], capture_output=True, text=True).stdout.strip()

    @staticmethod
    def topic_config(durability):
        # The topic's own form of log.flush.interval.messages.
        return {"flush.messages": "1"} if durability == "fsync" else {}
