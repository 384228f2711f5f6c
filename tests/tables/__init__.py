"""The parts of scripts/tables. Start with `model`, then read `history` and `checks`."""
from functools import partial

from tests.rig import wait

TIMEOUT_S = 90
attempts = partial(wait.attempts, timeout_s=TIMEOUT_S)
