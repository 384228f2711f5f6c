"""Medians, spreads, ratios, and which targets they meet."""
import json
import statistics
import time

from tests.rig import ROOT

from .once import compare as once
from .workload import summary as workload

# What is shown of each kind: (field, unit, whether more is better).
SHOWN = {
    "startup": [("ready_s", "s to ready", False), ("idle_rss_mib", "MiB idle", False)],
    "separate": [("controller_rss_mib", "MiB controller", False), ("broker_rss_mib", "MiB broker", False),
                 ("controller_ready_s", "s controller", False), ("broker_ready_s", "s broker", False)],
    "latency": [("p50_us", "us p50", False), ("p99_us", "us p99", False), ("p999_us", "us p999", False)],
    "transactions": [("commits_per_s", "commits/s", True), ("commit_p50_us", "us commit p50", False),
                     ("commit_p99_us", "us commit p99", False)],
    "steady": [("mb_per_s", "MB/s", True), ("cpu_s_per_gb", "CPU-s/GB", False)],
    "txn-fetch": [("mb_per_s", "MB/s", True), ("cpu_s_per_gb", "CPU-s/GB", False), ("committed_share", "of uncommitted", True)],
    "offsets": [("commits_per_s", "commits/s", True), ("commits_per_cpu_s", "commits/CPU-s", True)],
    "relay": [("p50_us", "us p50", False), ("p99_us", "us p99", False)],
    "rebalance": [("formed_s", "s to form", False), ("joined_s", "s to join", False)],
    "failover": [("pause_ms", "ms without ack", False)],
    "tenants": [(f"{protocol}_{field}", f"{protocol} {label}", False) for protocol in ("kafka", "grpc")
                for field, label in (("ratio", "p99 ratio"), ("alone_ms", "ms alone"), ("beside_ms", "ms beside"))],
    "console": [(f"{page}_ms", f"ms {page.replace('_', ' ')}", False)
                for page in ("slowest", "overview", "topics", "topic", "records", "groups", "groups_by_lag", "group")],
    "throughput": [("mb_per_s", "MB/s", True), ("cpu_s_per_gb", "CPU-s/GB", False),
                   ("cpu_s_per_million", "CPU-s/M records", False)],
}

# Semel over Kafka, by scenario and field: (bound, whether it is an upper one).
RATIO_TARGETS = [
    ("raw-produce-1m", "cpu_s_per_gb", 1 / 2, True),
    ("raw-produce-16k", "cpu_s_per_gb", 1 / 4, True),
    ("rdkafka-produce-1k-1p", "cpu_s_per_gb", 1 / 2, True),
    ("rdkafka-produce-100b-1p", "cpu_s_per_gb", 1 / 2, True),
    ("raw-fetch-1p", "cpu_s_per_gb", 2 / 3, True),
    ("raw-produce-1m", "mb_per_s", 2, False),
    ("raw-produce-16k", "mb_per_s", 2, False),
    ("rdkafka-produce-1k-1p", "mb_per_s", 1, False),
    ("rdkafka-produce-100b-1p", "mb_per_s", 1, False),
    ("raw-fetch-1p", "mb_per_s", 1, False),
    *((f"client-produce-{size}", field, 1, upper) for size in ("1k", "100b")
      for field, upper in (("mb_per_s", False), ("cpu_s_per_million", True))),
    ("latency-1k-os", "p99_us", 1 / 2, True),
    ("latency-1k-fsync", "p99_us", 1 / 2, True),
    ("raw-produce-1m-fsync", "mb_per_s", 3, False),
    ("raw-produce-16k-fsync", "mb_per_s", 3, False),
    ("rdkafka-produce-1k-fsync", "mb_per_s", 3, False),
    ("rdkafka-produce-100b-fsync", "mb_per_s", 3, False),
    ("txn-small", "commits_per_s", 1.5, False),
    ("txn-small", "commit_p99_us", 1, True),
    ("txn-100ms", "mb_per_s", 2, False),
    ("txn-relay", "p50_us", 2 / 3, True),
    ("txn-relay-fsync", "p50_us", 2 / 3, True),
    ("txn-small-fsync", "commits_per_s", 1.5, False),
    ("txn-small-fsync", "commit_p99_us", 1, True),
    ("group-offsets-fsync", "commits_per_cpu_s", 3, False),
    *((f"cluster-produce-{size}{synced}", field, bound, upper)
      for synced in ("", "-fsync") for size in ("1k", "100b")
      for field, bound, upper in (("cpu_s_per_gb", 1 / 3, True), ("mb_per_s", 2, False))),
    ("cluster-latency-1k", "p99_us", 1 / 2, True),
    ("cluster-latency-1k-fsync", "p99_us", 1 / 2, True),
    ("failover-default", "pause_ms", 1, True),
    ("failover-tuned", "pause_ms", 1, True),
    ("group-offsets", "commits_per_cpu_s", 3, False),
    ("group-classic", "joined_s", 1 / 2, True),
    ("group-cooperative", "joined_s", 1 / 2, True),
    ("group-consumer", "joined_s", 1 / 2, True),
]
# Semel's own numbers: (bound, whether it is an upper one).
OWN_TARGETS = [("console-pages", "slowest_ms", 1000, True),
               ("noisy-neighbour", "kafka_ratio", 2, True), ("noisy-neighbour", "grpc_ratio", 2, True),
               ("startup", "ready_s", 0.5, True), ("startup", "idle_rss_mib", 48, True),
               ("failover-default", "pause_ms", 1500, True), ("txn-fetch", "committed_share", 0.97, False),
               ("startup-separate", "controller_rss_mib", 16, True), ("startup-separate", "broker_rss_mib", 16, True)]
# Semel with fsync over Kafka without.
CROSS_TARGETS = [
    ("rdkafka-produce-1k-fsync", "rdkafka-produce-1k-1p", "mb_per_s", 0.9),
    ("rdkafka-produce-100b-fsync", "rdkafka-produce-100b-1p", "mb_per_s", 0.9),
]


# Semel by itself: one measure over another.
OWN_RATIOS = [("txn-100ms", "txn-none", "mb_per_s", 0.97)]


def fields(kind):
    return SHOWN.get(kind, SHOWN["throughput"])


def median(scenario, server, field):
    values = [r[field] for r in scenario["rounds"].get(server, [])] if scenario else []
    return statistics.median(values) if values else None


def second_side(results):
    return "baseline" if results["baseline"] else "kafka"


def summarize(results):
    other = second_side(results)
    for scenario in results["scenarios"].values():
        summary = {}
        for field, _, _ in fields(scenario["kind"]):
            entry = {}
            for server, rounds in scenario["rounds"].items():
                if rounds:
                    values = [r[field] for r in rounds]
                    entry[server] = {"median": statistics.median(values), "min": min(values), "max": max(values)}
            if "semel" in entry and other in entry and entry[other]["median"]:
                entry["ratio"] = entry["semel"]["median"] / entry[other]["median"]
            summary[field] = entry
        scenario["summary"] = summary
    results["targets"] = list(targets(results["scenarios"]))
    for name, result in results["workloads"].items():
        result["summary"] = workload.summarize(result)
        results["targets"] += workload.targets(name, result)
    for result in results["once"].values():
        results["targets"] += result["targets"]


def targets(scenarios):
    def verdict(what, value, bound, upper):
        met = value <= bound if upper else value >= bound
        return {"what": what, "value": value, "bound": bound, "at_most": upper, "met": met}

    for name, field, bound, upper in RATIO_TARGETS:
        ratio = scenarios.get(name, {}).get("summary", {}).get(field, {}).get("ratio")
        if ratio is not None and "kafka" in scenarios[name]["rounds"]:
            yield verdict(f"{name} {field}, Semel / Kafka", ratio, bound, upper)
    for name, field, bound, upper in OWN_TARGETS:
        value = median(scenarios.get(name), "semel", field)
        if value is not None:
            yield verdict(f"{name} {field}, Semel", value, bound, upper)
    for ours, theirs, field, bound in CROSS_TARGETS:
        a, b = median(scenarios.get(ours), "semel", field), median(scenarios.get(theirs), "kafka", field)
        if a is not None and b:
            yield verdict(f"{ours} of Semel / {theirs} of Kafka, {field}", a / b, bound, False)
    for with_it, without, field, bound in OWN_RATIOS:
        a, b = (median(scenarios.get(name), "semel", field) for name in (with_it, without))
        if a is not None and b:
            yield verdict(f"{with_it} / {without}, Semel, {field}", a / b, bound, False)


def write(results):
    summarize(results)
    path = ROOT / "bench-results" / f"{time.strftime('%Y%m%d-%H%M%S', time.gmtime())}.json"
    path.write_text(json.dumps(results, indent=1) + "\n")
    return path


def number(value):
    if value >= 1000:
        return f"{value:,.0f}"
    return f"{value:.3g}" if value < 10 else f"{value:.1f}"


def cell(entry):
    return f"{number(entry['median'])} [{number(entry['min'])} to {number(entry['max'])}]" if entry else "-"


def show_workloads(workloads):
    sides = list(dict.fromkeys(side for result in workloads.values() for side in result["rounds"]))
    pairs = [f"{a} / {b}" for a, b in workload.PAIRS if a in sides and b in sides]
    print("\nworkloads: median [least to most]; each side has its default durability, and -os is Semel with the page cache\n")
    print(f"  {'unit':14}", *(f"{side:26}" for side in sides), "  ".join(pairs))
    for name, result in workloads.items():
        print(f"{name}: {result['measure']['about']}")
        for field, entry in result["summary"].items():
            ratios = (f"{entry['ratios'][pair]:.2f}" if pair in entry["ratios"] else "-" for pair in pairs)
            print(f"  {workload.UNITS[field]:14}", *(f"{cell(entry['sides'].get(side)):26}" for side in sides),
                  "  ".join(ratio.ljust(len(pair)) for ratio, pair in zip(ratios, pairs)).rstrip())
        if disk := result.get("disk_mb_per_s"):
            print(f"  the disk alone sustains {disk:.0f} MB/s in one file")
        if warm := result["kafka_warm_up"]:
            print(f"  after {len(warm['rounds'])} rounds that warmed Kafka up; the last ones "
                  + ("agreed" if warm["agreed"] else "DID NOT AGREE"))
        for side, error in result["errors"].items():
            print(f"  FAILED on {side}: {error}")


def show(results):
    m = results["machine"]
    print(f"{m['cpu']}, {m['cores']} cores, {m['memory_mib']} MiB, Linux {m['kernel']}, "
          f"load before {m['load_before']:.2f}; {results['rounds']} rounds; {results['versions']}; took {results['took_s']:.0f} s")
    if disk := results.get("disk"):
        print(f"the disk alone, each write synced: {disk['synced_1m_mb_per_s']:.0f} MB/s in writes of 1 MB, "
              f"{disk['synced_1k_us']:.0f} us for 1 KiB at 100 a second; three copies at once "
              f"{disk['three_copies_mb_per_s']:.0f} MB/s each, at {disk['three_copies_cpu_s_per_gb']:.1f} CPU-s/GB together")
    other = second_side(results)
    title = "baseline" if results["baseline"] else "Kafka"
    if results["baseline"]:
        print(f"the baseline is the build in {results['baseline']}")
    if results["scenarios"]:
        print(f"median [least to most]; ratio = Semel / {title}\n")
        print(f"{'measure':28} {'unit':16} {'Semel':28} {title:28} ratio")
    for name, scenario in results["scenarios"].items():
        for field, unit, _ in fields(scenario["kind"]):
            entry = scenario["summary"][field]
            ratio = f"{entry['ratio']:.2f}" if "ratio" in entry else "-"
            print(f"{name:28} {unit:16} {cell(entry.get('semel')):28} {cell(entry.get(other)):28} {ratio}")
        if scenario["kind"] == "client-produce":
            second = "the baseline's client, on its own broker" if results["baseline"] else "librdkafka, on the same Semel broker"
            print(f"{'':28} the second is {second}")
        if warm := scenario["warm_rounds"].get("kafka"):
            print(f"{'':28} after {warm} rounds that warmed Kafka up")
        for server, error in scenario["errors"].items():
            print(f"{name:28} FAILED on {server}: {error}")
    if results["workloads"]:
        show_workloads(results["workloads"])
    once.show(results["once"])
    if results["targets"]:
        print("\ntargets")
    for t in results["targets"]:
        sign = "at most" if t["at_most"] else "at least"
        print(f"  {'met   ' if t['met'] else 'MISSED'} {t['what']}: {number(t['value'])}, {sign} {number(t['bound'])}")
