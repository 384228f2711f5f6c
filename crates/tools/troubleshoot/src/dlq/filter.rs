//! Choosing letters.

use semel_client::DeadLetter;

use crate::dlq::{
    Kind, Place,
    summary::{kind, kind_of},
};

/// Which letters are meant: those that fit everything that is given.
#[derive(Clone, Debug, Default)]
pub struct Filter {
    /// Their source topic.
    pub from: Option<String>,
    /// The group that could not handle them.
    pub group: Option<String>,
    /// A part of their cause or error.
    pub cause: Option<String>,
    /// Exactly one kind of a [`Summary`](crate::dlq::Summary).
    pub kind: Option<Kind>,
    /// Empty: any.
    pub letters: Vec<Place>,
}

impl Filter {
    /// Whether it selects this letter.
    #[must_use]
    pub fn has(&self, place: Place, letter: &DeadLetter) -> bool {
        let is_fine = |wanted: &Option<String>, found: Option<&str>| {
            wanted.as_deref().is_none_or(|wanted| found == Some(wanted))
        };
        let says = |text: &String| kind(&letter.cause).contains(&**text) || letter.error.contains(&**text);
        is_fine(&self.from, Some(&letter.topic))
            && is_fine(&self.group, letter.group.as_deref())
            && self.kind.as_ref().is_none_or(|wanted| *wanted == kind_of(letter))
            && self.cause.as_ref().is_none_or(says)
            && (self.letters.is_empty() || self.letters.contains(&place))
    }
}
