"""Load programs as child processes that print lines of JSON."""
import contextlib
import json
import subprocess
import tempfile
import threading
from collections.abc import Callable, Iterator
from typing import Any

from tests.rig.process import ENVIRONMENT

# A load program's own timeout, and a later one that kills it, as its own error says more.
TIMEOUT_S, LIMIT_S = 180, 200


@contextlib.contextmanager
def running(*command: object, seconds: int = 0) -> Iterator[Callable[..., Any]]:
    """Starts a program and gives a function that reads its next line, or with `whole` all that it prints."""
    with tempfile.TemporaryFile("w+") as errors, subprocess.Popen(
            [str(part) for part in command], stdout=subprocess.PIPE, stderr=errors, text=True, env=ENVIRONMENT) as process:

        def failure() -> RuntimeError:
            code = process.wait()
            errors.seek(0)
            return RuntimeError(f"{command[0]} ended with status {code}: {errors.read().strip()[-400:]}")

        def read(whole: bool = False) -> Any:
            assert process.stdout
            if not (text := process.stdout.read() if whole else process.stdout.readline()):
                raise failure()
            return json.loads(text)

        watchdog = threading.Timer(seconds + LIMIT_S, process.kill)
        watchdog.start()
        try:
            yield read
            if process.wait():
                raise failure()
        finally:
            watchdog.cancel()
            process.kill()


def result_of(*command: object) -> Any:
    with running(*command) as read:
        return read(whole=True)


def run(*command: object) -> None:
    with running(*command):
        pass
