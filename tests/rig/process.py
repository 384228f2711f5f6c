"""A child process that writes to a log file, can be restarted, and ends with this program."""
import os
import signal
import subprocess
import threading
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Self

from . import CheckError
from .wait import until

TICKS = os.sysconf("SC_CLK_TCK")
# Semel's programs would take this program's own variables for their settings.
ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith("SEMEL_")}
# The parent-death signal is sent when the thread that started a process ends, so one thread starts them all.
SPAWNER = ThreadPoolExecutor(1)


class Process:
    """Runs in the folder of its log. It is ready when it prints `ready` to standard output, or at once if that is empty."""

    def __init__(self, log: Path, arguments: Sequence[object] = (), ready: str = "", environment: Mapping[str, str] = ENVIRONMENT) -> None:
        self.log, self.name, self.ready = log, log.stem, ready
        self.arguments, self.environment = list(arguments), dict(environment)
        # Programs that precede the command, and replace themselves with it.
        self.launcher = ["setpriv", "--pdeathsig=KILL"]
        self.child: subprocess.Popen[bytes] | None = None
        self.should_run = False
        # The time from its last start until it was ready.
        self.ready_s = 0.0

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()

    def command(self) -> Sequence[object]:
        return self.arguments

    def spawn(self) -> None:
        """Starts it without waiting."""
        assert not self.is_running(), f"{self.name} runs already"
        command = [*self.launcher, *map(str, self.command())]
        with self.log.open("ab") as log:
            self.log_start, self.is_ready, began = log.tell(), threading.Event(), time.monotonic()
            self.child = SPAWNER.submit(lambda: subprocess.Popen(
                command, cwd=self.log.parent, env=self.environment,
                stdin=subprocess.DEVNULL, stdout=subprocess.PIPE if self.ready else log, stderr=log)).result()
            self.should_run = True
            if lines := self.child.stdout:
                threading.Thread(target=self.watch, args=(lines, os.dup(log.fileno()), self.is_ready, began), daemon=True).start()

    def watch(self, lines: Iterable[bytes], descriptor: int, is_ready: threading.Event, began: float) -> None:
        """Copies standard output to the log. Polling the log would be too coarse for `ready_s`."""
        with open(descriptor, "ab", buffering=0) as log:
            for line in lines:
                log.write(line)
                if not is_ready.is_set() and self.ready.encode() in line:
                    self.ready_s = time.monotonic() - began
                    is_ready.set()

    def await_ready(self) -> None:
        if self.ready:
            until(f"the start of {self.name}: see {self.log}", lambda: self.is_ready.wait(0.1) or not self.is_running(), 0)
            self.check_running()

    def start(self) -> None:
        self.spawn()
        self.await_ready()

    def restart(self) -> None:
        self.kill()
        self.start()

    def is_running(self) -> bool:
        return self.child is not None and self.child.poll() is None

    def check_running(self) -> None:
        """Fails if it has ended other than by `stop` or `kill`."""
        if self.should_run and not self.is_running():
            raise CheckError(f"{self.name} has ended by itself with status {self.wait()}: {self.output()[-2000:]}")

    def output(self) -> str:
        """What it has written since its last start."""
        return self.log.read_bytes()[self.log_start:].decode(errors="replace")

    def send(self, number: signal.Signals) -> None:
        if self.child and self.is_running():
            self.should_run &= number not in (signal.SIGTERM, signal.SIGKILL)
            self.child.send_signal(number)
            if number == signal.SIGSTOP and self.child.returncode is None:
                # Its threads change files until the last one has stopped.
                os.waitid(os.P_PID, self.child.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)

    def wait(self, timeout_s: float | None = None) -> int | None:
        """Its exit status. None if it still runs after that time, or was never started."""
        with suppress(subprocess.TimeoutExpired):
            return self.child.wait(timeout_s) if self.child else None
        return None

    def stop(self, timeout_s: float = 60) -> int | None:
        """Sends SIGTERM, and SIGKILL if it does not end in time. Returns the exit status."""
        self.send(signal.SIGTERM)
        self.wait(timeout_s)
        self.kill()
        return self.wait()

    def kill(self) -> None:
        self.send(signal.SIGKILL)
        self.wait()

    @contextmanager
    def frozen(self) -> Iterator[None]:
        self.send(signal.SIGSTOP)
        try:
            yield
        finally:
            self.send(signal.SIGCONT)

    def proc(self, name: str) -> Path:
        """An entry of its folder in /proc."""
        self.check_running()
        assert self.child
        return Path(f"/proc/{self.child.pid}/{name}")

    def cpu_s(self) -> float:
        """The user and system time of all its threads."""
        fields = self.proc("stat").read_text().rsplit(")", 1)[1].split()
        return (int(fields[11]) + int(fields[12])) / TICKS

    def memory(self, field: str = "VmRSS") -> int:
        """In bytes."""
        return int(self.proc("status").read_text().partition(f"{field}:")[2].partition("kB")[0]) * 1024


def stop_all(processes: Sequence[Process], how: signal.Signals = signal.SIGTERM, timeout_s: float = 40) -> None:
    """Signals them at the same time, and fails if one does not end."""
    for process in processes:
        process.send(how)
    for process in processes:
        if process.is_running() and process.wait(timeout_s) is None:
            raise CheckError(f"{process.name} does not stop")
