"""Destroys a cluster and its disks under an exactly-once application, restores it, and checks the result with librdkafka.

  scripts/tools java javatests python minio
  .tools/clients/bin/python -m tests.backup streams --minio
"""
import argparse
import os
import random
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

from tests.rig import ROOT, clients
from tests.rig.minio import Minio
from tests.rig.store import S3, Directory

from . import checker
from .applications import Application, Feeder, Pipeline, Streams
from .pipeline import PARTITIONS
from .sites import Site

APPLICATIONS = {"streams": Streams, "librdkafka": Pipeline}
TIERED = {"remote.storage.enable": "true", "segment.ms": "2000", "local.retention.ms": "1000"}
SIZES = (1, 2, 3, 4)


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("application", choices=APPLICATIONS)
    parser.add_argument("--rounds", type=int, default=3, help="each round destroys the cluster that the last one restored")
    parser.add_argument("--minio", action="store_true", help="back up to MinIO behind a faulty proxy, instead of a directory")
    parser.add_argument("--programs", type=Path, default=os.environ.get("SEMEL_BIN_DIR", ROOT / "target/debug"))
    parser.add_argument("--work", type=Path, help="a new directory that keeps the backups and the logs")
    return parser.parse_args()


def run_until_destroyed(site: Site, application: Application, restored: int) -> Feeder:
    application.start(site)
    feeder = Feeder(site, application.input, restored)
    site.until("new results", lambda: len(clients.read(site, application.output)) > restored)
    site.until("input that is only in the store", lambda: checker.local_start(site, application.input) > 0)
    # Time for Streams to purge its repartition topic, and for the cleaner to compact the changelog.
    time.sleep(random.uniform(0, 8))
    now_ms = time.time() * 1000
    site.until("a new cut", lambda: any(cut["time_ms"] > now_ms for cut in site.backup("list")))
    time.sleep(random.uniform(0, 2))
    site.destroy()
    return feeder


def run_to_the_end(site: Site, application: Application, restored: int) -> int:
    application.start(site)
    total = Feeder(site, application.input, restored, transactions=5).finish()
    site.until("the last results", lambda: len(clients.read(site, application.output)) >= total)
    site.until("the last commit", lambda: not any(checker.has_open_transaction(site, topic) for topic in application.topics()))
    counts = checker.check(site, application, total)
    assert counts.inputs == counts.results == total, counts
    site.destroy()
    return total


def main() -> None:
    options, restored = parse(), 0
    sys.stdout.reconfigure(line_buffering=True)
    with ExitStack() as stack:
        work = Path(options.work or stack.enter_context(tempfile.TemporaryDirectory(prefix="semel-backup-"))).resolve()
        store = S3(stack, stack.enter_context(Minio(work / "minio"))) if options.minio else Directory(work)
        site = Site(stack, work / "original", options.programs, store, 3)
        site.start()
        application = APPLICATIONS[options.application](site)
        for topic in (application.input, application.output):
            clients.create(site, topic, PARTITIONS, TIERED)
        for number in range(1, options.rounds + 1):
            feeder, lost = run_until_destroyed(site, application, restored), site
            lost.backup("verify", "--all")
            size = random.choice([size for size in SIZES if size != len(lost.brokers)])
            site = Site(stack, work / f"restored-{number}", options.programs, store, size)
            cut = site.restore(lost)
            site.start()
            counts = checker.check(site, application, feeder.acknowledged(before_ms=cut["time_ms"]))
            print(f"round {number}: cut {cut['cut']}, from {len(lost.brokers)} brokers to {len(site.brokers)}: {counts}")
            restored = counts.inputs
        print(f"{run_to_the_end(site, application, restored)} records were processed exactly once")


if __name__ == "__main__":
    main()
