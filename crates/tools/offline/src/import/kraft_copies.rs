//! The copies of Kafka's metadata log in the given directories: which is the newest, which are controllers', and whether they describe
//! a cluster that can be imported.

use std::{collections::BTreeSet, fs, path::Path};

use anyhow::{Context as _, Result, bail, ensure};
use semel_env::RealDisk;
use semel_log::survey::{KAFKA_METADATA, Survey};
use serde_json::Value;

use crate::import::kraft::{KAFKA_3_3, Metadata, MetadataLog, ZkMigration};

/// The advice for a cluster in ZooKeeper mode.
pub(crate) const MIGRATE: &str = "upgrade the cluster to Kafka 3.9, migrate it to KRaft, finalize the migration, and then import it; \
                                  or copy its topics to Semel with MirrorMaker 2";

/// What all copies say together.
pub(crate) struct KraftCopies {
    /// From the newest copy.
    pub(crate) metadata: Metadata,
    /// The controllers, according to the newest copy.
    pub(crate) voters: BTreeSet<i32>,
    /// The controllers whose copies were given.
    pub(crate) given_voters: BTreeSet<i32>,
    /// Whether the cluster once ran in ZooKeeper mode.
    pub(crate) is_migrated: bool,
}

impl KraftCopies {
    /// Returns `None` if no directory has a copy with any records.
    ///
    /// Errors: a copy is damaged; the cluster still depends on ZooKeeper, or its metadata is older than Kafka 3.3.
    pub(crate) fn read(dirs: &[Survey], logs_only: bool) -> Result<Option<Self>> {
        let zookeepers = dirs.iter().find(|dir| dir.is_from_zookeeper(&RealDisk));
        let (mut newest, mut holders) = (None, BTreeSet::new());
        for dir in dirs.iter().filter(|dir| dir.others.iter().any(|name| name == KAFKA_METADATA)) {
            let path = dir.path.join(KAFKA_METADATA);
            let log = match MetadataLog::read(&path) {
                // Nothing is imported from this copy, so its damage must not keep the logs from being imported.
                Err(_) if logs_only && zookeepers.is_none() => continue,
                read => read.context("cannot read Kafka's metadata")?,
            };
            if log.end_offset > 0 {
                holders.insert(dir.meta.node_id.get());
                newest = newest
                    .into_iter()
                    .chain([(log, path)])
                    .max_by_key(|(log, _)| (log.epoch, log.end_offset));
            }
        }
        let Some((MetadataLog { metadata, .. }, path)) = newest else {
            // An interrupted `--in-place` has passed these checks, and has renamed the metadata log.
            let renamed = format!("{KAFKA_METADATA}.kafka");
            if let Some(dir) = zookeepers.filter(|_| !dirs.iter().any(|dir| dir.others.contains(&renamed))) {
                bail!(
                    "{} was created by Kafka in ZooKeeper mode, and none of these directories has KRaft metadata: {MIGRATE}. \
                     If the cluster is already migrated, add the directories that contain {KAFKA_METADATA}",
                    dir.path.display()
                );
            }
            return Ok(None);
        };
        ensure!(
            metadata.migration != ZkMigration::InProgress,
            "according to {}, the migration from ZooKeeper is not finalized: restart every Kafka broker in KRaft mode, then restart \
             the controllers without zookeeper.metadata.migration.enable, and then stop the cluster and import it",
            path.display()
        );
        ensure!(
            metadata.version >= KAFKA_3_3,
            "{} has KRaft metadata older than version 3.3: upgrade the cluster to Kafka 3.3, run \
             `kafka-features.sh upgrade --metadata 3.3`, and then stop the cluster and import it",
            path.display()
        );
        // Controllers register in the log from metadata.version 3.7 on, which covers every dynamic quorum.
        let voters = static_voters(&path).unwrap_or_else(|| metadata.controllers.clone());
        ensure!(
            logs_only || !voters.is_empty(),
            "cannot tell which nodes are Kafka's controllers, because {} is missing or damaged: start Kafka, then shut it down cleanly",
            path.join(QUORUM_STATE).display()
        );
        Ok(Some(Self {
            is_migrated: zookeepers.is_some() || metadata.migration == ZkMigration::Finalized,
            given_voters: &voters & &holders,
            voters,
            metadata,
        }))
    }
}

const QUORUM_STATE: &str = "quorum-state";

/// The ids in `controller.quorum.voters`, which brokers and controllers both store beside the log. A dynamic quorum has none there.
fn static_voters(log: &Path) -> Option<BTreeSet<i32>> {
    let state: Value = serde_json::from_slice(&fs::read(log.join(QUORUM_STATE)).ok()?).ok()?;
    let voters = state["currentVoters"].as_array().filter(|voters| !voters.is_empty())?;
    voters.iter().map(|voter| voter["voterId"].as_i64()?.try_into().ok()).collect()
}
