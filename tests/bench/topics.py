"""What idle topics cost one node: memory, processor time, and the price of one more change."""
import subprocess
import time
from pathlib import Path

from . import run
from .servers import Semel

# Changes of each kind. Their period of measurement outlasts that of the checkpoints, whose cost is theirs too.
CHANGES, PERIOD_S = 100, 10
LIMIT_S = 900


def cpu_in_period(server: Semel, commands: list[list[str]]) -> tuple[float, float]:
    """The node's CPU seconds from the first command until at least one period has passed, and how long that took."""
    before, begin = server.cpu_s(), time.monotonic()
    for command in commands:
        server.semel("topic", *command)
    time.sleep(max(0.0, begin + PERIOD_S - time.monotonic()))
    return server.cpu_s() - before, time.monotonic() - begin


def idle_cpu_percent(server: Semel) -> float:
    """Of one core."""
    cpu_s, seconds = cpu_in_period(server, [])
    return cpu_s / seconds * 100


def measure(work: Path, count: int) -> dict[str, float]:
    """Of `semel dev` with so many topics of one partition."""
    with Semel(work) as server:
        empty = run.idle_memory(server)
        subprocess.run([str(run.CLUSTER_LOAD), "create", str(server.address), "scale", "--topics", str(count), "--partitions", "1",
                        "--on", "0"], check=True, capture_output=True, timeout=LIMIT_S)
        row = {"topics": count, "kib_each": (run.idle_memory(server) - empty) / 1024 / count}
        row["idle_cpu_percent"] = idle_cpu_percent(server)
        for verb, flags in (("create", []), ("delete", ["--yes"])):
            cpu_s, seconds = cpu_in_period(server, [[verb, f"change-{number}", *flags] for number in range(CHANGES)])
            row[f"{verb}_cpu_ms"] = (cpu_s - seconds * row["idle_cpu_percent"] / 100) / CHANGES * 1000
        server.kill()
        server.start()
        return {**row, "restart_s": server.node.ready_s, "restarted_kib_each": (run.idle_memory(server) - empty) / 1024 / count}
