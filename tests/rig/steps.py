"""The steps of a process, which are the system calls that change a file, print a line or use the network, and a signal at one."""
import fcntl
import os
import re
import select
import socket
import struct
import subprocess
import threading
from collections import Counter
from contextlib import suppress
from pathlib import Path
from signal import Signals
from typing import NamedTuple

from .process import Process
from .wait import TIMEOUT_S

# From linux/seccomp.h.
RECEIVE, RESPOND, CONTINUE = 0xC0502100, 0xC0182101, 1
NOTIFICATION, RESPONSE = struct.Struct("QIIiIQ6Q"), struct.Struct("QqiI")
# The verb of each call with a path, and which argument that is.
PATH_CALLS = {"openat": ("create", 1), "mkdir": ("mkdir", 0), "mkdirat": ("mkdir", 1), "rename": ("rename", 0), "renameat": ("rename", 1),
              "renameat2": ("rename", 1), "unlink": ("remove", 0), "unlinkat": ("remove", 1), "rmdir": ("remove", 0)}
STOP_BEGINS = "print stopping"


class Call(NamedTuple):
    thread: int
    name: str
    arguments: tuple[int, ...]


def build_launcher(folder: Path) -> Path:
    launcher = folder / "report-calls"
    subprocess.run(["cc", "-std=gnu23", "-O1", "-Wall", "-o", launcher, Path(__file__).with_name("report_calls.c")], check=True)
    return launcher


def action(call: Call) -> str | None:
    """What a call does, without the numbers that differ between runs. None if it is no step."""
    def text(address: int, length: int = 256) -> str:
        with open(f"/proc/{call.thread}/mem", "rb", buffering=0) as memory:
            return os.pread(memory.fileno(), length, address).partition(b"\0")[0].decode(errors="replace")

    def on_file(verb: str, path: str) -> str:
        return f"{verb} {re.sub(r'[0-9][0-9a-fA-F]*', 'N', os.path.basename(path))}"

    if call.name in PATH_CALLS:
        verb, index = PATH_CALLS[call.name]
        return on_file(verb, text(call.arguments[index]))
    if call.name in ("bind", "connect"):
        return call.name
    if call.name in ("recvfrom", "sendto") and call.arguments[2] <= 1:
        return None
    if call.name == "write" and call.arguments[0] in (1, 2):
        line = re.sub(r"^\S+ +[A-Z]+ \S+: ", "", text(call.arguments[1], min(call.arguments[2], 256)))
        return " ".join(["print", *re.split(r"\S*[=\d]", line)[0].split()[:6]])
    target = os.readlink(f"/proc/{call.thread}/fd/{call.arguments[0]}")
    if target.startswith("/"):
        return on_file({"ftruncate": "truncate", "fallocate": "allocate"}.get(call.name, "write"), target)
    return "send" if target.startswith("socket:") else None


class Tracer:
    """Starts a process and lists its steps, such as `rename raft.log.tmp #2`. With `in_stop`, only those after a stop signal.

    At the step `target` it sends `signal`. The step waits until the process has handled the signal, or has ended if it must.
    """

    def __init__(self, launcher: Path, process: Process, in_stop: bool = False) -> None:
        self.launcher, self.process, self.in_stop = launcher, process, in_stop
        self.steps: list[str] = []
        self.counts: Counter[str] = Counter()
        self.lock, self.is_armed, self.has_signalled = threading.Lock(), True, threading.Event()

    def spawn(self, target: str, signal: Signals) -> None:
        self.target, self.signal = target, signal
        address, usual = self.launcher.with_suffix(".socket"), self.process.launcher
        with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as server:
            address.unlink(missing_ok=True)
            server.bind(str(address))
            server.listen()
            server.settimeout(TIMEOUT_S)
            self.process.launcher = [*usual, str(self.launcher), str(address)]
            self.process.spawn()
            self.process.launcher = usual
            with server.accept()[0] as connection:
                names, [listener], *_ = socket.recv_fds(connection, 4096, 1)
        self.names = {int(number): name for number, name in re.findall(r"(\d+)=(\w+)", names.decode())}
        threading.Thread(target=self.serve, args=(listener,), daemon=True).start()

    def serve(self, listener: int) -> None:
        def resume(identifier: int) -> None:
            # A signal may have interrupted the call. It is then reported again.
            with suppress(FileNotFoundError):
                fcntl.ioctl(listener, RESPOND, RESPONSE.pack(identifier, 0, 0, CONTINUE))

        assert self.process.child
        child, poll = self.process.child, select.poll()
        poll.register(listener, select.POLLIN)
        held: tuple[Call, int] | None = None
        while poll.poll()[0][1] & select.POLLIN:
            try:
                report = fcntl.ioctl(listener, RECEIVE, bytes(NOTIFICATION.size))
            except (FileNotFoundError, InterruptedError):
                continue
            identifier, thread, _, number, _, _, *arguments = NOTIFICATION.unpack(report)
            call = Call(thread, self.names[number], tuple(arguments))
            if (held and call == held[0]) or self.signal_at(call, child):
                held = call, identifier
            else:
                resume(identifier)
                if held and call.name == "recvfrom" and not self.in_stop:
                    resume(held[1])
                    held = None
        os.close(listener)

    def signal_at(self, call: Call, child: subprocess.Popen[bytes]) -> bool:
        with self.lock:
            if not self.is_armed or self.record(call) != self.target:
                return False
            child.send_signal(self.signal)
            self.is_armed = False
            self.has_signalled.set()
            return True

    def cancel(self) -> bool:
        """Ends the list of steps. Returns whether the signal was sent."""
        with self.lock:
            self.is_armed = False
            return self.has_signalled.is_set()

    def record(self, call: Call) -> str | None:
        try:
            done = action(call)
        except OSError:
            # The process has ended, or another thread has closed the descriptor.
            return None
        if not done or (self.in_stop and not self.steps and done != STOP_BEGINS):
            return None
        self.counts[done] += 1
        # The reserve grows in a hundred equal steps.
        if done.startswith("allocate") and self.counts[done] > 2:
            return None
        self.steps.append(f"{done} #{self.counts[done]}")
        return self.steps[-1]
