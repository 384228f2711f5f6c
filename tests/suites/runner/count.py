"""The verdict on a trial's output."""
from collections import Counter
from collections.abc import Iterable, Mapping

from .witness import PARTITIONS, TrialError


def check_count(fed: int, numbers: Iterable[int], replays: Mapping[int, int] | None = None) -> int:
    """Each number below `fed` must be there once, and no other. `replays` allows a number that many more copies.

    Returns the count of such copies."""
    seen, replays = Counter(numbers), replays or {}
    faults = {
        "lost": [number for number in range(fed) if number not in seen],
        "doubled": [number for number, copies in seen.items() if copies > 1 + replays.get(number, 0)],
        "never fed": [number for number in seen if not 0 <= number < fed],
    }
    if any(faults.values()):
        raise TrialError("; ".join(f"{len(found)} of {fed} {fault}, from {min(found)}" for fault, found in faults.items() if found))
    return seen.total() - fed


def check_order(output: Iterable[tuple[int, int]]) -> None:
    """Of (partition, number) in the order of offsets: what shares an input and an output partition must keep its order."""
    last: dict[tuple[int, int], int] = {}
    for partition, number in output:
        path = (number % PARTITIONS, partition)
        if number < last.get(path, 0):
            raise TrialError(f"out of order: {number} after {last[path]} in partition {partition}")
        last[path] = number
