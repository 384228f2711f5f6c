"""SIGTERM and SIGINT. The first drains the workers, and the second stops them at once."""
import itertools
import signal
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from ._worker import Worker

# Each worker that follows signals, and how many it has had. One signal's handler can interrupt another's, so counting must be atomic.
_workers: dict[Worker, Iterator[int]] = {}
# Only the main thread can install handlers. Its event loop may run several workers.
_in_main_thread: set[Worker] = set()
_replaced: dict[signal.Signals, Any] = {}


@contextmanager
def stopping(worker: Worker) -> Iterator[None]:
    is_main = threading.current_thread() is threading.main_thread()
    _workers[worker] = itertools.count()
    if is_main:
        if not _in_main_thread:
            _replaced.update({number: signal.signal(number, _stop) for number in (signal.SIGTERM, signal.SIGINT)})
        _in_main_thread.add(worker)
    try:
        yield
    finally:
        del _workers[worker]
        _in_main_thread.discard(worker)
        if is_main and not _in_main_thread:
            for number, handler in _replaced.items():
                signal.signal(number, signal.SIG_DFL if handler is None else handler)


def _stop(*_: object) -> None:
    for worker, signals in _workers.copy().items():
        worker.stop(at_once=next(signals) > 0)
