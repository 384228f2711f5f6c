//! This broker's log directories, and moves between them.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use semel_broker_replicas::{DirectoryInfo, Failure, Partitions, Relocations, ReplicaInfo};
use semel_metadata::acl::Operation;

use crate::{access::Access, context::RequestContext};

/// Describes log directories and moves replicas between them.
pub struct LogDirAdmin {
    pub(crate) access: Arc<Access>,
    pub(crate) partitions: Arc<Partitions>,
    pub(crate) relocations: Arc<Relocations>,
}

impl LogDirAdmin {
    /// Every directory of the configuration, with its replicas. Errors: CLUSTER_AUTHORIZATION_FAILED.
    pub fn describe(&self, context: &RequestContext) -> Result<Vec<DirectoryInfo>, Failure> {
        self.access.require_on_cluster(context, Operation::Describe)?;
        Ok(self.partitions.describe_directories())
    }

    /// The `*-truncated` directories; without those of a log directory that cannot be listed. Blocks. Errors: CLUSTER_AUTHORIZATION_FAILED.
    pub fn truncated(&self, context: &RequestContext) -> Result<Vec<PathBuf>, Failure> {
        self.access.require_on_cluster(context, Operation::Describe)?;
        let listed = self.partitions.directories().iter().filter_map(|one| one.dir.truncated_logs().ok());
        Ok(listed.flatten().collect())
    }

    /// The replicas that are moving, each with the directory that it moves to; for a client that may [`describe`](Self::describe).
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
        context: &RequestContext,
        topic: &str,
        partition: i32,
        to: &Path,
    ) -> Result<(), Failure> {
        self.access.require_on_cluster(context, Operation::Alter)?;
        self.relocations.relocate(&self.partitions, topic, partition, to)?;
        context.audit("move_replica", format_args!("{topic}-{partition} to {to:?}"));
        Ok(())
    }
}
