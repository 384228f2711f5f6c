"""A pool of threads that do not keep the process alive. At exit, Python would wait for a stuck handler in a ThreadPoolExecutor."""
import queue
import threading
from collections.abc import Callable


class Threads:
    """Has as many threads as it has had unfinished tasks at a time. One thread submits and closes."""

    def __init__(self, name: str) -> None:
        self._name, self._count, self._idle = name, 0, threading.Semaphore(0)
        self._tasks: queue.SimpleQueue[Callable[[], Callable[[], None]] | None] = queue.SimpleQueue()

    def submit(self, task: Callable[[], Callable[[], None]]) -> None:
        """`task` returns a function that reports its result. The thread counts as idle by then, so that the next task finds it."""
        if not self._idle.acquire(blocking=False):
            self._count += 1
            threading.Thread(target=self._serve, name=f"{self._name}-{self._count}", daemon=True).start()
        self._tasks.put(task)

    def close(self) -> None:
        for _ in range(self._count):
            self._tasks.put(None)

    def _serve(self) -> None:
        while task := self._tasks.get():
            report = task()
            self._idle.release()
            report()
