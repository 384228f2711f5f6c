//! States of shards in sled, so that a load reads only the end of a log. A cache: whatever is wrong with it is deleted.
//!
//! ```text
//!   key                                                    value
//!   version (1)  shard (4)  0                              topic id (16)  leader epoch (4)  position (8)
//!                                                          written at (8)  generation (8)  parts (4)  checksum (4)
//!   version (1)  shard (4)  1  generation (8)  part (4)    whole record batches
//! ```
//!
//! The checksum is the CRC-32C of the shard's number, the fields before it and all parts. sled recovers each of its pages by itself, so
//! after damage a header may meet parts that were not written with it. All numbers are big-endian. Everything here blocks.

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::{Arc, OnceLock},
    time::Duration,
};

use bytes::Bytes;
use semel_env::{Disk as _, RealDisk, RealLock};
use semel_model::{Millis, Offset, PartitionIndex, Timestamp};
use semel_rsm::shard::location::Origin;

use crate::runtime::checkpoint_header::CheckpointHeader;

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
    pub(crate) written: Timestamp,
    pub(crate) batches: Vec<Bytes>,
}

impl Checkpoints {
    /// In `folder`, which is made at the first use if it is not there.
    pub(crate) fn new(folder: PathBuf) -> Self {
        Self { inner: Arc::new(Inner { folder, store: OnceLock::new() }) }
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
        let (fields, stored) = header.split_last_chunk()?;
        let CheckpointHeader { topic, leader_epoch, position, written, generation, parts } =
            CheckpointHeader::decode(fields)?;
        let age = now.since(written);
        if (Origin { topic, leader_epoch }) != origin || age > age_max || age < Millis(0) {
            return None;
        }
        let batches: Vec<Bytes> = (0..parts)
            .map(|part| Some(Bytes::copy_from_slice(&store.get(part_key(shard, generation, part)).ok()??)))
            .collect::<Option<_>>()?;
        if checksum(shard, fields, &batches) != u32::from_be_bytes(*stored) {
            tracing::warn!(%shard, "the checkpoint is damaged, and is not used");
            return None;
        }
        Some(Checkpoint { position, written, batches })
    }

    /// Replaces the last one of a shard. What goes wrong is logged.
    pub(crate) fn write(&self, shard: PartitionIndex, origin: Origin, checkpoint: &Checkpoint) {
        let size: usize = checkpoint.batches.iter().map(Bytes::len).sum();
        let Some(store) = self.store() else { return };
        if size > STATE_BYTES_MAX {
            tracing::info!(%shard, size, "the shard's state is too large for a checkpoint");
            return;
        }
        if let Err(error) = replace(store, shard, origin, checkpoint) {
            tracing::warn!(%error, %shard, "cannot write a checkpoint");
        }
    }

    fn store(&self) -> Option<&sled::Db> {
        let folder = &self.inner.folder;
        let store = self.inner.store.get_or_init(|| {
            open(folder)
                .inspect_err(|error| {
                    tracing::warn!(%error, folder = %folder.display(), "checkpoints are unavailable: shards are loaded from the start of their logs");
                })
                .ok()
        });
        store.as_ref().map(|store| &store.db)
    }
}

/// Opens the store; deletes what can't be opened, once it is certain that nobody else uses it.
fn open(folder: &Path) -> io::Result<Store> {
    folder.parent().map_or(Ok(()), fs::create_dir_all)?;
    let lock = patiently(|| RealDisk.try_lock(&folder.with_extension("lock")).transpose())
        .unwrap_or_else(|| Err(io::Error::new(io::ErrorKind::WouldBlock, "in use by another coordinator")))?;
    // A damaged length can make sled end the process, or never return. The next start then finds this file, and does not try again.
    let opening = folder.with_extension("opening");
    if opening.exists() {
        tracing::warn!(folder = %folder.display(), "deleting checkpoints that the last start did not finish opening");
        discard(folder)?;
    }
    fs::write(&opening, [])?;
    // The threads of a store that was closed in this process may hold its files for a moment longer.
    let opened = patiently(|| match open_db(folder) {
        Err(sled::Error::Io(_)) => None,
        opened => Some(opened),
    });
    let db = opened.unwrap_or_else(|| open_db(folder)).or_else(|error| {
        tracing::info!(%error, folder = %folder.display(), "deleting checkpoints that can't be opened");
        discard(folder)?;
        open_db(folder)
    })?;
    fs::remove_file(opening)?;
    Ok(Store { db, _lock: lock })
}

fn discard(folder: &Path) -> io::Result<()> {
    match fs::remove_dir_all(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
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
    let Origin { topic, leader_epoch } = origin;
    let Checkpoint { position, written, .. } = *checkpoint;
    let mut header = CheckpointHeader { topic, leader_epoch, position, written, generation, parts }.encode();
    header.extend(checksum(shard, &header, &checkpoint.batches).to_be_bytes());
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

fn checksum(shard: PartitionIndex, fields: &[u8], parts: &[Bytes]) -> u32 {
    let head = crc32c::crc32c_append(crc32c::crc32c(&shard.get().to_be_bytes()), fields);
    parts.iter().fold(head, |sum, part| crc32c::crc32c_append(sum, part))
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

#[cfg(test)]
mod tests {
    use semel_model::{LeaderEpoch, TopicId};

    use super::*;

    const LOG: Origin = Origin { topic: TopicId::from_bytes([7; 16]), leader_epoch: LeaderEpoch(4) };
    const SHARD: PartitionIndex = PartitionIndex(3);
    const NOW: Timestamp = Timestamp(1_000_000);
    const HOUR: Millis = Millis::from_secs(3600);

    fn checkpoint(position: i64, parts: &[&[u8]]) -> Checkpoint {
        let batches = parts.iter().map(|part| Bytes::copy_from_slice(part)).collect();
        Checkpoint { position: Offset(position), written: NOW, batches }
    }

    #[test]
    fn a_checkpoint_is_found_unless_it_is_of_no_use() {
        let folder = tempfile::tempdir().unwrap();
        {
            let store = Checkpoints::new(folder.path().join("c"));
            assert_eq!(store.read(SHARD, LOG, NOW, HOUR), None);
            store.write(SHARD, LOG, &checkpoint(5, &[b"a", b"b", b"c"]));
            store.write(PartitionIndex(4), LOG, &checkpoint(1, &[b"x"]));
            store.write(SHARD, LOG, &checkpoint(9, &[b"d"]));
        }
        let store = Checkpoints::new(folder.path().join("c"));
        assert_eq!(store.read(SHARD, LOG, NOW, HOUR), Some(checkpoint(9, &[b"d"])));
        assert_eq!(store.read(PartitionIndex(4), LOG, NOW, HOUR), Some(checkpoint(1, &[b"x"])));
        assert_eq!(store.store().unwrap().len(), 4, "two headers with one part each");
        let other = Origin { leader_epoch: LeaderEpoch(5), ..LOG };
        assert_eq!(store.read(SHARD, other, NOW, HOUR), None, "of a log that may have lost its end");
        assert_eq!(store.read(SHARD, LOG, NOW.plus(Millis(HOUR.0 + 1)), HOUR), None, "too old");
        store.store().unwrap().insert(part_key(SHARD, 2, 0), b"a").unwrap();
        assert_eq!(store.read(SHARD, LOG, NOW, HOUR), None, "with a part of another checkpoint");
    }

    #[test]
    fn a_store_whose_opening_did_not_end_is_not_opened_again() {
        let folder = tempfile::tempdir().unwrap();
        Checkpoints::new(folder.path().join("c")).write(SHARD, LOG, &checkpoint(5, &[b"a"]));
        fs::write(folder.path().join("c.opening"), []).unwrap();
        assert_eq!(Checkpoints::new(folder.path().join("c")).read(SHARD, LOG, NOW, HOUR), None);
        assert!(!folder.path().join("c.opening").exists());
    }

    #[test]
    fn a_folder_that_cannot_be_made_costs_only_the_checkpoints() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let store = Checkpoints::new(file.path().join("c"));
        store.write(SHARD, LOG, &checkpoint(5, &[b"a"]));
        assert_eq!(store.read(SHARD, LOG, NOW, HOUR), None);
    }

    /// The files below `root`, by their paths from there.
    fn files(root: &Path, below: &Path) -> Vec<(PathBuf, Vec<u8>)> {
        let of_entry = |entry: io::Result<fs::DirEntry>| {
            let path = below.join(entry.unwrap().file_name());
            fs::read(root.join(&path))
                .map_or_else(|_| files(root, &path), |bytes| vec![(path.clone(), bytes)])
        };
        fs::read_dir(root.join(below)).unwrap().flat_map(of_entry).collect()
    }

    #[test]
    fn a_damaged_file_gives_a_checkpoint_that_was_written_or_none() {
        let folder = tempfile::tempdir().unwrap();
        let original = folder.path().join("original");
        // sled keeps a large value in a file of its own.
        let written = [checkpoint(5, &[b"a", b"b"]), checkpoint(9, &[b"c", &[7; 200_000]])];
        let mut versions = Vec::new();
        for one in &written {
            Checkpoints::new(original.clone()).write(SHARD, LOG, one);
            versions.push(files(&original, Path::new("")));
        }
        let (older, stored) = (&versions[0], &versions[1]);
        for (number, (path, bytes)) in stored.iter().enumerate() {
            let used = bytes.iter().rposition(|byte| *byte != 0).unwrap_or(0);
            let changed = |change: &dyn Fn(&mut Vec<u8>)| {
                let mut bytes = bytes.clone();
                change(&mut bytes);
                Some(bytes)
            };
            let cases = [
                changed(&|bytes| bytes[0] ^= 64),
                changed(&|bytes| bytes[used / 2] ^= 64),
                changed(&|bytes| bytes[used] ^= 64),
                changed(&|bytes| bytes.iter_mut().take(4096).for_each(|byte| *byte = 0)),
                changed(&|bytes| bytes.truncate(used / 2)),
                older.iter().find(|(other, _)| other == path).map(|(_, bytes)| bytes.clone()),
                None,
            ];
            for (case, damaged) in cases.iter().enumerate() {
                let copy = folder.path().join(format!("{number}-{case}"));
                for (name, intact) in stored {
                    fs::create_dir_all(copy.join(name).parent().unwrap()).unwrap();
                    if let Some(bytes) = if name == path { damaged.as_ref() } else { Some(intact) } {
                        fs::write(copy.join(name), bytes).unwrap();
                    }
                }
                let store = Checkpoints::new(copy);
                let found = store.read(SHARD, LOG, NOW, HOUR);
                assert!(found.is_none_or(|found| written.contains(&found)), "{path:?} {case}");
                store.write(SHARD, LOG, &written[0]);
                assert_eq!(store.read(SHARD, LOG, NOW, HOUR).as_ref(), Some(&written[0]), "{path:?} {case}");
            }
        }
    }
}
