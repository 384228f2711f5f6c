"""A disk whose syncs take a set time, by slow_sync.c. Run as a program, it prints the median sync time in a directory."""
import os
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path

LIBRARY = Path(__file__).resolve().parents[2] / ".tools/slow-sync.so"


def environment(sync_ms: int) -> dict[str, str]:
    """The variables that slow a process's syncs down; none for 0, the disk as it is."""
    return {"LD_PRELOAD": str(LIBRARY), "SLOW_SYNC_MS": str(sync_ms)} if sync_ms else {}


def measure_sync_ms(directory: Path, sync_ms: int) -> float:
    """The median time of a 1 KiB append and its sync, for a process with that environment."""
    out = subprocess.check_output([sys.executable, __file__, directory], env={**os.environ, **environment(sync_ms)})
    if (measured := float(out)) < sync_ms:
        raise SystemExit(f"{LIBRARY} has no effect: syncs take {measured:.2f} ms, not {sync_ms}")
    return measured


def median_sync_ms(directory: str) -> float:
    took = []
    with tempfile.TemporaryFile(dir=directory, buffering=0) as file:
        for _ in range(100):
            time.sleep(0.005)
            begin = time.monotonic()
            file.write(bytes(1024))
            os.fdatasync(file.fileno())
            took.append(time.monotonic() - begin)
    return statistics.median(took) * 1000


if __name__ == "__main__":
    print(median_sync_ms(sys.argv[1]))
