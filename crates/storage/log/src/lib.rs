//! The log on disk: segments, indexes, recovery, retention and compaction, over any [`Disk`](semel_env::Disk).
//!
//! A partition's log is a directory of files in Kafka's own formats, byte for byte, so that Kafka's tools read it. This
//! crate appends batches to them, finds them again, and brings them through crashes. It knows nothing of leaders,
//! producers' rules or clients: what may be appended is the `partition` core's to decide, when to sync is the shell's.
//!
//! It must never read a clock or a random number (time and seeds are arguments), start a thread, retry, or serve a byte
//! that it has reason to doubt.
//!
//! ```text
//! <log dir>/.lock  meta.properties  .kafka_cleanshutdown  *-offset-checkpoint        LogDir
//! <log dir>/semel-checkpoint-0  semel-checkpoint-1   what the files above are rebuilt from   manifest
//! <log dir>/semel-synced                             what was synced since those          synced
//! <log dir>/semel-ends                               what the logs had that are set aside   log_dir::ends
//! <log dir>/semel-retention                          retention settings, unclean elections     metadata_checkpoint
//! <log dir>/<topic>-<partition>.<id>.<time>-truncated/   what an unclean election cut off   cut_off
//! <log dir>/semel-journal-0  semel-journal-1         only while in use, or after a crash   Journal
//! <log dir>/<topic>-<partition>.awaited              only while that log is to move here   relocate
//! <log dir>/<topic>-<partition>/                                                     PartitionLog
//!     <base offset>.log        record batches                                        scan, append, read
//!     <base offset>.index      offset → position, sparse                             index
//!     <base offset>.timeindex  timestamp → offset, sparse                            index
//!     <base offset>.txnindex   aborted transactions                                  txn_index
//!     <base offset>.digests    position → digest of the batches before it, sparse    digests
//!     <offset>.snapshot        the producers' table at that log end                  snapshot
//!     leader-epoch-checkpoint  which leadership wrote from where                     epochs
//!     partition.metadata       the topic's id                                        log_dir
//!     semel-seal-*             empty: the names vouch for a segment, or the epochs   seal
//!     semel-producers-<offset> a copy of that snapshot, once batches are removed     snapshot_seal
//!     semel-corrupt-ranges     offsets that are damaged; only if there are any       corrupt
//!     semel-truncated          how far below old recovery points it was cut on purpose   truncation_note
//!     semel-set-aside          its start and recovery point when it was last set aside   aside
//!     semel-keys  <id>.keys    idempotency keys; only if its topic checks them         keys
//!     semel-compaction-swap    only while compaction swaps segments                  cleaner
//! ```
//!
//! Invariants:
//! - A batch is in the log as a whole or not at all, whatever fails; offsets only grow.
//! - What [`FlushTicket::sync`] or [`Journal::commit`] covered is there after a power cut. What a start serves is there after the next.
//! - Below the recovery point nothing is ever cut: damage there is reported, kept, and answered with
//!   [`ReadError::Corrupt`] up to the next whole batch that can be found; offsets go on behind it. From the recovery point on the log ends at the first batch that is
//!   torn; one that no crash can have left so is damage too.
//! - Indexes say only what the batches say, are checked before they are used, and are built again if they differ.
//! - A segment that was compacted still ends where the next one begins: each keeps its last batch, emptied if need be.
//! - Whoever holds a [`Slice`] can read it, whatever happens to the log.
//!
//! Start with [`PartitionLog`]: `open`, [`append`](PartitionLog::append),
//! [`read`](PartitionLog::read), [`flush_ticket`](PartitionLog::flush_ticket). Then [`LogDir`], and
//! [`plan_cleaning`](PartitionLog::plan_cleaning) for compaction.
//!
//! A log is made of parts that each own their state: `LogSegments` (with `Active`, `Seals`, `ProducerSnapshots` and `CorruptRanges`),
//! `EpochFile`, `Durability`, `TruncationNote` and `Keys`. They share only the directory, `LogFiles`. The log's methods order their steps.

mod aborted;
mod active;
mod append;
mod aside;
mod buffers;
mod checkpoint;
mod cleaner;
mod config;
mod copy_state;
mod corrupt;
mod cut_off;
mod digests;
mod epoch_file;
mod epochs;
mod error;
mod files;
mod flush;
mod head_seal;
mod hold;
mod index;
mod journal;
pub mod keys;
mod log_dir;
mod lookup;
mod manifest;
mod metadata_checkpoint;
mod mismatches;
mod names;
mod partition;
mod producers;
mod read;
mod reader;
mod recover;
mod relocate;
mod retention;
mod scan;
mod scrub;
mod seal;
mod segment_file;
mod segments;
mod snapshot;
mod snapshot_seal;
pub mod survey;
mod synced;
mod synced_digest;
mod tail;
mod torn;
mod truncate;
mod truncation_note;
mod txn_index;
mod warm;

pub use append::Appended;
pub use aside::TrashedLog;
pub use buffers::BufferPool;
pub use checkpoint::Offsets;
pub use cleaner::{CleanError, CleanPlan, CleanRequest, CleanStats, Cleaned};
pub use config::{CleanupPolicy, Config, ConfigError};
pub use copy_state::CopyState;
pub use digests::DigestCheck;
pub use epochs::EpochEntry;
pub use error::{AppendError, Reach, ReadError, StorageError};
pub use flush::FlushTicket;
pub use hold::{HeldSlice, LogHold};
pub use journal::{Journal, JournalTicket, Replayed};
pub use log_dir::{
    DirectoryId, Identity, LogDir, LogDirError, METADATA_CHECKPOINT, MetaProperties, NotedEnd, Opened,
    PartitionDir, pick,
};
pub use lookup::{Candidate, Sought, TimestampOffset, search};
pub use manifest::{ListedLog, ListedLogs};
pub use names::PartitionName;
pub use partition::{PartitionLog, ProducersNow};
pub use producers::ProducersAt;
pub use read::Slice;
pub use recover::{Known, OpenOptions, Recovery};
pub use relocate::{Relocation, Segments, SwitchError, finish_relocations};
pub use retention::{Deleted, Expired, RetentionError, RetentionLimits};
pub use scrub::Scrub;
pub use seal::short_segments;
pub use segment_file::SegmentFile;
pub use snapshot::{decode as decode_snapshot, encode as encode_snapshot};
pub use truncate::{StartOverOptions, TruncateError, TruncateOptions};
pub use txn_index::AbortedTransaction;

#[cfg(test)]
mod tests;
