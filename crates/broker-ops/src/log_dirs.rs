//! This broker's log directories, and moves between them.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use semel_broker_replicas::{DirectoryInfo, Failure, Partitions, Relocations, ReplicaInfo};

use crate::context::RequestContext;

/// Describes log directories and moves replicas between them.
pub struct LogDirAdmin {
    pub(crate) partitions: Arc<Partitions>,
    pub(crate) relocations: Arc<Relocations>,
}

impl LogDirAdmin {
    /// Every directory of the configuration, with its replicas.
    #[must_use]
    pub fn describe(&self, _context: &RequestContext) -> Vec<DirectoryInfo> {
        self.partitions.describe_directories()
    }

    /// The replicas that are moving, each with the directory that it moves to.
    #[must_use]
    pub fn moving(&self, _context: &RequestContext) -> Vec<(PathBuf, ReplicaInfo)> {
        let moving = self.partitions.all().into_iter().filter_map(|partition| {
            let to = self
                .relocations
                .target_of(partition.id)
                .filter(|to| !Arc::ptr_eq(to, &partition.directory()))?;
            Some((to.dir.path().to_owned(), ReplicaInfo::of(&partition)))
        });
        moving.collect()
    }

    /// Begins to move a replica to one of `log.dirs`. Errors: those of [`Relocations::relocate`].
    pub fn move_replica(
        &self,
        _context: &RequestContext,
        topic: &str,
        partition: i32,
        to: &Path,
    ) -> Result<(), Failure> {
        self.relocations.relocate(&self.partitions, topic, partition, to)
    }
}
