//! What compaction needs to know of the replica: where transactions are decided, and how far all replicas have the log.

use semel_env::Disk;
use semel_log::{CleanPlan, CleanRequest, CleanStats, Cleaned, ReadError, StorageError};
use semel_model::{Offset, Timestamp};

use crate::Store;

impl<D: Disk> Store<D> {
    /// Plans a compaction below the last stable offset; `None` if none is due. The arguments are those of [`CleanRequest`].
    pub fn plan_compaction(
        &self,
        now: Timestamp,
        map_bytes_max: usize,
        hash_seed: [u64; 2],
        force: bool,
    ) -> Result<Option<CleanPlan<D>>, ReadError> {
        let (last_stable_offset, producers) =
            (self.replica.last_stable_offset(), self.replica.snapshot_rows());
        self.log.plan_cleaning(CleanRequest {
            now,
            last_stable_offset,
            producers,
            map_bytes_max,
            hash_seed,
            force,
        })
    }

    /// Makes a plan keep the tombstones and markers that some replica may lack, just before it runs. Returns the offset below which
    /// they expire, for [`install_compacted`](Self::install_compacted).
    pub fn begin_compaction(&self, plan: &mut CleanPlan<D>) -> Offset {
        plan.keep_unreplicated(self.replica.replicated_end())
    }

    /// Puts the compacted segments in place. They are dropped if a replica began to copy meanwhile: it may have a value, and would
    /// not get its tombstone.
    pub fn install_compacted(
        &mut self,
        mut cleaned: Cleaned,
        expires_below: Offset,
    ) -> Result<CleanStats, StorageError> {
        if self.replica.replicated_end() < expires_below {
            cleaned.abandon();
        }
        self.log.install_cleaned(cleaned)
    }
}
