//! The memory that this process may use, by which budgets of bytes are sized.

use std::{fs::read_to_string, path::Path, sync::LazyLock};

use rustix::process::{Resource, getrlimit};

/// Where the system does not say.
const ASSUMED_BYTES: usize = 8 << 30;

/// The least of the machine's memory, the limits of the process's control groups, and its own limits.
pub static BYTES: LazyLock<usize> = LazyLock::new(|| {
    let after = |file: &str, prefix: &str| {
        read_to_string(file).ok()?.lines().find_map(|line| Some(line.strip_prefix(prefix)?.to_owned()))
    };
    let number = |text: String| text.split_whitespace().next()?.parse::<u64>().ok();
    let machine = after("/proc/meminfo", "MemTotal:").and_then(number).map(|kib| kib << 10);
    let (root, group) = (Path::new("/sys/fs/cgroup"), after("/proc/self/cgroup", "0::/").unwrap_or_default());
    let files = Path::new(&group).ancestors().map(|group| root.join(group).join("memory.max"));
    let groups = files
        .chain([root.join("memory/memory.limit_in_bytes")])
        .map(|file| number(read_to_string(file).ok()?));
    let least = groups.chain([address_limit(), machine]).flatten().min();
    least.map_or(ASSUMED_BYTES, |bytes| bytes.try_into().unwrap_or(usize::MAX))
});

/// The lower of `ulimit -d` and `ulimit -v`, in bytes. Allocates nothing.
#[must_use]
pub fn address_limit() -> Option<u64> {
    [Resource::Data, Resource::As].into_iter().filter_map(|resource| getrlimit(resource).current).min()
}

/// The memory is divided into so many parts.
const PARTS: usize = 200;

/// The parts of a broker's memory that one budget or table may take.
#[derive(Clone, Copy, Debug)]
pub struct Allotment {
    pub(super) name: &'static str,
    parts: usize,
}

impl Allotment {
    /// Those parts in bytes, and at most `bytes_max`.
    #[must_use]
    pub fn bytes(self, bytes_max: usize) -> usize {
        (*BYTES / PARTS * self.parts).min(bytes_max)
    }

    /// How many entries of `entry_bytes` fit, and at most `entries_max`.
    #[must_use]
    pub fn entries(self, entry_bytes: usize, entries_max: usize) -> usize {
        (self.bytes(usize::MAX) / entry_bytes).min(entries_max)
    }
}

macro_rules! allotments {
    ($sum:ident { $($constant:ident: $name:literal = $parts:literal;)* }) => {
        $(
            #[doc = concat!("Of `", $name, "`.")]
            pub const $constant: Allotment = Allotment { name: $name, parts: $parts };
        )*
        const $sum: usize = 0 $(+ $parts)*;
    };
}

// All users together have half as much again as one.
const _: () = assert!(PER_USER * 3 / 2 + PER_NODE <= PARTS, "the budgets must fit into the memory");

allotments!(PER_USER {
    PRODUCER_STATE: "producer_state_entries" = 15;
    QUEUE_MEMORY: "queue_memory_bytes" = 15;
    GRPC_STREAMS: "grpc_stream_bytes" = 8;
    KAFKA_REQUESTS: "kafka_request_bytes" = 4;
    GRPC_RESPONSES: "grpc_response_bytes" = 6;
    REST_STREAMS: "rest_stream_bytes" = 4;
    FETCH_PARTITIONS: "grpc_fetch_partitions" = 3;
    REST_RESPONSES: "rest_response_bytes" = 3;
    LARGE_RECORDS: "large_record_bytes" = 2;
    QUEUE_OUTPUTS: "queue_bytes" = 2;
    GRPC_LARGE_RESPONSES: "grpc_large_response_bytes" = 2;
    REST_READS: "rest_read_bytes" = 2;
    READ_AHEAD: "read_ahead_bytes" = 2;
    KAFKA_REBALANCES: "kafka_rebalance_bytes" = 2;
    KAFKA_RESPONSES: "kafka_response_bytes" = 2;
    GRPC_REQUESTS: "grpc_request_bytes" = 2;
    GRPC_PRODUCE: "grpc_produce_bytes" = 2;
    PUBLISH: "publish_bytes" = 2;
    FETCH_SESSION_PARTITIONS: "fetch_session_partitions" = 2;
    SHARE_PARTITIONS: "share_partitions" = 2;
    SHARE_SESSION_PARTITIONS: "share_session_partitions" = 1;
    REST_REQUESTS: "rest_request_bytes" = 1;
    UNVERIFIED_BATCHES: "unverified_batch_bytes" = 1;
    GRPC_COMPRESSED: "grpc_compressed_bytes" = 1;
    GRPC_UNREAD: "grpc_unread_bytes" = 1;
    PUBLISH_DECODED: "publish_decoded_bytes" = 1;
    SCHEMA_CACHE: "schema_cache_bytes" = 1;
    TIERED_DOWNLOADS: "tiered_download_bytes" = 1;
    ACKNOWLEDGEMENTS: "acknowledgement_bytes" = 1;
    BACKUP_UPLOADS: "backup_upload_bytes" = 1;
    TIERED_UPLOADS: "tiered_upload_bytes" = 1;
});

allotments!(PER_NODE {
    KAFKA_CONNECTIONS: "kafka_connections" = 16;
    DECOMPRESSED: "decompressed_bytes" = 10;
    IDEMPOTENCY_KEYS: "idempotency_key_bytes" = 8;
    SEGMENT_BUFFERS: "segment_buffer_bytes" = 8;
    GRPC_CONNECTIONS: "grpc_connections" = 5;
    INDEXES: "index_bytes" = 5;
    REST_CONNECTIONS: "rest_connections" = 2;
    KAFKA_BUFFERS: "kafka_buffer_bytes" = 2;
    QUEUE_FETCHES: "queue_fetch_bytes" = 2;
    GRPC_LOGINS: "grpc_login_bytes" = 2;
});

/// The limit of a budget for buffers in a process that has few: 256 MiB, and at most a sixteenth of the memory.
#[must_use]
pub fn buffer_bytes() -> usize {
    (*BYTES / 16).min(256 << 20)
}

/// The most entries that the lists of one request may have, by either protocol: with their results, a sixteenth of the memory.
#[must_use]
pub fn request_entries_max() -> usize {
    const ENTRY_BYTES: usize = 512;
    // A broker's requests name each of its replicas.
    (*BYTES / 16 / ENTRY_BYTES).clamp(65_536, 500_000)
}
