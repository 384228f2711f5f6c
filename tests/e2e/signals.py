"""The cases of signals.rs: python -m tests.e2e.signals PATH_OF_SEMEL CASE."""
import contextlib
import os
import pathlib
import re
import resource
import signal
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from functools import partial
from signal import SIGHUP, SIGINT, SIGKILL, SIGPIPE, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2

from tests.rig import wait
from tests.rig.cluster import Cluster
from tests.rig.net import free_address, free_port
from tests.rig.nodes import Node
from tests.rig.shapes import Dev, Separate, Shape
from tests.rig.steps import Tracer, build_launcher
from tests.rig.wire import raw

SEMEL = os.path.abspath(sys.argv[1])
ANY_PORT = "127.0.0.1:0"
ROLES = "controller", "broker", "transaction-coordinator", "group-coordinator"
TIMEOUT = 60
cleanup = contextlib.ExitStack()
until = partial(wait.until, pause_s=0.02, timeout_s=TIMEOUT)


class Program:
    """A process in its own session. Its output goes to a pipe, or to its controlling terminal."""

    def __init__(self, *words: object, terminal: bool = False) -> None:
        self.reader, writer = os.openpty() if terminal else os.pipe()
        os.set_blocking(self.reader, False)
        self.output = ""
        self.process = subprocess.Popen(["setsid", *(["--ctty"] if terminal else []), *map(str, words)],
                                        stdin=writer if terminal else subprocess.PIPE, stdout=writer, stderr=writer, bufsize=0)
        os.close(writer)
        cleanup.callback(self.process.wait)
        cleanup.callback(self.process.kill)

    def __str__(self) -> str:
        return f"{self.process.args!r}, status {self.process.poll()}:\n{self.read()[-3000:]}"

    def read(self) -> str:
        with contextlib.suppress(OSError):
            self.output += os.read(self.reader, 1 << 16).decode(errors="replace")
        return self.output

    def expect(self, pattern: str) -> str:
        until(lambda: f"{pattern} from {self}", lambda: re.search(pattern, self.read()))
        return str(re.findall(pattern, self.output)[0])

    def close_output(self) -> None:
        os.close(self.reader)
        self.reader = -1

    def send(self, *signals: int) -> None:
        for number in signals:
            self.process.send_signal(number)

    def exits(self, status: int) -> None:
        until(lambda: f"the exit of {self}", lambda: self.process.poll() is not None)
        assert self.process.returncode == status, f"expected status {status}: {self}"

    def ignores(self, *signals: signal.Signals) -> None:
        for number in signals:
            self.send(SIGPIPE, number)
            self.expect(f"ignoring the signal.*{number.name}")

    def children(self) -> list[int]:
        return [int(pid) for pid in subprocess.run(["pgrep", "-P", str(self.process.pid)], capture_output=True, check=False).stdout.split()]


def semel(*words: str, stdin: str = "") -> str:
    return subprocess.run([SEMEL, *words], input=stdin, stdout=subprocess.PIPE, text=True, check=True, timeout=TIMEOUT).stdout


def nodes_of(shape: Shape) -> list[Node]:
    return Cluster(pathlib.Path(), shape, programs=pathlib.Path(SEMEL).parent).nodes


def dev_command() -> Sequence[object]:
    return nodes_of(Dev())[0].command()


def connect(node: Program) -> None:
    os.environ["SEMEL_SERVER"] = node.expect(r"ready kafka.* grpc=(\S+) ")


def nodes() -> None:
    started = []
    for node in nodes_of(Separate([0])):
        started.append(Program(*node.command(), terminal=True))
        started[-1].expect(node.ready)
        started[-1].ignores(SIGHUP, SIGUSR1, SIGUSR2)
    connect(started[1])
    for node in started:
        node.close_output()
    semel("topic", "create", "after", "--replication-factor=1")
    for node in reversed(started):
        assert node.process.poll() is None, node
        node.send(SIGTERM)
        node.exits(0)
    assert any(pathlib.Path("data/broker-0").rglob(".kafka_cleanshutdown"))


def servers() -> None:
    dev = Program(*dev_command())
    connect(dev)
    dev.ignores(SIGHUP, SIGUSR1, SIGUSR2)
    for terminal in False, True:
        console = Program(SEMEL, "console", f"--listen={ANY_PORT}", terminal=terminal)
        console.expect("semel console http")
        if terminal:
            console.close_output()
        else:
            console.ignores(SIGHUP)
            console.send(SIGINT)
        console.exits(0)
    dev.close_output()
    dev.send(SIGTERM)
    dev.exits(0)
    del os.environ["SEMEL_SERVER"]

    dev = Program(*dev_command(), terminal=True)
    dev.expect("semel ready")
    dev.close_output()
    dev.send(SIGHUP)
    dev.exits(0)
    assert any(pathlib.Path("data/broker-0").rglob(".kafka_cleanshutdown"))


def startup() -> None:
    """Each program is held in its startup by a configuration file that is a named pipe."""
    as_init = "unshare", "--map-root-user", "--pid", "--kill-child"
    has_namespaces = subprocess.run([*as_init, "true"], check=False).returncode == 0
    assert has_namespaces or os.environ.get("CI") != "true", "CI needs PID namespaces"
    os.mkfifo("held.toml")
    for words in dev_command(), *([f"{SEMEL}-{role}"] for role in ROLES):
        for prefix in [(), as_init] if has_namespaces else [()]:
            for number in SIGTERM, SIGINT, SIGQUIT:
                program = Program(*prefix, *words, "--config=held.toml")
                with open("held.toml", "w"):
                    pid = program.children()[0] if prefix else program.process.pid
                    os.kill(pid, SIGHUP)
                    os.kill(pid, number)
                    program.exits(128 + number if prefix else -number)


def lookup() -> None:
    """The C library's first name lookup reads the file in RESOLV_HOST_CONF, which is a named pipe."""
    os.mkfifo("host.conf")
    registry = Node(pathlib.Path.cwd(), "registry", 1, {"rest": free_address(), "http": free_address()})
    registry.programs = pathlib.Path(SEMEL).parent
    for node in *nodes_of(Separate([0]))[1:], registry:
        node.keys["controllers"] = [f"localhost:{free_port()}"]
        program = Program("env", "RESOLV_HOST_CONF=host.conf", *node.command())
        with open("host.conf", "w"):
            program.send(SIGTERM)
            program.exits(0)


def recovery() -> None:
    """Each log ends in a torn write, so its recovery logs a line."""
    partitions, recovered = 60, "truncated an incomplete write at the"
    with Cluster(pathlib.Path(), Dev(flags=["--no-console", "--no-registry", "--no-rest"]), programs=pathlib.Path(SEMEL).parent) as cluster:
        [dev] = cluster.nodes
        cluster.semel("topic", "create", "t", f"--partitions={partitions}")
        for partition in range(partitions):
            raw.produce(cluster, "t", ["kept"], partition)
        dev.kill()
        for segment in dev.data.rglob("t-*/*.log"):
            with segment.open("ab") as file:
                file.write(b"torn")
        Tracer(build_launcher(cluster.folder), dev).spawn(f"print {recovered} #1", SIGTERM)
        assert dev.wait(TIMEOUT) == 0, dev.output()
        assert dev.output().count(recovered) < partitions
        dev.start()
        for partition in range(partitions):
            assert raw.produce(cluster, "t", ["next"], partition) == 1
        log = dev.log.read_text()
        assert log.count(recovered) == partitions and " ERROR " not in log, log


def unfenced() -> None:
    """A new broker is killed as soon as it is unfenced, and gets the only replica of a topic before the controller notices."""
    shape = Separate([1, 2], coordinators=(), controller_keys={"disconnect-grace-ms": 60_000, "broker-session-timeout-ms": 60_000})
    cluster = Cluster(pathlib.Path(), shape, programs=pathlib.Path(SEMEL).parent)
    cleanup.callback(cluster.kill)
    controller, other, new = cluster.nodes
    controller.start()
    other.start()
    Tracer(build_launcher(cluster.folder), new).spawn("print the controller changed this broker's state #1", SIGKILL)
    assert new.wait(TIMEOUT) == -SIGKILL, new.output()
    topic = {"Name": "t", "NumPartitions": -1, "ReplicationFactor": -1, "Assignments": [{"PartitionIndex": 0, "BrokerIds": [2]}]}
    [created] = raw.call(other.kafka, "CreateTopics", 7, {"Topics": [topic]})["Topics"]
    assert not created["ErrorCode"], created
    new.start()
    assert " ERROR " not in new.output(), new.output()
    assert raw.produce(cluster, "t", ["first"]) == 0


def commands() -> None:
    dev = Program(*dev_command())
    connect(dev)
    dev.close_output()
    for topic in "in", "out", "large":
        semel("topic", "create", topic)
    for number in SIGTERM, SIGINT, SIGHUP:
        produce = Program(SEMEL, "produce", "in")
        assert produce.process.stdin
        produce.process.stdin.write(f"{number.name}\n".encode())
        copy = Program(SEMEL, "copy", "in", "out", "--id=copy")
        readers = [Program(SEMEL, "consume", "out", "--isolation=committed", *group) for group in ([], ["--group=readers"])]
        watch = Program(SEMEL, "cluster", "watch")
        relay = Program(SEMEL, "outbox", "relay", "shop", "--database=sqlite://shop.db?mode=rwc")
        for reader in readers:
            reader.expect(number.name)
        watch.expect("large")
        relay.expect("relaying")
        for program in produce, copy, *readers, watch, relay:
            program.send(SIGUSR1, SIGUSR2, number)
            program.exits(1 if program is produce else 0)
        produce.expect("1 record acknowledged")
        assert "empty" in semel("group", "describe", "readers").lower()

    detached, piped = Program("nohup", SEMEL, "consume", "in"), Program(SEMEL, "consume", "in")
    attached = Program(SEMEL, "consume", "in", terminal=True)
    for program in detached, piped, attached:
        program.expect("SIGHUP")
    detached.send(SIGHUP)
    piped.close_output()
    attached.close_output()
    attached.exits(0)
    semel("produce", "in", stdin="later\n")
    detached.expect("later")
    piped.exits(0)

    # These two block on a full pipe, and cannot stop cleanly.
    semel("produce", "large", stdin="x" * 900_000)
    once, twice = (Program(SEMEL, "consume", "large") for _ in range(2))
    for program, number in (once, SIGTERM), (twice, SIGINT):
        program.expect("xxx")
        program.send(number)
    once.exits(-SIGTERM)
    twice.send(SIGINT)
    twice.exits(128 + SIGINT)


def demos() -> None:
    for words, number, status in (["orders"], SIGHUP, 1), (["bank", "--seconds=300"], SIGKILL, -SIGKILL):
        demo = Program(SEMEL, "demo", *words)
        until(partial("the children of {}".format, demo), demo.children)
        demo.close_output()
        demo.send(number)
        demo.exits(status)
        await_empty_session(demo)


def await_empty_session(leader: Program) -> None:
    search = "pgrep", "--runstates=D,R,S", f"--session={leader.process.pid}"
    until(f"the end of the children of {leader}", lambda: subprocess.run(search, capture_output=True, check=False).returncode == 1)


if __name__ == "__main__":
    # The test runner may itself run under nohup, or in the background.
    for inherited in SIGHUP, SIGINT, SIGQUIT:
        signal.signal(inherited, signal.SIG_DFL)
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    for name in [name for name in os.environ if name.startswith("SEMEL_")]:
        del os.environ[name]
    with tempfile.TemporaryDirectory() as directory, cleanup:
        os.chdir(directory)
        os.environ["TMPDIR"] = directory
        {case.__name__: case for case in (nodes, servers, startup, lookup, recovery, unfenced, commands, demos)}[sys.argv[2]]()
