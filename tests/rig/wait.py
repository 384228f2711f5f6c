"""Polling with a deadline."""
import time
from collections.abc import Callable, Iterator

from . import CheckError

# Only a failure waits that long.
TIMEOUT_S = 120
# What is awaited, for the error message. A function is called after the last attempt.
Goal = str | Callable[[], str]


def polls(timeout_s: float, pause_s: float, pause_max_s: float) -> Iterator[None]:
    """Yields at once, and then after each pause until the time is up. The pauses grow by half."""
    deadline = time.monotonic() + timeout_s
    yield
    while time.monotonic() < deadline:
        time.sleep(pause_s)
        pause_s = min(pause_s * 1.5, pause_max_s)
        yield


def wait_for(condition: Callable[[], object], timeout_s: float, pause_s: float = 0.02, pause_max_s: float = 0.3) -> bool:
    """Whether the condition came true in time."""
    return any(condition() for _ in polls(timeout_s, pause_s, pause_max_s))


def attempts(goal: Goal, pause_s: float = 0.02, timeout_s: float = TIMEOUT_S) -> Iterator[None]:
    """For a loop that is left when its goal is reached. Fails if that takes too long."""
    yield from polls(timeout_s, pause_s, pause_s)
    raise CheckError(f"waited {timeout_s} s for {goal if isinstance(goal, str) else goal()}")


def until[T](goal: Goal, condition: Callable[[], T | None], pause_s: float = 0.2, timeout_s: float = TIMEOUT_S) -> T:
    """The condition's first true value. Fails if that takes too long."""
    return next(result for _ in attempts(goal, pause_s, timeout_s) if (result := condition()))
