"""Durations, which the API takes in seconds."""
import math
import random

_SECONDS_MAX = 366 * 86_400


def seconds(name: str, value: float, *, may_be_zero: bool = True) -> float:
    if isinstance(value, bool) or not isinstance(value, int | float):
        raise TypeError(f"{name} must be a number of seconds, not {type(value).__name__}")
    if not 0 <= value <= _SECONDS_MAX or (value == 0 and not may_be_zero):
        raise ValueError(f"{name} must be {'at least' if may_be_zero else 'more than'} 0 seconds and at most 366 days, not {value}")
    return value


def millis(name: str, value: float | None) -> int | None:
    return None if value is None else math.ceil(round(seconds(name, value) * 1000, 3))


def backoff(failures: int) -> float:
    """The pause after so many failed calls in a row."""
    return min(0.025 * 2.0 ** min(failures, 10), 1.0) * random.uniform(0.75, 1.25)
