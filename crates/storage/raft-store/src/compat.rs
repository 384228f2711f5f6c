//! Released items that the product no longer uses.

use std::path::Path;

use semel_env::Disk;

use crate::{Error, RaftStore};

impl<D: Disk> RaftStore<D> {
    /// Opens the store in `dir`. All that it holds is on stable storage when this returns.
    ///
    /// Errors: [`Error::Io`], also if there is none; [`Error::Damaged`]; [`Error::Version`].
    pub fn open(disk: D, dir: &Path) -> Result<Self, Error> {
        Self::open_with(disk, dir, false)
    }
}
