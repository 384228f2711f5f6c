//! The handlers of all but records and logins: each calls the cluster as the caller, and shapes one page of the result.

pub(crate) mod auto_reassign;
pub(crate) mod brokers;
pub(crate) mod cluster;
pub(crate) mod dead_letters;
pub(crate) mod groups;
pub(crate) mod lag_history;
pub(crate) mod mirrors;
pub(crate) mod queues;
pub(crate) mod reset;
pub(crate) mod security;
mod settings;
pub(crate) mod storage;
pub(crate) mod topic_changes;
pub(crate) mod topics;
pub(crate) mod traffic;
pub(crate) mod transactions;

/// The topics that a row of a list names.
const TOPICS_OF_ROW_MAX: usize = 10;

/// The first few of `names`, each once.
fn first_topics<'a>(names: impl Iterator<Item = &'a String>) -> Vec<&'a String> {
    names.collect::<std::collections::BTreeSet<_>>().into_iter().take(TOPICS_OF_ROW_MAX).collect()
}
