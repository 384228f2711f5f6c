//! States of shards in sled, so that a load reads only the end of a log. A cache: whatever is wrong with it is deleted.
//!
//! ```text
//!   key                                                    value
//!   version (1)  shard (4)  0                              topic id (16)  leader epoch (4)  position (8)
//!                                                          written at (8)  generation (8)  parts (4)
//!   version (1)  shard (4)  1  generation (8)  part (4)    whole record batches
//! ```
//!
//! All numbers are big-endian. Everything here blocks.

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::{Arc, OnceLock},
    time::Duration,
};

use bytes::Bytes;
use semel_env::{Disk as _, RealDisk, RealLock};
use semel_model::{LeaderEpoch, Millis, Offset, PartitionIndex, Timestamp, TopicId};
use semel_shard::location::Origin;

/// Of this layout, and of the machines' records only as far as the log's own are versioned.
const VERSION: u8 = 1;
/// A state that is larger is read from its log.
const STATE_BYTES_MAX: usize = 128 << 20;
const CACHE_BYTES: u64 = 1 << 20;

/// Of one kind of coordinator. Cheap to clone; all clones are one.
#[derive(Clone)]
pub(crate) struct Checkpoints {
    inner: Arc<Inner>,
}

struct Inner {
    folder: PathBuf,
    /// `None` inside: it can't be opened, and the logs are read from their start.
    store: OnceLock<Option<Store>>,
}

struct Store {
    db: sled::Db,
    /// Given back after `db` is closed: whoever has it may delete the folder.
    _lock: RealLock,
}

/// A state, and from where on the log must be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Checkpoint {
    pub(crate) position: Offset,
    pub(crate) batches: Vec<Bytes>,
}

impl Checkpoints {
    /// In `folder`, which is made if it is not there.
    pub(crate) fn new(folder: PathBuf) -> io::Result<Self> {
        fs::create_dir_all(&folder)?;
        Ok(Self { inner: Arc::new(Inner { folder, store: OnceLock::new() }) })
    }

    /// The last one of a shard, if it is of this log and at most `age_max` old.
    pub(crate) fn read(
        &self,
        shard: PartitionIndex,
        origin: Origin,
        now: Timestamp,
        age_max: Millis,
    ) -> Option<Checkpoint> {
        let store = self.store()?;
        let header = store.get(header_key(shard)).ok()??;
        let mut header = &header[..];
        let topic = TopicId::from_bytes(take(&mut header)?);
        let leader_epoch = LeaderEpoch(i32::from_be_bytes(take(&mut header)?));
        let position = Offset(i64::from_be_bytes(take(&mut header)?));
        let written = Timestamp(i64::from_be_bytes(take(&mut header)?));
        let generation = u64::from_be_bytes(take(&mut header)?);
        let parts = u32::from_be_bytes(take(&mut header)?);
        let age = now.since(written);
        if (Origin { topic, leader_epoch }) != origin || age > age_max || age < Millis(0) {
            return None;
        }
        let batches = (0..parts)
            .map(|part| Some(Bytes::copy_from_slice(&store.get(part_key(shard, generation, part)).ok()??)))
            .collect::<Option<_>>()?;
        Some(Checkpoint { position, batches })
    }

    /// Replaces the last one of a shard. What goes wrong is logged.
    pub(crate) fn write(
        &self,
        shard: PartitionIndex,
        origin: Origin,
        now: Timestamp,
        checkpoint: &Checkpoint,
    ) {
        let size: usize = checkpoint.batches.iter().map(Bytes::len).sum();
        let Some(store) = self.store() else { return };
        if size > STATE_BYTES_MAX {
            tracing::info!(%shard, size, "too large for a checkpoint");
            return;
        }
        if let Err(error) = replace(store, shard, origin, now, checkpoint) {
            tracing::warn!(%error, %shard, "cannot write a checkpoint");
        }
    }

    /// Forgets that of a shard.
    pub(crate) fn remove(&self, shard: PartitionIndex) {
        if let Some(store) = self.store()
            && let Err(error) = store.remove(header_key(shard))
        {
            tracing::warn!(%error, %shard, "cannot remove a checkpoint");
        }
    }

    fn store(&self) -> Option<&sled::Db> {
        let folder = &self.inner.folder;
        let store = self.inner.store.get_or_init(|| {
            open(folder)
                .inspect_err(|error| {
                    tracing::warn!(%error, folder = %folder.display(), "no checkpoints: whole logs are read");
                })
                .ok()
        });
        store.as_ref().map(|store| &store.db)
    }
}

/// Opens the store; deletes what can't be opened, once it is certain that nobody else uses it.
fn open(folder: &Path) -> io::Result<Store> {
    let lock = patiently(|| RealDisk.try_lock(&folder.with_extension("lock")).transpose())
        .unwrap_or_else(|| Err(io::Error::new(io::ErrorKind::WouldBlock, "in use by another coordinator")))?;
    // The threads of a store that was closed in this process may hold its files for a moment longer.
    let opened = patiently(|| match open_db(folder) {
        Err(sled::Error::Io(_)) => None,
        opened => Some(opened),
    });
    let db = opened.unwrap_or_else(|| open_db(folder)).or_else(|error| {
        tracing::info!(%error, folder = %folder.display(), "deleting checkpoints that can't be opened");
        fs::remove_dir_all(folder)?;
        open_db(folder)
    })?;
    Ok(Store { db, _lock: lock })
}

/// Asks until there is an answer, for half a second.
fn patiently<T>(ask: impl Fn() -> Option<T>) -> Option<T> {
    (0..20).find_map(|round| {
        if round > 0 {
            std::thread::sleep(Duration::from_millis(25));
        }
        ask()
    })
}

/// After a power cut sled may panic, as it opens or at the first look at a page that it never synced.
fn open_db(folder: &Path) -> sled::Result<sled::Db> {
    let opened = std::panic::catch_unwind(|| {
        let config = sled::Config::new().path(folder).flush_every_ms(Some(5000)).cache_capacity(CACHE_BYTES);
        let db = config.mode(sled::Mode::LowSpace).open()?;
        db.iter().try_for_each(|pair| pair.map(drop))?;
        Ok(db)
    });
    opened.unwrap_or_else(|_| Err(sled::Error::ReportableBug("sled panicked".to_owned())))
}

fn replace(
    store: &sled::Db,
    shard: PartitionIndex,
    origin: Origin,
    now: Timestamp,
    checkpoint: &Checkpoint,
) -> sled::Result<()> {
    let last = store.get(header_key(shard))?;
    let last = last.and_then(|header| header.get(36..44).and_then(|bytes| bytes.try_into().ok()));
    let generation = last.map_or(0, u64::from_be_bytes).wrapping_add(1);
    let mut parts = 0_u32;
    for batch in &checkpoint.batches {
        store.insert(part_key(shard, generation, parts), &batch[..])?;
        parts += 1;
    }
    let mut header = Vec::with_capacity(48);
    header.extend_from_slice(&origin.topic.to_bytes());
    header.extend_from_slice(&origin.leader_epoch.get().to_be_bytes());
    header.extend_from_slice(&checkpoint.position.get().to_be_bytes());
    header.extend_from_slice(&now.get().to_be_bytes());
    header.extend_from_slice(&generation.to_be_bytes());
    header.extend_from_slice(&parts.to_be_bytes());
    store.insert(header_key(shard), header)?;
    // Everything of other generations, also what a crash left behind.
    let own = part_key(shard, generation, 0)[..14].to_vec();
    for entry in store.scan_prefix(&own[..6]).keys() {
        let key = entry?;
        if !key.starts_with(&own) {
            store.remove(key)?;
        }
    }
    Ok(())
}

fn header_key(shard: PartitionIndex) -> Vec<u8> {
    let mut key = vec![VERSION];
    key.extend_from_slice(&shard.get().to_be_bytes());
    key.push(0);
    key
}

fn part_key(shard: PartitionIndex, generation: u64, part: u32) -> Vec<u8> {
    let mut key = header_key(shard);
    key[5] = 1;
    key.extend_from_slice(&generation.to_be_bytes());
    key.extend_from_slice(&part.to_be_bytes());
    key
}

fn take<const N: usize>(from: &mut &[u8]) -> Option<[u8; N]> {
    let (bytes, rest) = from.split_first_chunk::<N>()?;
    *from = rest;
    Some(*bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_checkpoint_is_found_unless_it_is_of_no_use() {
        let folder = tempfile::tempdir().unwrap();
        let log = Origin { topic: TopicId::from_bytes([7; 16]), leader_epoch: LeaderEpoch(4) };
        let hour = Millis::from_secs(3600);
        let shard = PartitionIndex(3);
        let now = Timestamp(1_000_000);
        let checkpoint = |position, parts: &[&'static [u8]]| Checkpoint {
            position: Offset(position),
            batches: parts.iter().map(|part| Bytes::from_static(part)).collect(),
        };
        {
            let store = Checkpoints::new(folder.path().join("c")).unwrap();
            assert_eq!(store.read(shard, log, now, hour), None);
            store.write(shard, log, now, &checkpoint(5, &[b"a", b"b", b"c"]));
            store.write(PartitionIndex(4), log, now, &checkpoint(1, &[b"x"]));
            store.write(shard, log, now, &checkpoint(9, &[b"d"]));
        }
        let store = Checkpoints::new(folder.path().join("c")).unwrap();
        assert_eq!(store.read(shard, log, now, hour), Some(checkpoint(9, &[b"d"])));
        assert_eq!(store.read(PartitionIndex(4), log, now, hour), Some(checkpoint(1, &[b"x"])));
        assert_eq!(store.store().unwrap().len(), 4, "two headers with one part each");
        let other = Origin { leader_epoch: LeaderEpoch(5), ..log };
        assert_eq!(store.read(shard, other, now, hour), None, "of a log that may have lost its end");
        assert_eq!(store.read(shard, log, now.plus(Millis(hour.0 + 1)), hour), None, "too old");
        store.remove(shard);
        assert_eq!(store.read(shard, log, now, hour), None);
    }

    #[test]
    fn damage_costs_the_checkpoints_and_nothing_else() {
        let folder = tempfile::tempdir().unwrap();
        let log = Origin { topic: TopicId::from_bytes([7; 16]), leader_epoch: LeaderEpoch(4) };
        let (shard, hour) = (PartitionIndex(3), Millis::from_secs(3600));
        let path = folder.path().join("c");
        fs::create_dir_all(&path).unwrap();
        fs::write(path.join("conf"), b"not sled's").unwrap();
        let store = Checkpoints::new(path).unwrap();
        assert_eq!(store.read(shard, log, Timestamp(5), hour), None);
        let checkpoint = Checkpoint { position: Offset(1), batches: vec![Bytes::from_static(b"a")] };
        store.write(shard, log, Timestamp(5), &checkpoint);
        assert_eq!(store.read(shard, log, Timestamp(5), hour), Some(checkpoint));
    }
}
