//! Counting letters by source and cause.

use std::collections::BTreeMap;

use semel_client::DeadLetter;
use semel_model::Timestamp;

use crate::dlq::{Found, Place};

/// Kinds that are told apart; what comes after counts as one.
pub(crate) const KINDS_MAX: usize = 1000;

/// A source topic, a group, and a cause without its numbers.
pub type Kind = (String, Option<String>, String);

/// The letters of one [`Kind`].
#[derive(Debug, Default)]
pub struct Count {
    /// How many there are.
    pub letters: i64,
    /// How many of them were put back.
    pub put_back: i64,
    /// When the last one died.
    pub last: Option<Timestamp>,
    /// The last one.
    pub example: Option<Place>,
}

/// What there is, by topic, group and cause.
#[derive(Debug, Default)]
pub struct Summary(BTreeMap<Kind, Count>);

impl Summary {
    /// Counts a letter.
    pub fn add(&mut self, found: &Found, is_back: bool) {
        let mut key = kind_of(&found.letter);
        if self.0.len() >= KINDS_MAX && !self.0.contains_key(&key) {
            key = Self::others();
        }
        let kind = self.0.entry(key).or_default();
        kind.letters += 1;
        kind.put_back += i64::from(is_back);
        kind.last = kind.last.max(found.died);
        kind.example = Some(found.place);
    }

    /// The kind that stands for all beyond the first thousand. No topic has its name.
    #[must_use]
    pub fn others() -> Kind {
        ("*".to_owned(), None, "any other cause".to_owned())
    }

    /// Each kind, in order.
    pub fn iter(&self) -> impl Iterator<Item = (&Kind, &Count)> {
        self.0.iter()
    }
}

pub(crate) fn kind_of(letter: &DeadLetter) -> Kind {
    (letter.topic.clone(), letter.group.clone(), kind(&letter.cause))
}

/// A cause without its numbers, by which letters are counted: `missing field at line # column #`.
pub(crate) fn kind(cause: &str) -> String {
    let mut kind = String::with_capacity(cause.len());
    for letter in cause.chars() {
        match letter {
            '0'..='9' if kind.ends_with('#') => {}
            '0'..='9' => kind.push('#'),
            other => kind.push(other),
        }
    }
    kind
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn causes_are_counted_without_their_numbers() {
        for (cause, expected) in [
            ("MESSAGE_TOO_LARGE", "MESSAGE_TOO_LARGE"),
            ("missing field at line 12 column 7", "missing field at line # column #"),
            ("4711", "#"),
            ("", ""),
        ] {
            assert_eq!(kind(cause), expected);
        }
    }
}
