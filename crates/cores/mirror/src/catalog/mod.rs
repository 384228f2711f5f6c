//! What a mirror copies besides records: which topics, with which settings, ACLs and group offsets.

pub mod acls;
pub mod commits;
pub mod deletion;
pub mod fence;
pub mod findings;
pub mod groups;
pub mod kept;
pub mod offsets;
pub mod owners;
pub mod selection;
pub mod settings;
#[cfg(test)]
mod tests;

use std::fmt::{self, Display};

/// One of a mirror's two clusters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    /// The cluster that the topics come from.
    Source,
    /// This cluster.
    Here,
}

impl Display for Side {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Source => "at the source",
            Self::Here => "in this cluster",
        })
    }
}

/// The first few of a list, for a message. Names come from another cluster, so control characters are escaped.
pub fn some_of(items: impl IntoIterator<Item = impl Display>) -> String {
    let mut items = items.into_iter().fuse();
    let named: Vec<_> = items.by_ref().take(5).map(|item| item.to_string()).collect();
    let named = semel_model::input::escaped(&named.join(", ")).to_string();
    match items.count() {
        0 => named,
        more => format!("{named} and {more} more"),
    }
}

/// A sentence of the evidence about these names, if there are any.
#[must_use]
pub fn warning(text: &str, about: &[String]) -> Option<String> {
    (!about.is_empty()).then(|| format!("{text}: {}.", some_of(about)))
}
