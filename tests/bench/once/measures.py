"""The list of comparisons."""
from functools import partial

from . import keys, messaging, mirror, queues, registry, storage, validation
from .compare import Bound, Comparison

THROUGHPUT = (Bound("keys", "mb_per_s", 0.7, is_upper=False),)
VALIDATION_BY_ID = (Bound("id", "mb_per_s", 0.9, is_upper=False, kind="aim"),)
MIRROR_RATE = (Bound("mirror", "mb_per_s", 2, is_upper=False, kind="aim"),)
CUTOVER_WAIT = tuple(Bound(size, "all_written_s", 5, is_upper=True, is_ratio=False, kind="aim") for size in mirror.CUTOVER_SIZES)

ALL = [
    Comparison("once-keys-16k", "1 KiB records without a key, with one that the topic ignores, with one that it checks, and with one that "
               "it looks up in all partitions; 16 to a batch, 10 partitions, fsync",
               partial(keys.throughput, records=16, partitions=10, durability="fsync"), THROUGHPUT),
    Comparison("once-keys-1m", "the same with 900 to a batch, and one partition",
               partial(keys.throughput, records=900, partitions=1, durability="fsync"), THROUGHPUT),
    Comparison("once-keys-16k-os", "as once-keys-16k, into the page cache",
               partial(keys.throughput, records=16, partitions=10, durability="os"), THROUGHPUT),
    Comparison("once-keys-1m-os", "as once-keys-1m, into the page cache",
               partial(keys.throughput, records=900, partitions=1, durability="os"), THROUGHPUT),
    Comparison("once-keys-client", "the Rust client, 1 KiB records without and with a key, 10 partitions, fsync",
               partial(keys.client_throughput, partitions=10), THROUGHPUT),
    Comparison("once-many-keys", f"{keys.MANY_KEYS:,} keys in one partition, against a partition without; kill -9 of the leader",
               keys.many, (Bound("keys", "peak_rss_mib", 256, is_upper=True, is_ratio=False),), quick=False),
    Comparison("once-publish", "a Go client: Produce to the leader, and Publish at the leader and at another broker", messaging.publish,
               messaging.PUBLISH_AIMS),
    Comparison("once-subscribe", "a Go client: Fetch from the leader, and Subscribe there and at another broker", messaging.subscribe,
               messaging.SUBSCRIBE_AIMS),
    *(Comparison(f"queue-{count}b-batch{batch}", f"a named queue beside NATS JetStream, {servers}: a backlog of 1 KiB jobs, {batch} to a "
                 "call, confirmed acknowledgements", partial(queues.rate, count=count, batch=batch), queues.RATE_AIMS, quick=False,
                 notes=partial(queues.rate_notes, count=count))
      for count, servers in ((1, "one server"), (3, "three replicas")) for batch in (1, queues.LARGE_BATCH)),
    Comparison("queue-delayed", "a named queue on three brokers, before and after many 1 KiB jobs are delayed; fsync", queues.delayed,
               queues.DELAY_BOUNDS, quick=False, notes=queues.delay_notes),
    Comparison("schema-registry", f"semel-registry with {registry.SCHEMAS:,} schemas (quick: {registry.QUICK_SCHEMAS:,}): start, memory, "
               f"lookups and registrations on {registry.CONNECTIONS} connections; one broker, fsync", registry.many, quick=False),
    Comparison("schema-validation-1k", "1 KiB records without validation, validated by id, and by payload in each format; "
               "16 KB batches, into the page cache", partial(validation.throughput, record=1024), VALIDATION_BY_ID),
    Comparison("schema-validation-100b", "the same with 100 B records", partial(validation.throughput, record=100), VALIDATION_BY_ID),
    Comparison("mirror-copy-1k", "MirrorMaker 2 and a mirror copy 1 KiB records from Kafka to Semel, 8 partitions, fsync; a mirror is "
               "done when it has also compared them; CPU of Semel and MirrorMaker",
               partial(mirror.copy_rate, record=1024, size=400 * mirror.MB), MIRROR_RATE, quick=False),
    Comparison("mirror-copy-100b", "the same with 100 B records",
               partial(mirror.copy_rate, record=100, size=150 * mirror.MB), MIRROR_RATE, quick=False),
    Comparison("mirror-cutover", f"from the last write at Kafka to the first at Semel, {mirror.CUTOVER_PARTITIONS:,} partitions; "
               "includes the quiet period of 2 s", mirror.cutover_wait, CUTOVER_WAIT, quick=False),
    Comparison("storage-commit-pause", "one small transaction after another, without backups and with a cut every 250 ms; three brokers, "
               "separate coordinators, fsync", storage.commit_pause,
               (Bound("backup", "pause_mean_ms", 20, is_upper=True, is_ratio=False, kind="aim"),), quick=False),
    Comparison("storage-write-cost", "16 KB batches into the page cache, without and with tiering and backup to tmpfs; the net rate "
               "leaves out the CPU time of the store's threads, divided by the cores", storage.write_cost,
               (Bound("both", "net_mb_per_s", 0.9, is_upper=False, kind="aim"),), quick=False),
    Comparison("storage-cold-replay", f"one tiered partition in MinIO: its objects on {storage.PARALLEL_DOWNLOADS} connections, and its "
               "records through a broker with an empty cache", storage.cold_replay,
               (Bound("replay", "mb_per_s", 0.8, is_upper=False, kind="aim"),), quick=False),
    Comparison("storage-replace-broker", "from a broker's start on an empty disk until it is in sync: a tiered partition, one with ten "
               "times the data, and that one without tiering", storage.replacement,
               (Bound("tiered, 10x", "in_sync_s", 1.25, is_upper=True, kind="aim"),), quick=False),
]
