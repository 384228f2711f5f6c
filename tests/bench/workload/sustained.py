"""Rounds in which every side has to write to the disk, and the disk's own rate for as many bytes."""
import functools
import os
import shutil
import statistics
import time
from dataclasses import replace
from pathlib import Path
from typing import Any

from .load import RECORD_BYTES
from .measures import MB, Measure, limit_name

# A round writes this many times the kernel's limit for dirty pages, after a lead-in of an eighth of that.
DIRTY_LIMITS = 2
# Only bounds a round: its bytes end it.
LIMIT_SECONDS = 900
HALF_SECONDS = 60
WARM_UP_BYTES = 400 * MB


@functools.cache
def round_bytes() -> int:
    counters = dict(line.split() for line in Path("/proc/vmstat").read_text().splitlines())
    return DIRTY_LIMITS * int(counters["nr_dirty_threshold"]) * os.sysconf("SC_PAGE_SIZE")


def resolve(measure: Measure, earlier: dict[str, Any], work: Path) -> Measure:
    """The measure with its size or its rate on this machine. All sides get the same."""
    if measure.half:
        limits = [statistics.median(one["mb_per_s"] for one in side) for side in earlier[limit_name(measure)]["rounds"].values() if side]
        if not limits:
            raise RuntimeError(f"{limit_name(measure)} measured no rate")
        measure = replace(measure, rate=int(min(limits) * MB / 2 / RECORD_BYTES))
        measure = replace(measure, about=f"{measure.about} ({measure.rate:,} records/s)")
    else:
        measure = replace(measure, bytes_max=round_bytes(), about=f"{measure.about} ({round_bytes() / 1e9:.1f} GB)")
    needed = 2 * (measure.bytes_max or measure.rate * HALF_SECONDS * RECORD_BYTES)
    if shutil.disk_usage(work).free < needed:
        raise RuntimeError(f"it needs {needed / 1e9:.0f} GB of free disk space; a lower vm.dirty_bytes makes the rounds smaller")
    return measure


def seconds(measure: Measure) -> int:
    return HALF_SECONDS if measure.half else LIMIT_SECONDS


def warm_up(measure: Measure) -> Measure:
    return replace(measure, bytes_max=min(measure.bytes_max, WARM_UP_BYTES))


@functools.cache
def disk_mb_per_s(work: Path) -> float:
    """A round's bytes, written to one file through the page cache and synced at the end."""
    block, path = os.urandom(1 << 20), work / "bare-disk"
    os.sync()
    try:
        with path.open("wb", buffering=0) as file:
            begin = time.monotonic()
            written = sum(file.write(block) for _ in range(round_bytes() // len(block)))
            os.fsync(file.fileno())
            return written / MB / (time.monotonic() - begin)
    finally:
        path.unlink(missing_ok=True)
