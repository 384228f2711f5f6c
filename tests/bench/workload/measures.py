"""The list of workload measures. Each differs in one respect from the plain load at some number of partitions."""
from dataclasses import dataclass, replace
from typing import ClassVar

MB = 1_000_000


@dataclass(frozen=True)
class Fleet:
    """What is fixed when brokers start. Consecutive measures of one fleet share its processes."""

    brokers: int = 1
    tls: bool = False
    sync_ms: int = 0  # 0: the disk as it is
    is_tuned: bool = False  # Kafka retries a transaction's first write after 1 ms
    acls: bool = False  # the second side is Semel with an authorizer


@dataclass(frozen=True)
class Measure:
    """Four franz-go producers (idempotent, acks=all, 5 ms linger), 1 KiB records with random keys, and one consumer."""

    kind: ClassVar[str] = "workload"

    name: str
    about: str
    fleet: Fleet
    partitions: int
    rate: int  # records per second; 0: flat out
    bytes_max: int  # ends a flat-out round early: all rounds write to one topic, which must fit on the disk
    quick: bool = False
    equal_durability: bool = False  # Kafka has flush.messages=1
    compression: str = "none"
    commit_every_ms: int = 0  # 0: no transactions
    grpc: bool = False  # Semel's own client in place of franz-go
    cold_bytes: int = 0  # the size of a second topic, which is replayed from disk meanwhile
    sustained: bool = False  # a round writes more than the kernel keeps dirty, to a topic of its own
    seconds: int = 0  # of a round; 0: the usual
    half: bool = False  # the rate is half of what the slowest side sustains
    batch_records: int = 0  # of a prebuilt batch, which takes the place of franz-go's producers
    workers: int = 0  # producers that commit one small transaction after the other, in place of the others
    transforms: bool = False  # those also consume, and commit their offsets
    is_limit: bool = False  # the rounds last a minute, each on a topic of its own, and the broker's I/O is counted

    @property
    def has_topic_per_round(self) -> bool:
        """The disk may not hold two rounds."""
        return self.sustained or self.is_limit

    def variant(self, suffix: str, about: str) -> Measure:
        return replace(self, name=f"{self.name}-{suffix}", about=f"{self.about}; {about}", quick=False)


def plain(fleet: Fleet, partitions: int, flat: bool = False) -> Measure:
    rate, bytes_max = (10_000, 400 * MB) if fleet.brokers == 1 else (5_000, 150 * MB)
    name = f"workload-{fleet.brokers}b-{partitions}p"
    about = f"{fleet.brokers} broker(s), {partitions:,} partition(s), "
    if flat:
        measure = Measure(f"{name}-flat", f"{about}flat out", fleet, partitions, 0, bytes_max)
    else:
        measure = Measure(name, f"{about}{rate:,} records/s", fleet, partitions, rate, 0, quick=partitions in (100, 1000))
    if fleet.tls:
        return measure.variant("tls", "TLS")
    if fleet.acls:
        return measure.variant("acls", "without an authorizer, and with 10,000 ACLs")
    if fleet.sync_ms:
        return measure.variant(f"sync{fleet.sync_ms}ms", f"syncs take {fleet.sync_ms} ms")
    return measure


def equal(measure: Measure) -> Measure:
    return replace(measure.variant("equal", "Kafka with flush.messages=1"), equal_durability=True)


def zstd(measure: Measure) -> Measure:
    return replace(measure.variant("zstd", "zstd"), compression="zstd")


def transactions(measure: Measure) -> Measure:
    return replace(measure.variant("transactions", "each producer commits every 100 ms"), commit_every_ms=100)


def grpc(measure: Measure) -> Measure:
    return replace(measure.variant("grpc", "one producer of Semel's gRPC client, without keys; latency from the send"), grpc=True)


def cold(measure: Measure) -> Measure:
    return replace(measure.variant("cold", "another consumer replays a topic from disk"), cold_bytes=500 * MB)


def sustained(partitions: int) -> list[Measure]:
    """The second needs the result of the first. Their sizes and rates depend on the machine: see `sustained.resolve`."""
    name, about = f"workload-1b-{partitions}p", f"1 broker(s), {partitions:,} partition(s), "
    limit = Measure(f"{name}-sustained", f"{about}flat out, beyond the limit for dirty pages", ONE, partitions, 0, 0, sustained=True)
    return [limit, replace(limit, name=f"{name}-half", about=f"{about}half of the sustained rate for a minute", half=True)]


def limit(fleet: Fleet, partitions: int, batch_records: int) -> Measure:
    batches = f"prebuilt batches of {batch_records} KB" if batch_records else "franz-go"
    name = f"limit-{fleet.brokers}b-{partitions}p-{f'{batch_records}k' if batch_records else 'franz'}"
    measure = Measure(name, f"{fleet.brokers} broker(s), {partitions:,} partitions, {batches}, flat out", fleet, partitions, 0, 0,
                      batch_records=batch_records, is_limit=True)
    return measure.variant("tls", "TLS") if fleet.tls else measure


def commits(brokers: int, workers: int, transforms: bool) -> Measure:
    about = f"{brokers} broker(s), {workers} producer(s) that commit ten records over 12 partitions"
    fleet = Fleet(brokers, is_tuned=True)
    measure = Measure(f"commits-{brokers}b-{workers}w", about, fleet, 12, 0, 0, workers=workers, transforms=transforms)
    return measure.variant("transform", "with the offsets of their input") if transforms else measure


def limit_name(measure: Measure) -> str:
    """The measure whose result gives a `half` measure its rate."""
    return measure.name.removesuffix("-half") + "-sustained"


ONE, THREE = Fleet(), Fleet(brokers=3)
# Long enough for checkpoints, and for the kernel's own write-back.
BUSY = Measure("workload-1b-100p-busy", "1 broker(s), 100 partition(s), 50,000 records/s for 30 s", ONE, 100, 50_000, 0, seconds=30)

# Within a fleet the largest topics come last, so that their removal disturbs nothing.
ALL = [
    *(plain(ONE, partitions, flat) for partitions in (1, 100, 1000) for flat in (False, True)),
    BUSY,
    equal(plain(ONE, 100)),
    equal(plain(ONE, 100, flat=True)),
    equal(plain(ONE, 1000)),
    zstd(plain(ONE, 100)),
    zstd(plain(ONE, 100, flat=True)),
    transactions(plain(ONE, 100)),
    transactions(plain(ONE, 1000)),
    grpc(plain(ONE, 1000)),
    grpc(plain(ONE, 1000, flat=True)),
    cold(plain(ONE, 100)),
    *sustained(100),
    *sustained(1000),
    *(limit(ONE, *shape) for shape in ((100, 1), (1000, 4), (100, 16), (100, 0))),
    plain(ONE, 5000),
    plain(ONE, 5000, flat=True),
    *(plain(Fleet(tls=True), 100, flat) for flat in (False, True)),
    limit(Fleet(tls=True), 100, 1),
    *(plain(Fleet(acls=True), 100, flat) for flat in (False, True)),
    *(plain(Fleet(sync_ms=sync_ms), partitions) for sync_ms in (2, 10) for partitions in (100, 1000)),
    plain(THREE, 1),
    *(plain(THREE, partitions, flat) for partitions in (100, 1000) for flat in (False, True)),
    equal(plain(THREE, 100)),
    *(limit(THREE, 100, records) for records in (1, 16)),
    plain(THREE, 5000),
    plain(THREE, 10_000),
    plain(Fleet(brokers=3, tls=True), 100),
    plain(Fleet(brokers=3, sync_ms=10), 100),
    *(commits(brokers, workers, transforms) for brokers in (1, 3) for transforms in (False, True) for workers in (1, 16, 256)),
]
