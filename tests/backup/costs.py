"""What backups cost, counted at a mock store, and a restore over a bad link.

  .tools/clients/bin/python -m tests.backup.costs SCENARIO [MINUTES]

  history  a restore and a broker beside ten million older objects
  link     the bank, restored over 10 Mbit/s with a minute's outage and three kills
  rate     a restore of 1 GB, beside a plain download from the same store
  idle     the requests of three idle brokers with a cut each minute, over MINUTES (30)
  busy     the same with 1 MB/s over 200 partitions
"""
import os
import random
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack, suppress
from pathlib import Path

from tests.rig import ROOT, CheckError, clients
from tests.rig.process import Process
from tests.rig.wait import TIMEOUT_S, until

from .mock import MockStore
from .sites import Site

MIB = 1 << 20
PROGRAMS = Path(os.environ.get("SEMEL_BIN_DIR", ROOT / "target/debug"))
DEFAULTS = {"semel.backup.interval.ms": 60_000, "semel.backup.retention.ms": 604_800_000, "remote.log.manager.task.interval.ms": 30_000,
            "log.retention.check.interval.ms": 300_000, "log.cleaner.backoff.ms": 15_000}
# After a start, the claims need this long to become quiet.
SETTLING_S = 150


def start(stack: ExitStack, work: Path, store: MockStore, brokers: int, interval_ms: int) -> Site:
    site = Site(stack, work / "original", PROGRAMS, store, brokers)
    site.configure(DEFAULTS | {"semel.backup.interval.ms": interval_ms})
    site.start()
    return site


def fill(site: Site, topic: str, partitions: int, megabytes: int) -> None:
    clients.create(site, topic, partitions)
    producer = clients.producer(site)
    for number in range(megabytes * 10):
        producer.produce(topic, random.randbytes(100_000), partition=number % partitions)
    assert producer.flush(TIMEOUT_S) == 0


def await_cut(site: Site) -> None:
    now_ms = time.time() * 1000
    site.until("a cut", lambda: any(cut["time_ms"] > now_ms for cut in site.backup("list")))


def restore_command(lost: Site, new: Site) -> list[str]:
    settings = lost.store.settings()
    return lost.command("backup", "restore", f"--from={settings.pop('semel.object.store.url')}", f"--to={new.data}", "--brokers=1",
                        *(f"--set={name}={value}" for name, value in settings.items()))


def peak_memory(process: Process) -> int:
    """Runs it to its end. The kernel's figure for a child would include this process."""
    peak = 0
    with process:
        while process.wait(0.01) is None:
            with suppress(CheckError, OSError, ValueError):
                peak = process.memory("VmHWM")
        assert process.wait() == 0, process.output()
    return peak


def history(stack: ExitStack, work: Path, store: MockStore) -> None:
    site = start(stack, work, store, 1, 1000)
    fill(site, "orders", 8, 200)
    await_cut(site)
    costs = []
    for count in 0, 10_000_000:
        site.stop()
        # As if the first cut had written them, and still needed them.
        store.old = f"{site.id}/backup/data/{1:012}_", range(0, 1 << 64, (1 << 64) // max(count, 1))[:count]
        store.requests.clear()
        peak = peak_memory(Process(work / "restore.log", restore_command(site, Site(stack, work / f"new-{count}", PROGRAMS, store, 1))))
        requests = store.requests.total()
        site.start()
        for _ in range(3):
            await_cut(site)
        costs.append((requests, peak // MIB, site.brokers[0].memory("VmHWM") // MIB))
        print("{} older objects: a restore makes {} requests in {} MiB; the broker needs {} MiB".format(count, *costs[-1]))
    (requests, _, broker), (more_requests, restore, later_broker) = costs
    assert more_requests <= requests + 20 and restore < 256 and later_broker < broker + 32


def link(stack: ExitStack, work: Path, store: MockStore) -> None:
    site = start(stack, work, store, 3, 1000)
    site.semel("config", "set", "semel.topic.restore.window.ms=1h")
    site.semel("demo", "bank", f"--cluster={site.grpc}", "--seconds=20", f"--data={work / 'bank'}")
    # The demo has tidied up.
    for topic in site.query("topic", "deleted"):
        site.semel("topic", "restore", topic["name"])
    fill(site, "archive", 2, 100)
    topics = [topic["name"] for topic in site.query("topic", "list")]
    expected = {topic: clients.read(site, topic) for topic in topics}
    assert len(topics) > 1
    await_cut(site)
    site.destroy()

    new, size = Site(stack, work / "restored", PROGRAMS, store, 1), sum(map(len, store.objects.values()))
    restore, began = stack.push(Process(work / "restore.log", restore_command(site, new))), time.monotonic()
    store.bytes_per_s, store.sent = 1_250_000, 0
    for megabytes, is_killed in (25, True), (40, False), (55, True), (80, True):
        if not restore.is_running():
            restore.spawn()
        until("progress", lambda goal=megabytes * 1e6: restore.check_running() or store.sent > goal)
        if is_killed:
            restore.kill()
        else:
            store.is_down = True
            time.sleep(60)
            store.is_down = False
    restore.spawn()
    assert restore.wait(3 * TIMEOUT_S) == 0, restore.output()
    print(f"restored in {time.monotonic() - began:.0f} s, with {store.sent / 1e6:.0f} MB downloaded of a backup of {size / 1e6:.0f} MB")
    new.start()
    for topic, records in expected.items():
        clients.check_equal(topic, records, clients.read(new, topic))
    print(f"{sum(map(len, expected.values()))} records of {len(topics)} topics are the same")


def rate(stack: ExitStack, work: Path, store: MockStore) -> None:
    site = start(stack, work, store, 1, 1000)
    fill(site, "orders", 8, 1000)
    await_cut(site)
    site.destroy()
    urls = [f"http://127.0.0.1:{store.server_port}/mock/{key}" for key in store.objects]
    for link, limit in ("1 Gbit/s", 125_000_000), ("loopback", 0):
        began, store.sent, store.bytes_per_s = time.monotonic(), 0, limit
        curl = ["curl", "--silent", "--fail", "--noproxy", "*", "--parallel", "--parallel-immediate", "--parallel-max", "8"]
        subprocess.run([*curl, *urls], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, check=True)
        plain, began, store.sent = store.sent / (time.monotonic() - began), time.monotonic(), 0
        peak_memory(Process(work / "restore.log", restore_command(site, Site(stack, work / str(limit), PROGRAMS, store, 1))))
        restore = store.sent / (time.monotonic() - began)
        print(f"{link}: a restore has {restore / 1e6:.0f} MB/s, and {restore / plain:.2f} of a plain download's rate")


def count(stack: ExitStack, work: Path, store: MockStore, minutes: int, bytes_per_s: int) -> None:
    site = start(stack, work, store, 3, 60_000)
    clients.create(site, "orders", 200)
    producer, sent = clients.producer(site, {"linger.ms": 500}), 0
    for seconds in SETTLING_S, minutes * 60:
        store.requests.clear()
        began, store.received, store.sent = time.monotonic(), 0, 0
        for second in range(seconds):
            for _ in range(bytes_per_s // 50_000):
                producer.produce("orders", random.randbytes(50_000), partition=(sent := sent + 1) % 200)
            producer.poll(0)
            time.sleep(max(0, began + second + 1 - time.monotonic()))
    assert producer.flush(TIMEOUT_S) == 0 and not site.health()
    hourly = {kind: round(number * 60 / minutes) for kind, number in store.requests.items()}
    print(f"an hour of 3 brokers: {hourly}, {store.received * 60 / minutes / 1e6:.0f} MB up, {store.sent * 60 / minutes / 1e6:.0f} MB down")


def main() -> None:
    scenario, minutes = [*sys.argv, ""][1], int([*sys.argv, 30, 30][2])
    with ExitStack() as stack:
        work = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="semel-costs-")))
        store = MockStore(work)
        match scenario:
            case "history":
                history(stack, work, store)
            case "rate":
                rate(stack, work, store)
            case "link":
                link(stack, work, store)
            case "idle" | "busy":
                count(stack, work, store, minutes, 1_000_000 * (scenario == "busy"))
            case _:
                sys.exit(__doc__)


if __name__ == "__main__":
    main()
