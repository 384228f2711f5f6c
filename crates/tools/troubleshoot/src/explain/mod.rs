//! Why a group, a queue, a topic or a transaction is stuck: the cause in a sentence, the evidence, and the command that fixes it.
//!
//! `gather` asks the cluster through [`semel_client`], under the caller's own rights, and `causes` is a pure function from that
//! evidence to an [`Explanation`]. The command line and the console only print it. This module must never change anything in the cluster.
//!
//! Invariants:
//! - evidence that could not be had is named as a gap, and never counts as evidence that all is well;
//! - a command that aborts a transaction behind its coordinator's back is given only if no coordinator can have it open;
//! - a destructive command is suggested only for a proven cause that no other cause precedes;
//! - a name is one word of a command, whatever it contains. Sentences have names as they are: whoever prints them escapes them.
//!
//! Start with [`group`], then `causes/mod.rs`. [`lag`] counts the records that groups have yet to read.

mod addresses;
mod causes;
mod command;
mod evidence;
mod finding;
mod gather;
mod lag;
pub mod mirror;
mod words;

use std::time::Duration;

pub use addresses::address_notes;
pub use command::quoted;
pub use finding::{Cause, Explanation, Finding, Kind, Severity};
pub use lag::{Lag, lag};
use semel_client::Cluster;

/// The settings of an explanation.
#[derive(Clone, Debug)]
pub struct Options {
    /// A transaction, a rebalance or a committed offset that has stood for less than this is ordinary, and at most a note. Default 10 s,
    /// twice the interval at which consumers commit by default.
    pub stuck_after: Duration,
    /// The `--server` that suggested commands get; by default none.
    pub server: Option<String>,
}

impl Default for Options {
    fn default() -> Self {
        Self { stuck_after: Duration::from_secs(10), server: None }
    }
}

/// Why there is no explanation.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// It does not exist, and nobody was denied it lately.
    #[error("{kind} {name} does not exist")]
    NotFound {
        /// The kind of thing that was asked about.
        kind: Kind,
        /// Its name.
        name: String,
    },
    /// The cluster cannot be reached, or refuses to tell the caller about it.
    #[error(transparent)]
    Client(#[from] semel_client::Error),
}

/// Explains a group of any kind. Needs DESCRIBE on it; what the caller may not see beyond that is left out.
pub async fn group(cluster: &Cluster, name: &str, options: &Options) -> Result<Explanation, Error> {
    let (group, evidence) = gather::group(cluster, name).await?;
    causes::of_group(name, &group, &evidence, options).ok_or_else(|| not_found(Kind::Group, name))
}

/// Explains a topic. Needs DESCRIBE on it.
pub async fn topic(cluster: &Cluster, name: &str, options: &Options) -> Result<Explanation, Error> {
    let evidence = gather::topic(cluster, name).await?;
    causes::of_topic(name, &evidence, options).ok_or_else(|| not_found(Kind::Topic, name))
}

/// Explains a transactional id. Needs DESCRIBE on it.
pub async fn transaction(cluster: &Cluster, name: &str, options: &Options) -> Result<Explanation, Error> {
    let (transaction, evidence) = gather::transaction(cluster, name).await?;
    causes::of_transaction(name, &transaction, &evidence, options).ok_or_else(|| not_found(Kind::Txn, name))
}

/// Explains a work queue. Needs DESCRIBE on the group of that name.
pub async fn queue(cluster: &Cluster, name: &str, options: &Options) -> Result<Explanation, Error> {
    let gathered = gather::queue(cluster, name, options.stuck_after).await?;
    let (queue, evidence) = gathered.ok_or_else(|| not_found(Kind::Queue, name))?;
    Ok(causes::of_queue(name, &queue, &evidence, options))
}

fn not_found(kind: Kind, name: &str) -> Error {
    Error::NotFound { kind, name: name.to_owned() }
}
