//! How far the first copy of a compacted log is: `<leader epoch> copying` or `<leader epoch> whole`, in a file beside its segments.

use std::io;

use semel_env::Disk;
use semel_model::LeaderEpoch;

use crate::{
    PartitionLog,
    error::{Doing as _, StorageError},
};

const FILE_NAME: &str = "semel-first-copy";

/// What a replica has noted of its first copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CopyState {
    /// The leadership under which it was noted.
    pub leader_epoch: LeaderEpoch,
    /// Whether the replica has been in sync since the copy began.
    pub is_whole: bool,
}

impl<D: Disk> PartitionLog<D> {
    /// `None` for a log that never was a copy. A note that makes no sense says that a copy is under way.
    pub fn copy_state(&self) -> Result<Option<CopyState>, StorageError> {
        let path = self.files.dir.join(FILE_NAME);
        let bytes = match self.files.disk.read(&path, 4096) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            read => read.doing("read", &path)?,
        };
        let text = String::from_utf8_lossy(&bytes);
        let (epoch, state) = text.trim_end().split_once(' ').unwrap_or_default();
        Ok(Some(CopyState {
            leader_epoch: epoch.parse().map_or(LeaderEpoch::NONE, LeaderEpoch),
            is_whole: state == "whole",
        }))
    }

    /// On stable storage when it returns.
    pub fn set_copy_state(&self, state: CopyState) -> Result<(), StorageError> {
        let path = self.files.dir.join(FILE_NAME);
        let text = format!("{} {}\n", state.leader_epoch, if state.is_whole { "whole" } else { "copying" });
        self.files.disk.write_atomic(&path, text.as_bytes()).doing("write", &path)
    }
}
