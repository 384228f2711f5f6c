"""Runs the workload measures of one fleet: warms Kafka up, then gives the sides their rounds in turn."""
import contextlib
import dataclasses
import os
import shutil
import sys
import time
from collections.abc import Iterable, Iterator
from typing import Any

from .. import slow_disk
from . import load, sides, sustained
from .load import Figures
from .measures import Fleet, Measure
from .sides import Side

SECONDS, QUICK_SECONDS = 8, 4
# Long enough that Kafka has to write to the disk too.
LIMIT_SECONDS, QUICK_LIMIT_SECONDS = 60, 10
# Kafka is warm when so many rounds in a row differ by no more than this factor.
AGREEING_ROUNDS, AGREEMENT = 3, 1.15
WARM_ROUNDS_MAX, WARM_LIMIT_S = 12, 150


def run_fleet(fleet: Fleet, measures: Iterable[Measure], run: Any, results: dict[str, Any]) -> None:
    """Adds each measure to `results`. `run` is the fleet's `run.Run`."""
    chosen = [(measure, names) for measure in measures if (names := sides.names(measure, run.options))]
    started: dict[str, Side] = {}
    errors: dict[str, str] = {}
    run.work.mkdir()
    try:
        os.sync()
        sync_ms = slow_disk.measure_sync_ms(run.work, fleet.sync_ms)
        for name in dict.fromkeys(name for _, names in chosen for name in names):
            with recording(errors, name):
                side = started[name] = sides.make(name, fleet, run.work / name, run.options.baseline)
                side.start()
                results["versions"][name.removesuffix("-os").removesuffix("-acls")] = side.server.version()
        for measure, names in chosen:
            failed = {name: errors[name] for name in names if name in errors}
            resolved, disk = measure, None
            try:
                if measure.sustained:
                    resolved, disk = sustained.resolve(measure, results["workloads"], run.work), sustained.disk_mb_per_s(run.work)
                elif measure.is_limit:
                    resolved = dataclasses.replace(measure, seconds=QUICK_LIMIT_SECONDS if run.options.quick else LIMIT_SECONDS,
                                                   bytes_max=shutil.disk_usage(run.work).free // (2 * fleet.brokers))
                    disk = sustained.disk_mb_per_s(run.work)
            except (RuntimeError, OSError) as error:
                failed = dict.fromkeys(names, str(error))
            got = run_measure(resolved, [started[name] for name in names if name not in failed], run, failed)
            results["workloads"][measure.name] = {**got, "sync_ms": sync_ms, "disk_mb_per_s": disk}
    finally:
        for side in started.values():
            side.server.stop()
        shutil.rmtree(run.work, ignore_errors=True)


def run_measure(measure: Measure, compared: list[Side], run: Any, errors: dict[str, str]) -> dict[str, Any]:
    begin, seconds = time.monotonic(), QUICK_SECONDS if run.options.quick else SECONDS
    rounds: dict[str, list[Figures]] = {name: [] for name in [*(side.name for side in compared), *errors]}
    warm_up = None
    for side in compared:
        with recording(errors, side.name):
            load.create_topics(side, measure)
            if side.name == "kafka":
                warm_up = warm(side, sustained.warm_up(measure) if measure.has_topic_per_round else measure, seconds)
                if measure.is_limit:
                    renew_topics(side, measure)
            side.settle()
    seconds = sustained.seconds(measure) if measure.sustained else measure.seconds or seconds
    for number in range(run.rounds if compared else 0):
        first = number % len(compared)
        for side in compared[first:] + compared[:first]:
            if side.name in errors:
                continue
            # No side pays for what another left in the page cache.
            os.sync()
            with recording(errors, side.name), run.memory.lent(load.bytes_written(measure, seconds)):
                rounds[side.name].append(load.one_round(side, measure, seconds))
                # A JVM goes on compiling and collecting, on the cores that the next side needs.
                side.settle(limit_s=2)
            if measure.has_topic_per_round:
                with recording(errors, side.name):
                    renew_topics(side, measure, is_last=number + 1 == run.rounds)
    for side in [] if measure.has_topic_per_round else compared:
        with recording(errors, side.name):
            load.delete_topics(side, measure)
            side.settle()
    print(f"{measure.name}: {time.monotonic() - begin:.0f} s" + (f"  FAILED {errors}" if errors else ""), file=sys.stderr, flush=True)
    return {"measure": dataclasses.asdict(measure), "rounds": rounds, "kafka_warm_up": warm_up, "errors": errors}


def renew_topics(side: Side, measure: Measure, is_last: bool = False) -> None:
    load.delete_topics(side, measure)
    side.await_deletion(measure.name)
    if not is_last:
        load.create_topics(side, measure)


def warm(side: Side, measure: Measure, seconds: int) -> dict[str, Any]:
    """Runs rounds that do not count until they agree, or a bound is reached."""
    rounds: list[Figures] = []
    deadline = time.monotonic() + WARM_LIMIT_S
    while not agree(rounds, measure) and len(rounds) < WARM_ROUNDS_MAX and time.monotonic() < deadline:
        os.sync()
        rounds.append(load.one_round(side, measure, seconds))
    return {"rounds": rounds, "agreed": agree(rounds, measure)}


def agree(rounds: list[Figures], measure: Measure) -> bool:
    """The p99 is left out: single pauses decide it, however warm the JVM is."""
    if len(rounds) < AGREEING_ROUNDS:
        return False
    fields = ("cpu_s_per_gb", "ack_p50_ms" if measure.rate else "mb_per_s")
    series = ([figures[field] for figures in rounds[-AGREEING_ROUNDS:]] for field in fields)
    return all(max(values) <= min(values) * AGREEMENT for values in series)


@contextlib.contextmanager
def recording(errors: dict[str, str], side: str) -> Iterator[None]:
    """A failure costs one side its measure, not the whole run. The first one is kept: later ones follow from it."""
    try:
        yield
    except (RuntimeError, OSError, ValueError, SystemExit) as error:
        errors.setdefault(side, str(error))
