//! Lists in reports, which are bounded.

use semel_proto::internal::v1::NameSample;

/// The most names, or transactions of one broker, that a report lists.
pub(crate) const LISTED_MAX: usize = 20;

/// Counts `items`, and names the first few.
pub(crate) fn sample<T>(items: impl IntoIterator<Item = T>, name: impl Fn(T) -> String) -> NameSample {
    let mut items = items.into_iter().fuse();
    let names: Vec<String> = items.by_ref().take(LISTED_MAX).map(name).collect();
    NameSample { count: (names.len() + items.count()) as u64, names }
}
