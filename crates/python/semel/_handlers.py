"""The two ways to run a handler: in threads, and in the tasks of an event loop."""
import asyncio
import contextlib
import contextvars
import inspect
from collections.abc import Awaitable, Callable
from typing import Protocol

from ._jobs import Job, Result, Settlement, raised, returned
from ._threads import Threads

Handler = Callable[[Job], Result]
AsyncHandler = Callable[[Job], Awaitable[Result]]


class Runner(Protocol):
    def start(self, job: Job, done: Callable[[Settlement], None]) -> Callable[[], object]:
        """Calls `done` once, from any thread. Returns a function that interrupts the handler, if that is possible."""

    def close(self) -> None: ...


class ThreadRunner:
    def __init__(self, handler: Handler) -> None:
        if inspect.iscoroutinefunction(handler) or inspect.isasyncgenfunction(handler):
            raise TypeError("the handler is async: use semel.AsyncClient")
        self._handler, self._threads = handler, Threads("semel-handler")

    def start(self, job: Job, done: Callable[[Settlement], None]) -> Callable[[], object]:
        def run() -> Callable[[], None]:
            try:
                settlement = returned(self._handler(job))
            except BaseException as error:
                settlement = raised(error)
            return lambda: done(settlement)

        self._threads.submit(run)
        return lambda: None

    def close(self) -> None:
        self._threads.close()


class TaskRunner:
    """Made in the event loop, and used from the worker's thread."""

    def __init__(self, handler: AsyncHandler) -> None:
        self._handler, self._loop, self._context = handler, asyncio.get_running_loop(), contextvars.copy_context()
        # By the id() of their jobs.
        self.tasks: dict[int, asyncio.Task[Settlement]] = {}

    def start(self, job: Job, done: Callable[[Settlement], None]) -> Callable[[], object]:
        def begin() -> None:
            task = self.tasks[id(job)] = self._loop.create_task(self._run(job), name=f"semel job {job.id}")
            task.add_done_callback(end)

        def end(task: asyncio.Task[Settlement]) -> None:
            del self.tasks[id(job)]
            error = asyncio.CancelledError() if task.cancelled() else task.exception()
            done(task.result() if error is None else raised(error))

        def cancel() -> None:
            if task := self.tasks.get(id(job)):
                task.cancel()

        self._in_loop(begin)
        return lambda: self._in_loop(cancel)

    def close(self) -> None:
        pass

    async def clean_up(self, *, by_force: bool) -> None:
        """Gives cancelled handlers a moment to end. Without force, `asyncio.run` waits for ever for one that ignores cancellation."""
        if self.tasks:
            await asyncio.wait(list(self.tasks.values()), timeout=1)
        if by_force:
            for task in list(self.tasks.values()):
                if inspect.iscoroutine(coroutine := task.get_coro()):
                    coroutine.close()
                task.cancel()

    async def _run(self, job: Job) -> Settlement:
        try:
            result = self._handler(job)
            if not inspect.isawaitable(result):
                raise TypeError("the handler is not async: define it with async def, or use semel.Client")
            return returned(await result)
        except BaseException as error:
            return raised(error)

    def _in_loop(self, callback: Callable[[], None]) -> None:
        # A loop that is closed has no tasks to start or cancel.
        with contextlib.suppress(RuntimeError):
            self._loop.call_soon_threadsafe(callback, context=self._context)
