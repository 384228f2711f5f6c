"""Shortens a sequence for as long as it shows the same kind of difference."""
import time

from .replay import Outcome, Pair
from .steps import Step

PAUSE_S = 0.03
REPEATS = 5


def shows(outcome: Outcome, kind: str) -> bool:
    return any(found.kind() == kind for found in outcome.unexplained)


def is_repeatable(pair: Pair, steps: list[Step], kind: str) -> bool:
    """What goes away when the steps are sent slowly was a race, or a choice that a broker makes at random."""
    return all(shows(pair.replay(steps, PAUSE_S), kind) for _ in range(REPEATS))


def reduce(pair: Pair, outcome: Outcome, kind: str, seconds: float) -> Outcome:
    """Leaves out ever smaller runs of steps, until none can go or the time is up."""
    deadline, size = time.monotonic() + seconds, max(len(outcome.sent) // 2, 1)
    while size:
        end = len(outcome.sent) - 1
        while end > 0 and time.monotonic() < deadline:
            begin = max(end - size, 0)
            shorter = pair.replay(outcome.sent[:begin] + outcome.sent[end:])
            if shows(shorter, kind):
                outcome = shorter
            end = min(begin, len(outcome.sent) - 1)
        size //= 2
    return outcome
