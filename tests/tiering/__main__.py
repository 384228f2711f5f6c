"""Tiered topics in real clusters, compared with a model of what was acknowledged. Each scenario gets a new cluster.

  scripts/tools java python pythongrpc minio
  .tools/clients/bin/python -m tests.tiering [--minio] [SCENARIO...]
"""
import argparse
import os
import sys
import tempfile
import time
import traceback
from contextlib import ExitStack
from pathlib import Path

from tests.rig import ROOT
from tests.rig.minio import Minio
from tests.rig.store import S3, Directory

from .deployment import Deployment
from .lifecycle import delete_records, deletion, disabling, pages, retention_size, retention_time
from .outages import outage
from .readers import aborts, boundary, caught_up, full_queue, lag, lookups, protocols, shares, wide
from .recovery import imported, lost_settings, old_and_unclean, old_metadata, unrecorded_upload
from .replicas import deleted_gap, emptied_replica, erased, leaders, lost_markers, lost_object, reassigned, unclean

ANY_SIZE = [boundary, aborts, protocols, lookups, lag, caught_up, shares, wide, retention_time, retention_size, delete_records, deletion,
            disabling, pages, outage, full_queue]
REPLICATED = [leaders, erased, reassigned, unclean, deleted_gap, emptied_replica, lost_object, lost_markers, old_metadata, old_and_unclean,
              lost_settings, unrecorded_upload, imported]
SCENARIOS = {scenario.__name__: scenario for scenario in ANY_SIZE + REPLICATED}


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter,
                                     epilog="\n".join(f"{name:15} {scenario.__doc__}" for name, scenario in SCENARIOS.items()))
    parser.add_argument("names", nargs="*", metavar="SCENARIO")
    parser.add_argument("--list", action="store_true", help="print the scenarios' names")
    parser.add_argument("--minio", action="store_true", help="use MinIO behind a proxy that disturbs requests, instead of a directory")
    parser.add_argument("--dev", action="store_true", help="use `semel dev`, instead of three brokers")
    parser.add_argument("--programs", type=Path, default=os.environ.get("SEMEL_BIN_DIR", ROOT / "target/debug"))
    parser.add_argument("--work", type=Path, help="a new directory that keeps the data and the logs")
    options = parser.parse_args()
    possible = [name for name, scenario in SCENARIOS.items() if scenario in ANY_SIZE or not options.dev]
    if unknown := set(options.names) - set(possible):
        parser.error(f"there is no scenario {', '.join(unknown)}{' for one broker' * options.dev}")
    options.names = options.names or possible
    return options


def passes(name: str, options: argparse.Namespace, work: Path, minio: Minio | None) -> bool:
    start = time.monotonic()
    with ExitStack() as stack:
        store = S3(stack, minio, name) if minio else Directory(work / name)
        cluster = stack.enter_context(Deployment(work / name, options.programs, store, options.dev))
        try:
            SCENARIOS[name](cluster)
            cluster.await_health()
            cluster.check_no_panic()
        except Exception:
            print(f"{name}: FAILED\n{traceback.format_exc()}health: {cluster.causes()}", file=sys.stderr)
            return False
        print(f"{name}: passed in {time.monotonic() - start:.0f} s")
    return True


def main() -> int:
    options = parse()
    if options.list:
        print(*options.names, sep="\n")
        return 0
    sys.stdout.reconfigure(line_buffering=True)
    with ExitStack() as stack:
        work = Path(options.work or stack.enter_context(tempfile.TemporaryDirectory(prefix="semel-tiering-"))).resolve()
        minio = stack.enter_context(Minio(work / "minio")) if options.minio else None
        results = [passes(name, options, work, minio) for name in options.names]
    return int(not all(results))


if __name__ == "__main__":
    sys.exit(main())
