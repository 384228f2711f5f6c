"""Medians and ratios of a workload measure's rounds, and the targets that they are held to."""
import statistics
from collections.abc import Iterator
from typing import Any

from . import acls

Result = dict[str, Any]

UNITS = {"ack_p50_ms": "ms ack p50", "ack_p99_ms": "ms ack p99", "commit_p50_ms": "ms commit p50", "commit_p99_ms": "ms commit p99",
         "ack_p999_ms": "ms ack p99.9", "consumer_lag_ms": "ms final lag",
         "mb_per_s": "MB/s", "cpu_s_per_gb": "CPU-s/GB", "replay_mb_per_s": "MB/s replayed",
         "read_per_byte": "read / byte", "written_per_byte": "written / byte", "calls_per_kb": "I/O calls / KB",
         "commits_per_s": "commits/s", "visible_p50_ms": "ms seen p50", "visible_p99_ms": "ms seen p99",
         "cpu_ms_per_commit": "CPU-ms/commit"}
# Ratios, each as (numerator, denominator).
PAIRS = [("semel", "kafka"), ("semel", "baseline"), ("semel-os", "baseline-os"), ("semel", "semel-os"), (acls.SIDE, "semel")]
# Semel with fsync over Kafka without: (bound, whether it is an upper one).
AIMS = {"ack_p50_ms": (1.0, True), "ack_p99_ms": (1 / 4, True), "cpu_s_per_gb": (1 / 3, True)}
FLAT_OUT_AIMS = {"cpu_s_per_gb": (0.6, True), "mb_per_s": (1.0, False)}
COMMIT_AIMS = {"commits_per_s": (2.0, False), "visible_p50_ms": (0.5, True)}
# The rate and the CPU time at the limit, by the records in a prebuilt batch.
LIMIT_AIMS = {1: (2.5, 0.25), 4: (1.15, 0.33), 16: (1.05, 0.5), 0: (1.1, 0.5)}
# The same for one broker without TLS.
LIMIT_MUSTS = {1: (1.8, 0.45), 4: (1.0, 0.6), 16: (0.9, 0.7)}
IO_PER_BYTE_MAX = 2.5


def fields(measure: dict[str, Any]) -> list[str]:
    if measure.get("workers"):
        return ["commits_per_s", "commit_p50_ms", "visible_p50_ms", "visible_p99_ms", "cpu_ms_per_commit"]
    if measure.get("is_limit"):
        return ["mb_per_s", "cpu_s_per_gb", "consumer_lag_ms", "read_per_byte", "written_per_byte", "calls_per_kb"]
    # Flat out, latency only tells how much the producers buffer.
    shown = ["ack_p50_ms", "ack_p99_ms"] if measure["rate"] else []
    if measure.get("sustained") and not measure["rate"]:
        # Producers are faster while the consumer falls behind.
        shown.append("consumer_lag_ms")
    if measure.get("half"):
        shown.append("ack_p999_ms")
    if measure["commit_every_ms"]:
        shown += ["commit_p50_ms", "commit_p99_ms"]
    # A faster replay costs more CPU, which cannot be told apart from the load's.
    return [*shown, "mb_per_s", "replay_mb_per_s" if measure["cold_bytes"] else "cpu_s_per_gb"]


def summarize(result: Result) -> dict[str, Any]:
    """By field: each side's median and spread, and the ratios of medians."""
    summary = {}
    for field in fields(result["measure"]):
        values = {side: [figures[field] for figures in rounds] for side, rounds in result["rounds"].items() if rounds}
        sides = {side: {"median": statistics.median(v), "min": min(v), "max": max(v)} for side, v in values.items()}
        ratios = {f"{a} / {b}": sides[a]["median"] / sides[b]["median"] for a, b in PAIRS
                  if a in sides and b in sides and sides[b]["median"]}
        summary[field] = {"sides": sides, "ratios": ratios}
    return summary


def targets(name: str, result: Result) -> Iterator[dict[str, Any]]:
    """If a round of Semel failed, no target is met: the surviving rounds are the better ones."""
    def verdict(what: str, value: float, bound: float, upper: bool) -> dict[str, Any]:
        is_within = value <= bound if upper else value >= bound
        return {"what": what, "value": value, "bound": bound, "at_most": upper, "met": is_within and "semel" not in result["errors"]}

    measure, summary = result["measure"], result["summary"]
    if measure["fleet"].get("acls"):
        if (cost := summary["cpu_s_per_gb"]["ratios"].get(f"{acls.SIDE} / semel")) is not None:
            found = verdict(f"must: {name} cpu_s_per_gb, with {acls.COUNT:,} ACLs / without an authorizer", cost, acls.RATIO_MAX, True)
            yield {**found, "met": found["met"] and not result["errors"]}
        return
    medians = {side: entry["median"] for side, entry in summary.get("ack_p50_ms", {}).get("sides", {}).items()}
    is_plain = not (measure["commit_every_ms"] or measure["cold_bytes"] or measure.get("half"))
    if is_plain and measure["partitions"] in (100, 1000) and {"semel", "semel-os"} <= medians.keys():
        what = f"must: {name} ack_p50_ms, against"
        if measure["fleet"]["brokers"] == 1:
            yield verdict(f"{what} the page cache's + 3 syncs of {result['sync_ms']:.2f} ms", medians["semel"],
                          medians["semel-os"] + 3 * result["sync_ms"], True)
        elif not measure["fleet"]["sync_ms"]:  # On a slow disk a single sync can exceed this bound.
            yield verdict(f"{what} twice the page cache's", medians["semel"], 2 * medians["semel-os"], True)
    if measure["equal_durability"]:
        return
    caveat = "" if (result["kafka_warm_up"] or {}).get("agreed") else " (perhaps not warm)"
    aims = COMMIT_AIMS if measure.get("workers") else AIMS if measure["rate"] else FLAT_OUT_AIMS
    if measure.get("is_limit"):
        rate, cpu = LIMIT_AIMS[measure["batch_records"]]
        aims = {"mb_per_s": (rate, False), "cpu_s_per_gb": (cpu, True)}
        kind = "must" if measure["fleet"]["brokers"] == 1 else "aim"
        for field in ("read_per_byte", "written_per_byte"):
            if ours := summary[field]["sides"].get("semel"):
                yield verdict(f"{kind}: {name} {field}", ours["median"], IO_PER_BYTE_MAX, True)
        if kind == "must" and not measure["fleet"].get("tls") and (musts := LIMIT_MUSTS.get(measure["batch_records"])):
            for field, bound, upper in (("mb_per_s", musts[0], False), ("cpu_s_per_gb", musts[1], True)):
                if (ratio := summary[field]["ratios"].get("semel / kafka")) is not None:
                    yield verdict(f"must: {name} {field}, Semel / Kafka{caveat}", ratio, bound, upper)
    for field, (bound, upper) in aims.items():
        ratio = summary.get(field, {}).get("ratios", {}).get("semel / kafka")
        if ratio is not None:
            yield verdict(f"aim: {name} {field}, Semel / Kafka{caveat}", ratio, bound, upper)
