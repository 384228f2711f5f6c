//! The cluster's health: [`probe`] gathers facts, and [`causes::diagnose`] alone decides what they mean.
//!
//! `semel cluster health` gets the causes through `grpc::health`; the [`monitor`] puts them into the log, `/readyz` and the
//! metrics. Nothing here waits for a node or a disk that hangs.

pub(crate) mod causes;
pub(crate) mod disk;
pub(crate) mod kind;
pub(crate) mod monitor;
pub(crate) mod probe;

use semel_proto::internal::v1::NameSample;

/// The most names, or transactions of one broker, that a report lists.
const LISTED_MAX: usize = 20;

/// Counts `items`, and names the first few.
fn sample<T>(items: impl IntoIterator<Item = T>, name: impl Fn(T) -> String) -> NameSample {
    let mut items = items.into_iter().fuse();
    let names: Vec<String> = items.by_ref().take(LISTED_MAX).map(name).collect();
    NameSample { count: (names.len() + items.count()) as u64, names }
}
