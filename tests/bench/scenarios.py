"""What is measured: each scenario's load, in full and quick size."""
from dataclasses import dataclass, replace

from .once import measures as once
from .workload import measures

MB = 1_000_000


@dataclass(frozen=True)
class Scenario:
    name: str
    about: str
    # startup, separate, raw-produce, raw-fetch, rdkafka-produce, rdkafka-fetch, latency, and those of coordinator-load:
    # transactions, steady, offsets, relay, rebalance; txn-fetch, by both; failover, for clusters; client-produce; console; tenants
    kind: str
    fleet: str = "single"  # single, synced (internal topics too), clients (two clients of one Semel), cluster (three brokers, three replicas, two in sync at least), tuned
    durability: str = "os"  # os or fsync
    record: int = 1024  # bytes of a record's value
    partitions: int = 1
    batch: int = 1_000_000  # raw: bytes of a batch
    per_request: int = 1  # raw: partitions in a request
    size: int = 0  # bytes of a round
    quick_size: int = 0  # 0: not part of --quick
    rate: int = 0  # latency: requests per second
    records: int = 1  # latency: records in a request
    seconds: int = 10  # latency: measured
    arguments: tuple = ()  # for the load program
    semel_configs: tuple[str, ...] = ()  # settings of the topic that only Semel has, each NAME=VALUE
    kills: dict | None = None  # failover: rounds by server

    @property
    def quick(self):
        return bool(self.quick_size)


def _all():
    s = Scenario
    out = [s("startup", "start on existing data: time to ready, and memory when idle", "startup", quick_size=1)]
    out.append(s("startup-separate", "semel-controller and semel-broker as processes of their own", "separate",
                 quick_size=1))
    # Raw: nearly all CPU is the broker's.
    out += [
        s("raw-produce-1m", "1 MB batches of 1 KiB records, one partition", "raw-produce",
          size=1000 * MB, quick_size=300 * MB),
        s("raw-produce-16k", "16 KB batches of 1 KiB records, one partition", "raw-produce",
          batch=16_384, size=300 * MB, quick_size=100 * MB),
        s("raw-produce-1m-100b", "1 MB batches of 100 B records, one partition", "raw-produce",
          record=100, size=1000 * MB),
        s("raw-produce-16k-100b", "16 KB batches of 100 B records, one partition", "raw-produce",
          record=100, batch=16_384, size=300 * MB),
        s("raw-produce-1m-100p", "1 MB batches of 1 KiB records, 100 partitions in turn", "raw-produce",
          partitions=100, size=1000 * MB),
        s("raw-produce-16k-100p", "16 KB batches of 1 KiB records, 100 partitions, 20 in a request", "raw-produce",
          batch=16_384, partitions=100, per_request=20, size=300 * MB),
        s("raw-fetch-1p", "fetch of 1 MB batches, one partition", "raw-fetch", size=1000 * MB, quick_size=500 * MB),
        s("raw-fetch-16k-1p", "fetch of 16 KB batches, one partition", "raw-fetch", batch=16_384, size=500 * MB),
        s("raw-fetch-100p", "fetch of 16 KB batches, 100 partitions", "raw-fetch",
          batch=16_384, partitions=100, per_request=20, size=500 * MB),
    ]
    # librdkafka: idempotent, acks=all, as users send it.
    for name, record in (("1k", 1024), ("100b", 100)):
        for partitions in (1, 100):
            quick = (200 if record == 1024 else 100) * MB if partitions == 1 else 0
            out.append(s(f"rdkafka-produce-{name}-{partitions}p",
                         f"librdkafka, idempotent, {record} B records, {partitions} partition(s)", "rdkafka-produce",
                         record=record, partitions=partitions, size=(600 if record == 1024 else 200) * MB,
                         quick_size=quick))
        for partitions in (1, 100):
            out.append(s(f"rdkafka-fetch-{name}-{partitions}p",
                         f"librdkafka consumer by assignment, {record} B records, {partitions} partition(s)",
                         "rdkafka-fetch", record=record, partitions=partitions,
                         size=(600 if record == 1024 else 200) * MB))
    # Kafka always validates compressed batches; a topic of Semel may trust its producers.
    for codec in ("lz4", "snappy"):
        checked = s(f"compressed-{codec}", f"librdkafka, idempotent, 1 KiB records, {codec}", "rdkafka-produce",
                    size=600 * MB, arguments=("-z", codec))
        out += [checked, replace(checked, name=f"{checked.name}-trusted", about=f"{checked.about}; Semel does not validate",
                                 semel_configs=("semel.compressed.validation=false",))]
    # fsync against fsync.
    out += [
        s("raw-produce-1m-fsync", "1 MB batches, each on stable storage before its answer", "raw-produce",
          durability="fsync", size=300 * MB),
        s("raw-produce-16k-fsync", "16 KB batches, each on stable storage before its answer", "raw-produce",
          durability="fsync", batch=16_384, size=30 * MB),
        s("rdkafka-produce-1k-fsync", "librdkafka, idempotent, 1 KiB records, fsync", "rdkafka-produce",
          durability="fsync", size=600 * MB, quick_size=200 * MB),
        s("rdkafka-produce-100b-fsync", "librdkafka, idempotent, 100 B records, fsync", "rdkafka-produce",
          durability="fsync", record=100, size=200 * MB),
    ]
    # Latency at a fixed rate, from the moment a request was due.
    out += [
        s("latency-1k-os", "1000 requests/s of one 1 KiB record, idempotent, acks=all", "latency", rate=1000,
          seconds=10, quick_size=1),
        s("latency-100b-os", "500 requests/s of 40 records of 100 B, 10 partitions", "latency", record=100, records=40,
          partitions=10, rate=500, seconds=10),
        s("latency-1k-fsync", "100 requests/s of one 1 KiB record, fsync", "latency", durability="fsync", rate=100,
          seconds=10, quick_size=1),
    ]
    # Transactions and groups, with internal topics in the page cache on both sides.
    out += [
        s("txn-small", "one small transaction after another: a record, a commit", "transactions", seconds=5, quick_size=1),
        s("txn-none", "16 KB batches, idempotent, no transactions", "steady", seconds=5, quick_size=1),
        s("txn-100ms", "16 KB batches with a commit every 100 ms", "steady", seconds=5, quick_size=1,
          arguments=("--commit-every", 100)),
        s("txn-fetch", "fetch with read_committed of what transactions wrote; and against read_uncommitted", "txn-fetch",
          seconds=3, quick_size=1, arguments=("--committed",)),
        s("txn-relay", "consume, transform, produce in transactions: from a record to its result", "relay", seconds=10,
          quick_size=1),
        s("group-offsets", "offset commits of 100 groups, 32 in flight", "offsets", seconds=5, quick_size=1),
        s("group-classic", "10 consumers of librdkafka, 1,000 partitions, classic protocol; then one more", "rebalance",
          partitions=1000, quick_size=1, arguments=("eager",)),
        s("group-cooperative", "the same in two rounds (KIP-429)", "rebalance", partitions=1000, quick_size=1,
          arguments=("cooperative",)),
        s("group-consumer", "the same by KIP-848", "rebalance", partitions=1000, quick_size=1, arguments=("consumer",)),
    ]
    out += [replace(one, name=f"{one.name}-fsync", about=f"{one.about}; fsync", fleet="synced", durability="fsync")
            for one in out if one.name in ("txn-small", "txn-relay", "group-offsets")]
    # The Rust client and librdkafka, both idempotent with acks=all, 5 ms linger and a buffer of 64 MiB.
    out += [
        s(f"client-produce-{name}", f"Semel's client / librdkafka, both to Semel, {record} B records; CPU of the client",
          "client-produce", fleet="clients", record=record, size=size * MB, quick_size=size // 3 * MB)
        for name, record, size in (("1k", 1024, 1200), ("100b", 100, 300))
    ]
    out.append(s("console-pages", "the data of the console's pages, with 10,000 partitions and 10,000 groups", "console",
                 fleet="console", quick_size=1))
    out.append(s("noisy-neighbour", "a tenant's p99 of a write by each protocol, alone and beside a throttled tenant", "tenants",
                 fleet="tenants", quick_size=1))
    return out + _clusters()


def _clusters():
    s = Scenario
    out = []
    for durability, suffix in (("os", ""), ("fsync", "-fsync")):
        synced = ", fsync" if suffix else ""
        common = {"fleet": "cluster", "durability": durability}
        out += [
            s(f"cluster-produce-1k{suffix}", f"three brokers: librdkafka, idempotent, 1 KiB records{synced}",
              "rdkafka-produce", size=600 * MB, quick_size=200 * MB, **common),
            s(f"cluster-produce-100b{suffix}", f"three brokers: the same with 100 B records{synced}", "rdkafka-produce",
              record=100, size=200 * MB, quick_size=100 * MB, **common),
            s(f"cluster-raw-1m{suffix}", f"three brokers: 1 MB batches of 1 KiB records{synced}", "raw-produce",
              size=600 * MB, **common),
            s(f"cluster-raw-16k{suffix}", f"three brokers: 16 KB batches of 1 KiB records{synced}", "raw-produce",
              batch=16_384, size=(30 if suffix else 200) * MB, quick_size=(10 if suffix else 60) * MB, **common),
            s(f"cluster-latency-1k{suffix}", f"three brokers: one 1 KiB record in each request{synced}", "latency",
              rate=100 if suffix else 500, seconds=10, quick_size=1, **common),
        ]
    # Kafka's default waits nine seconds for a heartbeat.
    out += [
        s("failover-default", "kill -9 of the leader under load, acks=all: how long no write is acknowledged", "failover",
          fleet="cluster", quick_size=1, kills={"semel": 20, "kafka": 5}),
        s("failover-tuned", "the same with Kafka's session timeout at 500 ms", "failover", fleet="tuned", quick_size=1,
          kills={"semel": 20, "kafka": 10}),
    ]
    return out


def choose(options):
    every = chosen = _all() + measures.ALL + ([] if options.baseline or options.kafka_only else once.ALL)
    if options.only:
        names = {s.name for s in chosen}
        # A whole name means that measure alone, and not those whose names go on from there; a part of one means those
        # that --quick leaves.
        chosen = [s for s in chosen if s.name in options.only
                  or (s.quick or not options.quick)
                  and any(part in s.name and part not in names for part in options.only)]
        limits = {measures.limit_name(s) for s in chosen if isinstance(s, measures.Measure) and s.half}
        chosen = [s for s in every if s in chosen or s.name in limits]
        if not chosen:
            raise SystemExit(f"no measure is named like {options.only}; see --list")
    elif options.quick:
        chosen = [s for s in chosen if s.quick]
    return chosen
