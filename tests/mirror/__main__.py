"""Mirrors between real clusters, checked with librdkafka and raw requests. Without names, every scenario but `streams` and `fence` run.

  scripts/tools java python
  .tools/clients/bin/python -m tests.mirror [SCENARIO...]
"""
import argparse
import os
import sys
import tempfile
import time
import traceback
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

from tests.rig import ROOT
from tests.rig.cluster import Cluster

from .bystanders import bystanders
from .clusters import DEV, OPEN_AUTHORIZER, SEPARATE, WITH_REGISTRY, FarKafka, Kafka
from .command import Mirror
from .copying import changes, codecs, gaps, throttle
from .failures import disaster, recreated
from .fence import fence
from .moving import producer_ids, purges, round_trip, writers
from .streams import streams
from .waves import waves

# The scenarios of a stage run at the same time, from one source. The later ones kill it.
STAGES = [[round_trip, writers, producer_ids, codecs, gaps, changes, throttle, recreated, purges, waves, bystanders], [fence], [disaster],
          [streams]]
SCENARIOS = {scenario.__name__: scenario for stage in STAGES for scenario in stage}


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter,
                                     epilog="\n".join(f"{name:13} {scenario.__doc__}" for name, scenario in SCENARIOS.items()))
    parser.add_argument("names", nargs="*", metavar="SCENARIO", default=[name for name in SCENARIOS if name not in ("streams", "fence")])
    parser.add_argument("--source", choices=("kafka", "kafka3", "kafka2", "semel", "far"), default="kafka")
    parser.add_argument("--authorizer", action="store_true", help="the source enforces ACLs, and admits everyone where it has none")
    parser.add_argument("--separate", action="store_true", help="copy to three brokers, instead of `semel dev`")
    parser.add_argument("--programs", type=Path, default=os.environ.get("SEMEL_BIN_DIR", ROOT / "target/debug"))
    parser.add_argument("--work", type=Path, help="a new directory that keeps the data and the logs")
    options = parser.parse_args()
    if unknown := set(options.names) - set(SCENARIOS):
        parser.error(f"there is no scenario {', '.join(unknown)}")
    return options


def passes(mirror: Mirror) -> bool:
    start = time.monotonic()
    try:
        SCENARIOS[mirror.name](mirror)
        mirror.target.check_no_panic()
    except Exception:
        status = mirror.attempt("describe", "--partitions")
        print(f"{mirror.name}: FAILED\n{traceback.format_exc()}{' '.join(status.stdout.split())}{status.stderr}", file=sys.stderr)
        return False
    print(f"{mirror.name}: passed in {time.monotonic() - start:.0f} s")
    return True


def main() -> int:
    options, results = parse(), []
    sys.stdout.reconfigure(line_buffering=True)
    with ExitStack() as stack:
        programs = options.programs.resolve()
        work = Path(options.work or stack.enter_context(tempfile.TemporaryDirectory(prefix="semel-mirror-"))).resolve()
        if options.source == "semel":
            source = Cluster(work / "source", *DEV, programs)
        elif options.source == "far":
            source = FarKafka(stack, work / "source", programs)
        else:
            source = Kafka(stack, work / "source", options.source.removeprefix("kafka"))
        for node in source.nodes if options.authorizer else []:
            node.settings |= OPEN_AUTHORIZER
        stack.enter_context(source)
        targets: dict[str, Cluster] = {}

        def mirror_of(name: str) -> Mirror:
            # These kill their target.
            owner = name if name in ("producer_ids", "streams", "waves", "bystanders", "fence") else "target"
            if owner not in targets:
                shape, settings = SEPARATE if options.separate or name == "streams" else DEV
                if options.source == "far":
                    shape, settings = WITH_REGISTRY
                targets[owner] = stack.enter_context(Cluster(work / owner, shape, settings, programs))
            return Mirror(name, source, targets[owner])

        for stage in STAGES:
            with ThreadPoolExecutor(len(stage)) as pool:
                results += pool.map(passes, (mirror_of(one.__name__) for one in stage if one.__name__ in options.names))
    return int(not all(results))


if __name__ == "__main__":
    sys.exit(main())
