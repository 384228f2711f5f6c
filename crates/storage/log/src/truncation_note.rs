//! `semel-truncated`: how far below earlier recovery points a log was truncated on purpose.

use std::path::Path;

use semel_env::Disk;
use semel_model::Offset;

use crate::{
    checkpoint,
    error::{Doing as _, StorageError},
    files::LogFiles,
    names::TRUNCATED,
};

/// A truncation that the owner's recovery point may not know of yet: without it, a start would take what was cut on
/// purpose for lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Truncated {
    /// The lowest end that the log was cut to: nothing from here on was promised.
    pub end_offset: Offset,
    /// No recovery point that anybody wrote is larger (exclusive end). Once the log is flushed up to here it is of no
    /// account.
    pub promised: Offset,
}

/// What the file says, if there is one.
#[derive(Debug)]
pub(crate) struct TruncationNote(pub Option<Truncated>);

impl TruncationNote {
    /// Says on stable storage that the log is about to be cut to `end_offset`, while no recovery point that was written
    /// is larger than `promised`.
    pub(crate) fn note(
        &mut self,
        files: &LogFiles<impl Disk>,
        end_offset: Offset,
        promised: Offset,
    ) -> Result<(), StorageError> {
        let known = self.0.unwrap_or(Truncated { end_offset, promised });
        let truncated = Truncated {
            end_offset: known.end_offset.min(end_offset),
            promised: known.promised.max(promised),
        };
        if end_offset >= truncated.promised || self.0 == Some(truncated) {
            return Ok(());
        }
        let path = files.dir.join(TRUNCATED);
        let text = checkpoint::render([format!("{} {}", truncated.end_offset, truncated.promised)].iter());
        files.disk.write_atomic(&path, text.as_bytes()).doing("write", &path)?;
        self.0 = Some(truncated);
        Ok(())
    }

    /// Forgets truncations that no recovery point lies above any more.
    pub(crate) fn forget(&mut self, files: &LogFiles<impl Disk>, flushed_end: Offset) {
        if self.0.is_some_and(|truncated| truncated.promised <= flushed_end) {
            self.0 = None;
            // One that stays only makes a start less suspicious.
            let _ = files.disk.remove_file(&files.dir.join(TRUNCATED));
        }
    }
}

/// What the directory says about truncations. One that can't be read counts as none.
pub(crate) fn read_truncated<D: Disk>(disk: &D, dir: &Path) -> Option<Truncated> {
    let text = checkpoint::read_text(disk, &dir.join(TRUNCATED)).ok()??;
    let rows = checkpoint::parse(&text, checkpoint::pair).ok()?;
    let (end_offset, promised) = *rows.first()?;
    Some(Truncated { end_offset: Offset(end_offset), promised: Offset(promised) })
}
