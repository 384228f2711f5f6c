//! How nodes that are restored separately find out early that their plans differ.
//!
//! ```text
//!   restores/<name>/plan.<time>.<new cluster id>   the plan's summary
//!   restores/<name>/<node>                         this node is restored
//! ```
//!
//! Each node writes its plan and then lists, so of two that differ at least one sees the other. Safety rests on the cluster id.

use anyhow::{Result, bail, ensure};
use futures::executor::block_on;
use semel_bucket::Bucket;
use semel_model::Timestamp;

use crate::restore::plan::{Plan, layout::Node};

/// Beside the clusters' prefixes.
pub(crate) const PREFIX: &str = "restores";
const PERIOD_MS: i64 = 600_000;
const PLAN: &str = "plan.";

pub(crate) struct Agreement {
    pub(crate) bucket: Bucket,
    node: Node,
    keys: Vec<String>,
}

impl Agreement {
    pub(crate) fn read(root: &Bucket, name: &str, node: Node) -> Result<Self> {
        let bucket = root.under(PREFIX).under(name);
        Ok(Self { keys: list(&bucket)?, bucket, node })
    }

    /// The time of the first node's plan. It is rounded down, so that nodes which start together agree too.
    pub(crate) fn time(&self, now: Timestamp) -> Timestamp {
        let stored =
            self.keys.iter().find_map(|key| key.strip_prefix(PLAN)?.split_once('.')?.0.parse::<u32>().ok());
        Timestamp(stored.map_or(now.0 / PERIOD_MS, i64::from) * PERIOD_MS)
    }

    /// The numbers of the cut and of the users' cut in the first node's plan.
    pub(crate) fn cuts(&self) -> Result<Option<(u64, u64)>> {
        let Some(key) = self.keys.iter().find(|key| key.starts_with(PLAN)) else { return Ok(None) };
        let summary = self.summary(key)?;
        let after = |words: &str| summary.split_once(words)?.1.split([' ', ',']).next()?.parse().ok();
        Ok(after(" --cut ").or_else(|| after(" (cut ")).zip(after(" --users-cut ")))
    }

    fn summary(&self, key: &str) -> Result<String> {
        Ok(String::from_utf8_lossy(&block_on(self.bucket.get(key, 1 << 20))?).into_owned())
    }

    /// Whether this restore has created that cluster.
    pub(crate) fn has_created(&self, cluster_id: &str) -> bool {
        self.keys.iter().any(|key| key.rsplit_once('.').is_some_and(|(_, id)| id == cluster_id))
    }

    /// A second copy would bring an old state into a running cluster, or make two clusters with one id.
    pub(crate) fn check_first_time(&self) -> Result<()> {
        ensure!(
            !self.keys.contains(&self.node.to_string()),
            "{} was already restored under this --name: if it has lost its disk since, start it without a restore; \
             to restore the cluster again, use a new --name on every node",
            self.node
        );
        Ok(())
    }

    /// Errors: another node has a different plan.
    pub(crate) fn check(&self, plan: &Plan) -> Result<()> {
        let Some(other) = self.keys.iter().find(|other| other.starts_with(PLAN) && **other != key(plan))
        else {
            return Ok(());
        };
        bail!(
            "this --name is in use with different options: match them, or use a new --name on every node\n  there: {}\n  here:  {}",
            semel_model::input::escaped(&self.summary(other)?),
            plan.summary
        )
    }

    pub(crate) fn propose(&mut self, plan: &Plan) -> Result<()> {
        if !self.keys.contains(&key(plan)) {
            block_on(self.bucket.put(&key(plan), vec![plan.summary.clone().into()]))?;
        }
        self.keys = list(&self.bucket)?;
        self.check(plan)
    }

    /// Returns whether all nodes are restored now.
    pub(crate) fn finish(&self, plan: &Plan) -> Result<bool> {
        block_on(self.bucket.put(&self.node.to_string(), vec![plan.cluster_id.clone().into()]))?;
        let keys = list(&self.bucket).unwrap_or_default();
        Ok(plan.layout.nodes().all(|node| keys.contains(&node.to_string())))
    }
}

fn key(plan: &Plan) -> String {
    format!("{PLAN}{}.{}", plan.attempt.time.0 / PERIOD_MS, plan.cluster_id)
}

fn list(bucket: &Bucket) -> Result<Vec<String>> {
    Ok(block_on(bucket.list(""))?.into_iter().map(|listed| listed.key).collect())
}
