"""A program run to its end within a limit, its output read line by line."""
import os
import signal
import subprocess
import threading


def lines(command, log, limit_s, cwd=None, environment=None):
    """Runs `command`; yields what it says, both streams together, and keeps it in `log` (appended).

    Whatever is left of it and its children after `limit_s` seconds, or when the caller stops listening, is killed. The
    last value is a line that tells the end: an exit code, or that time ran out.
    """
    # Not a session of its own: Linux would give that as much of the processor as all the servers under test together.
    process = subprocess.Popen([str(part) for part in command], cwd=cwd, env={**os.environ, **(environment or {})},
                               stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
                               process_group=0)
    late = threading.Event()

    def end():
        late.set()
        kill(process)

    timer = threading.Timer(limit_s, end)
    timer.start()
    try:
        with open(log, "ab") as file:
            for line in process.stdout:
                file.write(line)
                yield line.decode(errors="replace").rstrip("\n")
        process.wait()
    finally:
        timer.cancel()
        kill(process)
        process.wait()
    yield f"=== ended: not done after {limit_s} s" if late.is_set() else f"=== ended: exit code {process.returncode}"


def kill(process):
    """Its process group, which no one else is in."""
    try:
        os.killpg(process.pid, signal.SIGKILL)
    except ProcessLookupError:
        pass


def must(command, log, limit_s=1800, cwd=None, environment=None):
    """Runs a step of a suite's preparation; it ends this program if it fails. Its output."""
    said = list(lines(command, log, limit_s, cwd, environment))
    if said[-1] != "=== ended: exit code 0":
        raise SystemExit("\n".join([*said[-15:], f"suites: {' '.join(str(part) for part in command)} failed (log: {log})"]))
    return said[:-1]
