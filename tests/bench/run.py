"""Runs the chosen scenarios on both brokers in alternating rounds."""
import contextlib
import itertools
import json
import os
import platform
import re
import shutil
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path

from tests.rig import ROOT, binary

from . import clients, console, failover, tenants
from .once import compare as once
from .servers import ControllerAndBroker, Kafka, KafkaCluster, Semel, SemelCluster
from .workload import rounds as workload

RAW = binary("raw-load")
COORDINATOR_LOAD = binary("coordinator-load")
CLUSTER_LOAD = binary("cluster-load")
# What coordinator-load measures.
COORDINATION = ("transactions", "steady", "offsets", "relay", "rebalance")
RDKAFKA = ROOT / ".tools/bin/rdkafka_performance"
LOAD_LIMIT_S = 180


def say(text):
    print(text, file=sys.stderr, flush=True)


def prepare(options, chosen):
    """Builds and installs what the run needs. Who names SEMEL_BIN_DIR has built."""
    if "SEMEL_BIN_DIR" not in os.environ:
        loads = [a for name in ("raw-load", "coordinator-load", "cluster-load") for a in ("--bin", name)]
        subprocess.run(["cargo", "build", "--release", "--quiet", "-p", "semel-tests", *loads], cwd=ROOT, check=True)
        packages = [a for name in ("semel", "semel-broker", "semel-controller", "semel-transaction-coordinator",
                                   "semel-group-coordinator", "semel-registry") for a in ("-p", name)]
        subprocess.run(["cargo", "build", "--release", "--quiet", *packages], cwd=ROOT, check=True)
    tools = [] if options.semel_only or all(s.fleet in ("clients", "console", "tenants", "once") for s in chosen) else ["java"]
    if any(s.kind.startswith(("rdkafka", "client")) for s in chosen):
        tools.append("rdkafka")
    if any(s.kind == "rebalance" for s in chosen):
        tools.append("python")
    if any(s.kind == "workload" for s in chosen):
        tools.append("goload")
    if any(s.kind == "workload" and s.fleet.sync_ms for s in chosen):
        tools.append("slowsync")
    if any(s.kind == "once" and not s.name.startswith(("mirror-", "queue-", "storage-")) for s in chosen):
        tools.append("grpcload")
    if any(s.name.startswith("queue-") for s in chosen):
        tools += ["queueload", "nats"]
    if any(s.kind == "tenants" for s in chosen):
        tools.append("pythongrpc")
    if tools:
        subprocess.run([ROOT / "scripts/tools", *tools], check=True)


def command(arguments):
    done = subprocess.run([str(a) for a in arguments], capture_output=True, text=True, timeout=LOAD_LIMIT_S,
                          env={**os.environ, "RUST_BACKTRACE": "0"})
    if done.returncode:
        raise RuntimeError(f"{arguments[0]} failed: {done.stderr.strip()[-2000:]}")
    return done.stdout + done.stderr


def raw(verb, server, topic, *arguments):
    return json.loads(command([RAW, verb, server.address, topic, *arguments]).splitlines()[-1])


def create(server, topic, scenario):
    configs = [f"--config={k}={v}" for k, v in server.topic_config(scenario.durability).items()]
    configs += [f"--config={one}" for one in scenario.semel_configs if server.name != "kafka"]
    if scenario.fleet in ("single", "synced", "clients"):
        raw("create", server, topic, "--partitions", scenario.partitions, *configs)
    else:
        command([CLUSTER_LOAD, "create", server.bootstrap, topic, "--partitions", scenario.partitions,
                 "--config=min.insync.replicas=2", *configs])


def rdkafka(server, topic, mode, count, *arguments):
    out = command([RDKAFKA, mode, "-t", topic, "-b", server.address, "-c", count, "-q", "-i", 600_000, *arguments])
    found = re.search(r"(\d+) delivered \(.*?, (\d+) failed\) in (\d+)ms", out) if mode == "-P" else \
        re.search(r"(\d+) messages \(\d+ bytes\) consumed in (\d+)ms", out)
    if not found:
        raise RuntimeError(f"rdkafka_performance said: {out[-1000:]}")
    done, ms = int(found.group(1)), int(found.group(found.lastindex))
    if done < count or (mode == "-P" and found.group(2) != "0"):
        raise RuntimeError(f"rdkafka_performance did {done} of {count}: {out[-1000:]}")
    return done, max(ms, 1) / 1000


PRODUCER = ["-a", -1, "-X", "enable.idempotence=true", "-X", "linger.ms=5", "-X", "queue.buffering.max.messages=500000"]


def produce(server, topic, scenario, size):
    """Produces into an existing topic; gives (seconds, bytes of values, records)."""
    if scenario.kind.startswith("raw"):
        arguments = ["--partitions", scenario.partitions, "--record", scenario.record, "--batch", scenario.batch,
                     "--bytes", size, "--per-request", scenario.per_request]
        got = raw("produce", server, topic, *arguments)
        return got["seconds"], got["bytes"], got["records"]
    count = size // scenario.record
    if scenario.fleet == "clients":
        settings = [*PRODUCER, "-X", "queue.buffering.max.kbytes=65536"]
        records, seconds = server.produce(topic, count, scenario.record, lambda *a: rdkafka(*a, *settings))
        return seconds, records * scenario.record, records
    records, seconds = rdkafka(server, topic, "-P", count, "-s", scenario.record, *PRODUCER, *scenario.arguments)
    return seconds, records * scenario.record, records


def fetch(server, topic, scenario, size):
    if not scenario.kind.startswith("rdkafka"):
        # All that is there.
        got = raw("fetch", server, topic, "--partitions", scenario.partitions, "--bytes", 1 << 40, *scenario.arguments)
        return got["seconds"], got["bytes"], got["records"]
    partitions = [a for p in range(scenario.partitions) for a in ("-p", p)]
    records, seconds = rdkafka(server, topic, "-C", size // scenario.record, "-o", "beginning", *partitions)
    return seconds, records * scenario.record, records


def committed_share(server, topic):
    """Speed with read_committed over speed without. A read is short, and the host's mood changes from one second to the
    next by more than is looked for: so the same records are read both ways in pairs, each way first in turn."""
    def speed(*how):
        got = raw("fetch", server, topic, "--partitions", 1, "--bytes", 1 << 40, *how)
        return got["bytes"] / got["seconds"]

    ways = [("--committed",), ()]
    pairs = [{way: speed(*way) for way in ways[::order]} for order in (1, -1) * 3]
    return statistics.median(pair[ways[0]] / pair[ways[1]] for pair in pairs)


def measured(server, work):
    """Runs `work`, which gives (seconds, bytes, records), and adds what the broker paid."""
    before = server.cpu_s()
    seconds, size, records = work()
    cpu = server.cpu_s() - before
    return {"seconds": seconds, "bytes": size, "records": records, "mb_per_s": size / seconds / 1e6,
            "records_per_s": records / seconds, "cpu_s": cpu, "cpu_s_per_gb": cpu / (size / 1e9),
            "cpu_s_per_million": cpu / (records / 1e6)}


def round_of(server, scenario, size, number, filled, quick):
    topic = f"{scenario.name}-{number}"
    if scenario.kind == "latency":
        create(server, topic, scenario)
        before = server.cpu_s()
        got = raw("latency", server, topic, "--partitions", scenario.partitions, "--record", scenario.record,
                  "--records", scenario.records, "--rate", scenario.rate,
                  "--seconds", scenario.seconds // (2 if quick else 1))
        got["cpu_s"] = server.cpu_s() - before
        raw("delete", server, topic)
        return got
    if scenario.kind in COORDINATION:
        return coordination_round(server, topic, scenario, quick)
    if scenario.kind.endswith("fetch"):
        # Written once for all rounds: reads come from the page cache on both sides.
        topic = scenario.name
        if server.name not in filled:
            filled.add(server.name)
            create(server, topic, scenario)
            if scenario.kind == "txn-fetch":
                command([COORDINATOR_LOAD, "steady", server.address, topic, "--seconds", scenario.seconds,
                         "--commit-every", 100])
            else:
                produce(server, topic, scenario, size)
            os.sync()
        got = measured(server, lambda: fetch(server, topic, scenario, size))
        if scenario.kind == "txn-fetch":
            got["committed_share"] = committed_share(server, topic)
        return got
    create(server, topic, scenario)
    got = measured(server, lambda: produce(server, topic, scenario, size))
    raw("delete", server, topic)
    return got


def coordination_round(server, topic, scenario, quick):
    topics = [topic, f"{topic}-out"] if scenario.kind == "relay" else [topic]
    for name in topics:
        create(server, name, scenario)
    before = server.cpu_s()
    seconds = scenario.seconds // (2 if quick else 1)
    if scenario.kind == "rebalance":
        load = [ROOT / ".tools/clients/bin/python", ROOT / "tests/bench/rebalance.py", server.address, topic, scenario.partitions]
    else:
        load = [COORDINATOR_LOAD, scenario.kind, server.address, topic, "--partitions", scenario.partitions, "--seconds", seconds]
    got = json.loads(command([*load, *scenario.arguments]).splitlines()[-1])
    got["cpu_s"] = server.cpu_s() - before
    if scenario.kind == "steady":
        got["mb_per_s"] = got["bytes"] / got["seconds"] / 1e6
        got["cpu_s_per_gb"] = got["cpu_s"] / (got["bytes"] / 1e9)
    if scenario.kind == "offsets":
        got["commits_per_cpu_s"] = got["commits"] / got["cpu_s"]
    for name in topics:
        raw("delete", server, name)
    return got


def startup_round(server):
    """Stops and starts the broker on its data; its memory counts once it stands still."""
    server.stop()
    server.start()
    return {"ready_s": server.node.ready_s, "idle_rss_mib": idle_memory(server) / (1 << 20)}


def idle_memory(server):
    """Bytes, once they have stood still for two seconds (or after ten)."""
    last, still = server.memory(), 0
    for _ in range(40):
        time.sleep(0.25)
        now = server.memory()
        still = still + 1 if abs(now - last) < 1 << 20 else 0
        last = now
        if still == 8:
            break
    return last


def separate_round(work, programs):
    """Fresh processes of the separate binaries: time to ready, and memory when both are idle."""
    controller, broker = ControllerAndBroker(work / "separate").built_in(programs).nodes
    try:
        controller.start()
        broker.start()
        broker_rss = idle_memory(broker)
        return {"controller_ready_s": controller.ready_s, "broker_ready_s": broker.ready_s,
                "controller_rss_mib": controller.memory() / (1 << 20), "broker_rss_mib": broker_rss / (1 << 20)}
    finally:
        broker.stop()
        controller.stop()


class WarmCode:
    """A JVM's first rounds cost several times its later ones, so these do not count."""

    # Rounds before the first measure of a kind, and before the others: what they share is compiled by then.
    FIRST, MORE = 8, 2
    # Where rounds are long, so many seconds are enough.
    LONG_S = 20

    def __init__(self):
        self.known = set()

    def rounds(self, server, scenario):
        if server.name != "kafka" or scenario.fleet == "clients" or scenario.kind in ("startup", "separate", "failover"):
            return 0
        # Fixed rates and fsync take long for what they teach a compiler.
        kind = "produce" if scenario.kind.endswith("produce") else scenario.kind
        is_slow = scenario.kind == "latency" or scenario.durability == "fsync" and scenario.fleet != "synced"
        first = (scenario.fleet, kind) not in self.known and not is_slow
        self.known.add((scenario.fleet, kind))
        return self.FIRST if first else self.MORE


class WarmMemory:
    """A store of pages that exist, freed as fast as a round takes memory, so that what a broker writes lands in those.

    The host of a virtual machine gives a page out at its first touch, and may take it back when it has been free for two
    seconds. That costs several times the write itself, and would be paid by whichever broker happens to touch it.
    """

    AHEAD_MIB = 96  # are freed before they are needed
    LOOK_S = 0.02

    def __init__(self, work):
        # A file of holes: reading it fills the page cache and costs no disk.
        self.file = open(Path(work) / "holes", "w+b", buffering=0)
        self.file.truncate(1 << 40)
        self.buffer = bytearray(1 << 20)

    @contextlib.contextmanager
    def lent(self, size):
        """For a round that writes `size` bytes."""
        if not size:
            yield
            return
        mib = min(int(size * 1.2) // (1 << 20) + self.AHEAD_MIB, memory_mib("MemTotal") // 3)
        for at in range(mib):
            os.preadv(self.file.fileno(), [self.buffer], at << 20)
        over = threading.Event()
        freeing = threading.Thread(target=self.free, args=(memory_mib("Cached") - self.AHEAD_MIB, over))
        freeing.start()
        try:
            yield
        finally:
            over.set()
            freeing.join()

    def free(self, cached_mib, over):
        """Keeps the page cache at that size."""
        freed = 0
        while not over.is_set():
            if (more := memory_mib("Cached") - cached_mib) > 0:
                freed += more
                os.posix_fadvise(self.file.fileno(), 0, freed << 20, os.POSIX_FADV_DONTNEED)
            over.wait(self.LOOK_S)


def memory_mib(field):
    return next(int(line.split()[1]) // 1024 for line in open("/proc/meminfo") if line.startswith(field + ":"))


def machine():
    cpu = next((line.split(":", 1)[1].strip() for line in open("/proc/cpuinfo") if line.startswith("model name")), "?")
    return {"cpu": cpu, "cores": os.cpu_count(), "memory_mib": memory_mib("MemTotal"), "kernel": platform.release(),
            "load_before": os.getloadavg()[0]}


def disk(work, memory):
    """What a bare loop gets that appends and syncs, one write at a time. Medians."""
    def seconds(size, count, pause=0):
        data, took = os.urandom(size), []
        with tempfile.TemporaryFile(dir=work, buffering=0) as file, memory.lent(size * count):
            for _ in range(count):
                time.sleep(pause)
                begin = time.monotonic()
                file.write(data)
                os.fdatasync(file.fileno())
                took.append(time.monotonic() - begin)
        return sorted(took)[count // 2]

    def three_copies(size=1_000_000, count=200):
        """MB/s of one copy and CPU-s/GB of all: what three replicas on one disk can't beat."""
        data = os.urandom(size)

        def copy(_):
            with tempfile.TemporaryFile(dir=work, buffering=0) as file:
                os.posix_fallocate(file.fileno(), 0, size * count)
                begin = time.thread_time()
                for _ in range(count):
                    file.write(data)
                    os.fdatasync(file.fileno())
                return time.thread_time() - begin, time.monotonic()
        with memory.lent(3 * size * count), ThreadPoolExecutor(3) as pool:
            begin = time.monotonic()
            cpu_s, ends = zip(*pool.map(copy, range(3)))
        os.sync()
        return size * count / 1e6 / (max(ends) - begin), sum(cpu_s) / (size * count / 1e9)
    os.sync()
    found = {"synced_1m_mb_per_s": 1 / seconds(1_000_000, 400), "synced_1k_us": seconds(1024, 200, 0.01) * 1e6}
    rate, cpu = map(statistics.median, zip(*(three_copies() for _ in range(3))))
    return {**found, "three_copies_mb_per_s": rate, "three_copies_cpu_s_per_gb": cpu}


# Who is measured together. Kafka's second cluster finds a dead broker as fast as Semel does with its defaults: Semel by the
# broken connection, after a grace of 500 ms; Kafka by heartbeats that stay away for as long.
FLEETS = {
    "single": (lambda work: Semel(work, "semel.durability=os"), Kafka),
    "synced": (Semel, lambda work: Kafka(work, "log.flush.interval.messages=1")),
    "clients": clients.fleet(),
    "console": (lambda work: console.Node(work, "semel.durability=os"), None),
    "tenants": (tenants.Programs, None),
    "cluster": (SemelCluster, KafkaCluster),
    "tuned": (SemelCluster, lambda work: KafkaCluster(
        work, "broker.session.timeout.ms=500", "broker.heartbeat.interval.ms=100")),
}


def everything(chosen, options):
    prepare(options, chosen)
    begin = time.monotonic()
    rounds = options.rounds or (3 if options.quick else 5)
    commit = subprocess.run(["git", "rev-parse", "--short", "HEAD"], cwd=ROOT, capture_output=True, text=True)
    results = {"at": time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime()), "quick": options.quick, "rounds": rounds,
               "machine": machine(), "commit": commit.stdout.strip(), "versions": {}, "scenarios": {},
               "workloads": {}, "once": {}, "baseline": options.baseline and str(options.baseline)}
    # Not /tmp, which may be memory: an fsync must reach a disk.
    base = ROOT / "bench-results"
    base.mkdir(exist_ok=True)
    work = Path(tempfile.mkdtemp(prefix="work-", dir=base))
    memory = WarmMemory(work)
    try:
        results["disk"] = disk(work, memory)
        for fleet, scenarios in itertools.groupby(chosen, lambda scenario: scenario.fleet):
            if fleet in FLEETS:
                run_fleet(fleet, scenarios, Run(options, rounds, work / fleet, memory), results)
            elif fleet == "once":
                once.run_all(scenarios, Run(options, rounds, work / fleet, memory), results)
            else:
                workload.run_fleet(fleet, scenarios, Run(options, rounds, work / "workload", memory), results)
    except KeyboardInterrupt:
        say("interrupted: what was measured until now follows")
    finally:
        shutil.rmtree(work, ignore_errors=True)
    results["took_s"] = time.monotonic() - begin
    return results


@dataclass
class Run:
    """What every measure of a fleet shares."""

    options: object
    rounds: int
    work: Path
    memory: WarmMemory
    code: WarmCode = field(default_factory=WarmCode)


def run_fleet(fleet, scenarios, run, results):
    semel, kafka = FLEETS[fleet]
    servers = [] if run.options.kafka_only else [semel(run.work / "semel")]
    servers += [] if run.options.semel_only or not kafka else [kafka(run.work / "kafka")]
    if run.options.baseline:
        servers.append(semel(run.work / "baseline").built_in(run.options.baseline))
        servers[-1].name = "baseline"
    try:
        for server in servers:
            server.start()
            results["versions"][server.name] = server.version()
        for scenario in scenarios:
            results["scenarios"][scenario.name] = one(scenario, servers, run)
    finally:
        for server in servers:
            server.stop()
        shutil.rmtree(run.work, ignore_errors=True)


def one(scenario, servers, run):
    begin = time.monotonic()
    quick = run.options.quick
    size = scenario.quick_size if quick and scenario.quick_size else scenario.size
    got = {server.name: [] for server in servers}
    errors, filled, warm = {}, set(), {}
    if scenario.kind == "separate":
        servers = [s for s in servers if s.name != "kafka"]
    for server in servers:
        warm[server.name], until = 0, time.monotonic() + run.code.LONG_S
        for number in range(run.code.rounds(server, scenario)):
            if server.name in errors or number >= run.code.MORE and time.monotonic() > until:
                break
            guarded(errors, server, lambda s=server, n=number: round_of(s, scenario, size, f"warm-{n}", filled, quick))
            warm[server.name] += 1
    limits = scenario.kills or {}
    for number in range(max(limits.values(), default=run.rounds)):
        # Two builds differ by little, so the order within a round must not favor one.
        for server in servers[::-1] if run.options.baseline and number % 2 else servers:
            if server.name in errors or number >= limits.get(server.name, run.rounds):
                continue
            # Neither pays for what the other left in the page cache, or for memory that isn't there yet.
            os.sync()
            written = size * (3 if scenario.fleet == "cluster" else 1) if scenario.kind.endswith("produce") else 0
            with run.memory.lent(written):
                value = guarded(errors, server, lambda s=server: any_round(s, scenario, size, number, filled, run))
            if value is not None:
                got[server.name].append(value)
    for server in servers:
        if server.name in filled and server.name not in errors:
            guarded(errors, server, lambda s=server: raw("delete", s, scenario.name))
    say(f"{scenario.name}: {time.monotonic() - begin:.0f} s" + (f"  FAILED {errors}" if errors else ""))
    return {"about": scenario.about, "kind": scenario.kind, "durability": scenario.durability, "warm_rounds": warm,
            "rounds": got, "errors": errors}


def any_round(server, scenario, size, number, filled, run):
    match scenario.kind:
        case "startup":
            return startup_round(server)
        case "separate":
            return separate_round(run.work / server.name, server.programs)
        case "console":
            if number == 0:
                console.fill(server, command)
            return console.round_of(server)
        case "tenants":
            return tenants.round_of(server, command, run.options.quick)
        case "failover":
            if number == 0:
                create(server, scenario.name, scenario)
            return failover.round_of(server, scenario.name)
        case _:
            return round_of(server, scenario, size, number, filled, run.options.quick)


def guarded(errors, server, work):
    """One failing measure costs that measure, and is shown; it does not cost the rest of an hour."""
    try:
        return work()
    except (RuntimeError, subprocess.SubprocessError, ValueError, KeyError, OSError, SystemExit) as error:
        errors[server.name] = str(error)[-500:]
        return None
