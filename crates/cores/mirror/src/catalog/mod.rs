//! What a mirror copies besides records: which topics, with which settings, ACLs and group offsets.

pub mod acls;
pub mod findings;
pub mod offsets;
pub mod selection;
pub mod settings;
#[cfg(test)]
mod tests;

use std::fmt::Display;

/// The first few of a list, for a message. Names come from another cluster, so control characters are escaped.
pub fn some_of(items: impl IntoIterator<Item = impl Display>) -> String {
    let mut items = items.into_iter().fuse();
    let named: Vec<_> = items.by_ref().take(5).map(|item| item.to_string()).collect();
    let named = semel_input::escaped(&named.join(", ")).to_string();
    match items.count() {
        0 => named,
        more => format!("{named} and {more} more"),
    }
}
