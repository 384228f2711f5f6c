//! The files of an index at one moment, for a backup. With the log from their sealed end on, they tell all keys.

use std::sync::Arc;

use bytes::Bytes;
use semel_env::Disk;
use semel_model::{Offset, Timestamp};

use super::{
    KeyIndex,
    format::PAGE_BYTES,
    manifest::{Manifest, OpenManifest},
    run::RunFile,
};
use crate::{
    error::StorageError,
    names::{KEY_MANIFEST, KEY_RUN},
};

/// The sealed part of an index. Stays readable whatever happens to the index.
#[derive(Debug)]
pub struct HeldKeys<D: Disk>(OpenManifest<D>);

/// A file of sealed keys. A replica never gives its name to other contents.
#[derive(Debug)]
pub struct HeldRun<D: Disk>(Arc<RunFile<D>>);

impl<D: Disk> KeyIndex<D> {
    /// Holds what is sealed now, without any I/O.
    #[must_use]
    pub fn hold(&self) -> HeldKeys<D> {
        HeldKeys(self.state().sealed.clone())
    }
}

impl<D: Disk> HeldKeys<D> {
    /// Drops the keys of the records from `end` on. No transaction may have been committed there.
    pub fn truncate(&mut self, end: Offset) {
        self.0.truncate(end);
    }

    /// The manifest's file name and contents.
    #[must_use]
    pub fn manifest(&self) -> (&'static str, Bytes) {
        (KEY_MANIFEST, self.0.to_bytes().into())
    }

    /// The other files, without those that the manifest lists as damaged.
    #[must_use]
    pub fn runs(&self) -> Vec<HeldRun<D>> {
        let intact = self.0.runs.iter().filter(|run| !run.file.is_damaged());
        intact.map(|run| HeldRun(Arc::clone(&run.file))).collect()
    }
}

/// The offset from which the index with this manifest remembers keys at the time `now`. `None` if the manifest is damaged.
#[must_use]
pub fn first_remembered_offset(manifest: &[u8], now: Timestamp) -> Option<Offset> {
    let manifest = Manifest::parse(manifest)?;
    let first = manifest.runs.iter().map(|run| run.span).find(|span| !span.is_expired(now));
    Some(first.map_or(manifest.sealed_end, |span| span.start_offset))
}

impl<D: Disk> HeldRun<D> {
    /// Its file name.
    #[must_use]
    pub fn name(&self) -> String {
        format!("{:020}{KEY_RUN}", self.0.id)
    }

    /// In bytes.
    #[must_use]
    pub fn size(&self) -> u64 {
        self.0.layout.file_bytes()
    }

    /// Checked pages of about `max_bytes` from `position`, which is 0 or the end of an earlier read.
    pub fn read(&self, position: u64, max_bytes: usize) -> Result<Bytes, StorageError> {
        let first = position / PAGE_BYTES as u64;
        let count = self.0.layout.pages().saturating_sub(first).min(max_bytes.div_ceil(PAGE_BYTES) as u64);
        let mut pages = vec![[0_u8; PAGE_BYTES]; count as usize];
        self.0.read(first, &mut pages)?;
        Ok(pages.into_flattened().into())
    }
}
