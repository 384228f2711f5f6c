//! [`METADATA_CHECKPOINT`]: what a directory's broker has seen of the metadata, as a text checkpoint with one number on each line.
//!
//! The first is the CRC-32C of the others, each as eight bytes, big-endian. The last is the metadata index. Earlier releases write
//! only that one, and read only that one.
//!
//! [`RETENTION`] is the caller's text, after a line with its CRC-32C.

use std::path::Path;

use semel_env::Disk;

use crate::{
    LogDir, METADATA_CHECKPOINT, checkpoint,
    error::{Doing, StorageError},
};

/// The topic settings by which records are removed, and the unclean elections.
pub(crate) const RETENTION: &str = "semel-retention";

impl<D: Disk> LogDir<D> {
    /// Writes [`RETENTION`] in one step, unless it has this text.
    pub fn write_retention(&self, text: &str) -> Result<(), StorageError> {
        if self.retention().as_deref() == Some(text) {
            return Ok(());
        }
        checkpoint::write_checked(self.disk(), &self.path().join(RETENTION), text)
    }

    /// What [`write_retention`](Self::write_retention) wrote; `None` if the file is missing or damaged.
    #[must_use]
    pub fn retention(&self) -> Option<String> {
        checkpoint::read_checked(self.disk(), &self.path().join(RETENTION))
    }

    /// Writes [`METADATA_CHECKPOINT`] in one step, unless it has these numbers. The last must be the metadata index.
    pub fn write_metadata_seen(&self, numbers: &[u64]) -> Result<(), StorageError> {
        if self.metadata_seen().as_deref() == Some(numbers) {
            return Ok(());
        }
        let (path, lines) =
            (self.path().join(METADATA_CHECKPOINT), [&[checksum(numbers)][..], numbers].concat());
        self.disk().write_atomic(&path, checkpoint::render(lines.iter()).as_bytes()).doing("write", &path)
    }

    /// What [`write_metadata_seen`](Self::write_metadata_seen) wrote; `None` if the file is missing or damaged.
    #[must_use]
    pub fn metadata_seen(&self) -> Option<Vec<u64>> {
        read(self.disk(), self.path())
    }
}

pub(crate) fn read<D: Disk>(disk: &D, dir: &Path) -> Option<Vec<u64>> {
    let text = checkpoint::read_text(disk, &dir.join(METADATA_CHECKPOINT)).ok()??;
    match &checkpoint::parse(&text, |line| line.parse::<u64>().ok()).ok()?[..] {
        [index] => Some(vec![*index]),
        [crc, numbers @ ..] if *crc == checksum(numbers) => Some(numbers.to_vec()),
        _ => None,
    }
}

fn checksum(numbers: &[u64]) -> u64 {
    numbers.iter().fold(0, |crc, number| crc32c::crc32c_append(crc, &number.to_be_bytes())).into()
}

#[cfg(test)]
mod tests {
    use semel_env::sim::SimDisk;
    use semel_model::{BrokerId, MetadataIndex};

    use super::*;
    use crate::{DirectoryId, Identity};

    #[test]
    fn a_flipped_bit_gives_no_other_numbers() {
        let (disk, new_directory_id) = (SimDisk::new(1), DirectoryId::from_bytes([7; 16]));
        let identity = Identity { cluster_id: None, node_id: BrokerId(1), new_directory_id };
        let (dir, _) = LogDir::open(disk.clone(), "/data".into(), &identity).unwrap();
        let (path, numbers) = (dir.path().join(METADATA_CHECKPOINT), [77, 3, 1000, 41]);
        dir.write_metadata_seen(&numbers).unwrap();
        assert_eq!(dir.metadata_index(), Some(MetadataIndex(41)));
        for (position, bit) in
            (0..disk.file_len(&path).unwrap()).flat_map(|at| (0..8).map(move |bit| (at, bit)))
        {
            disk.rot(&path, position, 1 << bit).unwrap();
            assert!(dir.metadata_seen().is_none_or(|read| read == numbers), "{position} {bit}");
            dir.write_metadata_seen(&numbers).unwrap();
            assert_eq!(dir.metadata_seen().unwrap(), numbers);
        }
    }
}
