"""A consumer that replays a topic from disk, again and again, beside the measured load."""
import contextlib
import os
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

from tests.rig import binary

from . import programs
from .measures import Measure
from .sides import Side

TOPIC = "cold-replay"
PARTITIONS = 10


def fill(side: Side, measure: Measure) -> None:
    programs.result_of(binary("raw-load"), "produce", side.bootstrap, TOPIC, "--partitions", PARTITIONS, "--bytes", measure.cold_bytes)


@contextlib.contextmanager
def replaying(side: Side) -> Iterator[dict[str, float]]:
    """Replays until the block ends; the dictionary then has the replay's speed."""
    stop = threading.Event()
    figures: dict[str, float] = {}
    with ThreadPoolExecutor(1) as pool:
        speed = pool.submit(replay, side, stop)
        try:
            yield figures
        finally:
            stop.set()
        figures["replay_mb_per_s"] = speed.result()


def replay(side: Side, stop: threading.Event) -> float:
    size, seconds, before = 0, 0.0, bytes_read_from_disk(side)
    segments = list(side.server.data.glob(f"**/{TOPIC}-*/*.log"))
    while not (size and stop.is_set()):
        for segment in segments:
            with open(segment, "rb") as file:
                # This drops only clean pages; every round begins with a sync.
                os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
        got = programs.result_of(binary("raw-load"), "fetch", side.bootstrap, TOPIC, "--partitions", PARTITIONS, "--bytes", 1 << 40)
        size, seconds = size + got["bytes"], seconds + got["seconds"]
    if (from_disk := bytes_read_from_disk(side) - before) < size / 2:
        raise RuntimeError(f"the replay was not cold: of {size} bytes the broker read {from_disk} from disk")
    return size / seconds / 1e6


def bytes_read_from_disk(side: Side) -> int:
    counters = dict(line.split(": ") for line in side.server.node.proc("io").read_text().splitlines())
    return int(counters["read_bytes"])
