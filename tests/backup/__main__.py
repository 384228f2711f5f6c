"""Destroys a cluster and its disks under an exactly-once application, restores it, and checks the result with librdkafka.

  scripts/tools java javatests python minio
  .tools/clients/bin/python -B tests/backup streams --minio
"""
import argparse
import os
import random
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

sys.path.extend(str(Path(__file__).resolve().parents[2] / folder) for folder in ("scripts", "tests/mirror"))

import checker
import clients
from applications import PARTITIONS, Application, Feeder, Pipeline, Streams
from benchlib.servers import ROOT
from sites import Site, Store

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
    site.until("a new cut", lambda: any(cut["time_ms"] > now_ms for cut in site.store.backup("list", site.id)))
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
        store = Store(stack, work / "store", options.programs.resolve(), options.minio)
        site = Site(stack, work / "original", store, 3)
        site.start()
        application = APPLICATIONS[options.application](site)
        for topic in (application.input, application.output):
            clients.create(site, topic, PARTITIONS, TIERED)
        for number in range(1, options.rounds + 1):
            feeder, lost = run_until_destroyed(site, application, restored), site
            store.backup("verify", lost.id, "--all")
            site = Site(stack, work / f"restored-{number}", store, random.choice([size for size in SIZES if size != len(lost.brokers)]))
            cut = site.restore(lost)
            site.start()
            counts = checker.check(site, application, feeder.acknowledged(before_ms=cut["time_ms"]))
            print(f"round {number}: cut {cut['cut']}, from {len(lost.brokers)} brokers to {len(site.brokers)}: {counts}")
            restored = counts.inputs
        print(f"{run_to_the_end(site, application, restored)} records were processed exactly once")
        if store.proxy:
            print(f"the proxy's requests and faults: {dict(store.proxy.counts)}")


if __name__ == "__main__":
    main()
