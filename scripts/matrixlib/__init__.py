"""The parts of scripts/matrix. Start with trial.py, which has the checks."""
import time
from collections.abc import Callable

# How long any one thing may take: longer than a group's session timeout. Only a failure waits that long.
TIMEOUT_S = 60


class MatrixError(Exception):
    """A check has failed, or cannot be made."""


def await_no(problem: Callable[[], str]) -> None:
    """Waits until `problem` returns no text, and otherwise fails with the last one."""
    deadline = time.monotonic() + TIMEOUT_S
    while text := problem():
        if time.monotonic() > deadline:
            raise MatrixError(f"{text}, after {TIMEOUT_S} s")
        time.sleep(0.1)
