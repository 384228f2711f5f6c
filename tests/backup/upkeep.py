"""Checks that a backup stays correct while logs are compacted and purged, brokers fail, and objects are lost.

  .tools/clients/bin/python -m tests.backup.upkeep [a new directory that keeps the logs]
"""
import os
import shutil
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from pathlib import Path
from threading import Event

from confluent_kafka import KafkaException, Producer
from confluent_kafka.admin import NewTopic

from tests.rig import ROOT, CheckError, clients
from tests.rig.store import Directory
from tests.rig.wait import TIMEOUT_S, until
from tests.rig.wire import raw

from .sites import Site

ROWS = 20
TOPICS = {
    "steps": {},
    "quiet": {},
    "table": {"cleanup.policy": "compact", "segment.ms": "300", "delete.retention.ms": "0", "min.cleanable.dirty.ratio": "0"},
    "purged": {"semel.idempotency.keys": "true", "segment.ms": "300", "file.delete.delay.ms": "0"},
}


def send_keyed(producer: Producer, step: int) -> None:
    producer.produce("purged", str(step), headers=[("idempotency-key", str(step))])


def write(site: Site, stop: Event) -> None:
    producer, step = clients.transactional(site, "writer"), 0
    while not stop.wait(0.05):
        producer.begin_transaction()
        try:
            producer.produce("steps", str(step).ljust(50_000))
            producer.produce("table", "row", str(step))
            producer.produce("table", None, str(step - ROWS))
            send_keyed(producer, step)
            producer.commit_transaction(TIMEOUT_S)
            step += 1
        except KafkaException:
            producer.abort_transaction(TIMEOUT_S)
        if step % 5 == 0:
            with suppress(CheckError, OSError):
                raw.delete_records(site, "purged", -1)


def check(site: Site) -> int:
    steps = [int(record.value) for record in clients.read(site, "steps")]
    count = len(steps)
    clients.check_equal("the steps", range(count), steps)
    table = {int(record.key): record.value for record in clients.read(site, "table")}
    clients.check_equal("the table", range(count - ROWS, count), sorted(key for key, value in table.items() if value))
    assert [record.value for record in clients.read(site, "quiet")] == [b"second topic"]
    assert [record.value for record in clients.read(site, "unclean")] == [b"kept", b"new", b"newer"]
    end, producer = raw.offset(site, "purged"), clients.producer(site)
    for step in range(count + 2):
        send_keyed(producer, step)
        producer.flush(TIMEOUT_S)
    stored = [int(record.value) for record in clients.read(site, "purged") if record.offset >= end]
    clients.check_equal("the keys that were still free", [count, count + 1], stored)
    return count


def await_cut(site: Site, what: str) -> None:
    def is_intact() -> bool:
        with suppress(CheckError):
            return site.backup("verify")["cuts"][-1]["time_ms"] > since * 1000
        return False

    since = time.time()
    until(f"an intact cut {what}", is_intact, 1)
    print(f"an intact cut {what}: after {time.time() - since:.1f} s", flush=True)


def replace_records(site: Site) -> None:
    """Leaves an offset that was backed up to another record."""
    settings = {"unclean.leader.election.enable": "true", "min.insync.replicas": "1"}
    clients.administer(site, lambda admin: admin.create_topics([NewTopic("unclean", 1, replica_assignment=[[2, 3]], config=settings)]))
    clients.send(clients.producer(site), "unclean", ["kept"])
    site.broker(3).kill()
    clients.send(clients.producer(site), "unclean", ["lost"])
    await_cut(site, "without a follower")
    site.broker(2).kill()
    site.broker(3).restart()
    clients.send(clients.producer(site), "unclean", ["new", "newer"])
    site.broker(2).restart()
    await_cut(site, "after an unclean election")


def disturb(site: Site, backup: Path) -> None:
    clients.send(clients.producer(site), "quiet", ["first topic"])
    await_cut(site, "at first")
    clients.delete(site, "quiet")
    clients.create(site, "quiet")
    clients.send(clients.producer(site), "quiet", ["second topic"])
    clients.add_partitions(site, "quiet", 3)
    site.broker(1).kill()
    await_cut(site, "from another broker")
    site.broker(1).restart()
    await_cut(site, "from the first broker again")
    with site.broker(1).frozen():
        await_cut(site, "while that is frozen")
    await_cut(site, "when it wakes up")
    shutil.rmtree(backup / "data", ignore_errors=True)
    await_cut(site, "after all data was lost")
    for folder in ("data", "cuts"):
        for path in list((backup / folder).iterdir()):
            with suppress(OSError), path.open("r+b") as file:
                file.write(bytes(100))
        await_cut(site, f"after damage to the {folder}")
    cuts = list((backup / "cuts").glob("*.cut"))
    site.until("the cuts to expire", lambda: not any(path.exists() for path in cuts))
    end = raw.offset(site, "steps")
    site.until("more transactions", lambda: raw.offset(site, "steps") > end + 3 * ROWS)
    await_cut(site, "after a sweep")


def main() -> None:
    with ExitStack() as stack:
        work = Path(sys.argv[1] if sys.argv[1:] else stack.enter_context(tempfile.TemporaryDirectory(prefix="semel-backup-"))).resolve()
        programs, store, stop = Path(os.environ.get("SEMEL_BIN_DIR", ROOT / "target/debug")), Directory(work), Event()
        site, restored = Site(stack, work / "original", programs, store, 3), Site(stack, work / "restored", programs, store, 1)
        site.start()
        replace_records(site)
        for topic, settings in TOPICS.items():
            clients.create(site, topic, 1, settings)
        writer = stack.enter_context(ThreadPoolExecutor(1)).submit(write, site, stop)
        stack.callback(stop.set)
        disturb(site, store.root / site.id / "backup")
        restored.restore(site)
        stop.set()
        writer.result()
        site.destroy()
        restored.start()
        print(f"{check(restored)} transactions were restored with their tombstones and keys")


if __name__ == "__main__":
    main()
