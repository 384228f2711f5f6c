//! Corrects the files beside a log's segments that disagree with its batches.

use std::{collections::BTreeMap, path::Path};

use semel_env::Disk;
use semel_model::Offset;

use crate::{
    StorageError,
    error::Doing as _,
    names::{LEADER_EPOCHS, SNAPSHOT, segment_file},
    txn_index,
};

/// The changes that one log needs.
#[derive(Debug, Default)]
pub struct Repairs {
    /// The correct contents, by base offset.
    pub(super) txn_indexes: BTreeMap<Offset, Vec<u8>>,
    pub(super) wrong_snapshots: Vec<Offset>,
    pub(super) has_wrong_epochs: bool,
}

impl Repairs {
    /// The kinds of files that are affected, as the report names them.
    pub fn kinds(&self) -> impl Iterator<Item = &'static str> {
        [
            (!self.txn_indexes.is_empty()).then_some("missing or wrong transaction indexes"),
            (!self.wrong_snapshots.is_empty()).then_some("wrong producer snapshots"),
            self.has_wrong_epochs.then_some("wrong leader epoch checkpoints"),
        ]
        .into_iter()
        .flatten()
    }

    /// Changes `dir`, which is the log or a copy of it. The broker rebuilds the files that this removes.
    pub fn write<D: Disk>(&self, disk: &D, dir: &Path) -> Result<(), StorageError> {
        for (base, bytes) in &self.txn_indexes {
            let path = txn_index::path(dir, *base);
            disk.write_atomic(&path, bytes).doing("write", &path)?;
        }
        let snapshots = self.wrong_snapshots.iter().map(|at| segment_file(dir, *at, SNAPSHOT));
        for path in snapshots.chain(self.has_wrong_epochs.then(|| dir.join(LEADER_EPOCHS))) {
            disk.remove_file(&path).doing("remove", &path)?;
        }
        disk.sync_dir(dir).doing("sync", dir)
    }
}
