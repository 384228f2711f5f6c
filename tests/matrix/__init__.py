"""The parts of scripts/matrix. Start with trial.py, which has the checks."""
from collections.abc import Callable

from tests.rig import CheckError
from tests.rig.wait import wait_for

# How long any one thing may take: longer than a group's session timeout. Only a failure waits that long.
TIMEOUT_S = 60


def await_no(problem: Callable[[], str]) -> None:
    """Waits until `problem` returns no text, and otherwise fails with the last one."""
    if not wait_for(lambda: not problem(), TIMEOUT_S, 0.1, 0.1) and (text := problem()):
        raise CheckError(f"{text}, after {TIMEOUT_S} s")
