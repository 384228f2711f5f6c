//! What a consumer wants to read.

use std::{collections::BTreeSet, sync::Arc};

use regex::{Regex, RegexBuilder};

use super::{error::Error, exchange::Partitions};

/// What a compiled expression may take, in bytes; as the coordinator allows.
const COMPILED_MAX: usize = 1 << 20;

/// How a consumer comes to its partitions.
///
/// ```
/// use semel_client_core::consumer::{Subscription, TopicPartition};
///
/// let shared = Subscription::topics(["orders", "returns"]);
/// let by_hand = Subscription::Partitions([TopicPartition::new("orders", 0)].into());
/// assert_ne!(shared, by_hand);
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Subscription {
    /// Not at all.
    None,
    /// As a member of its group, which shares all partitions of these topics.
    Topics(BTreeSet<Arc<str>>),
    /// The same for all topics whose whole name matches an expression, also those that are created later. RE2's syntax, which
    /// is that of the `regex` crate but for a few rare things.
    Pattern(Arc<str>),
    /// These, by hand. Nobody shares them, and nobody keeps another consumer from reading them too.
    Partitions(Partitions),
}

impl Subscription {
    /// These topics.
    #[must_use]
    pub fn topics<T: Into<Arc<str>>>(topics: impl IntoIterator<Item = T>) -> Self {
        Self::Topics(topics.into_iter().map(Into::into).collect())
    }

    /// What a group's member asks for; `None`: this is no group's matter.
    ///
    /// Errors: [`Error::Pattern`].
    pub(super) fn interest(&self) -> Result<Option<Interest>, Error> {
        match self {
            Self::None | Self::Partitions(_) => Ok(None),
            Self::Topics(topics) => {
                Ok(Some(Interest { topics: topics.clone(), pattern: None, matcher: None }))
            }
            Self::Pattern(pattern) => {
                let matcher = Some(compile(pattern)?);
                Ok(Some(Interest { topics: BTreeSet::new(), pattern: Some(pattern.clone()), matcher }))
            }
        }
    }
}

/// A group's member's subscription.
#[derive(Clone, Debug)]
pub(super) struct Interest {
    pub(super) topics: BTreeSet<Arc<str>>,
    pub(super) pattern: Option<Arc<str>>,
    matcher: Option<Regex>,
}

impl Interest {
    /// Whether a topic is subscribed to.
    pub(super) fn has(&self, topic: &str) -> bool {
        self.topics.contains(topic) || self.matcher.as_ref().is_some_and(|matcher| matcher.is_match(topic))
    }
}

fn compile(pattern: &str) -> Result<Regex, Error> {
    let build = |text: &str| RegexBuilder::new(text).size_limit(COMPILED_MAX).build();
    // On its own first: a bracket too many must not close ours.
    build(pattern).and_then(|_| build(&format!(r"\A(?:{pattern})\z"))).map_err(|error| {
        // The last line says what is wrong, the others draw where.
        let why =
            error.to_string().lines().last().unwrap_or_default().trim_start_matches("error: ").to_owned();
        Error::Pattern { pattern: pattern.to_owned(), why }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_matches_whole_names() {
        let interest = Subscription::Pattern("orders|pay.*".into()).interest().unwrap().unwrap();
        let matched: Vec<_> = ["orders", "orders-2", "pay", "payments", "xpay"]
            .into_iter()
            .filter(|one| interest.has(one))
            .collect();
        assert_eq!(matched, ["orders", "pay", "payments"]);
        let error = Subscription::Pattern("a)(b".into()).interest().unwrap_err();
        assert_eq!(error.to_string(), "cannot subscribe to \"a)(b\": unopened group");
    }
}
