//! What retention by age leaves in a partition for its readers.

use crate::{Millis, Offset};

/// How long after its last commit a group counts as live, and how long the next records of one that is not live are kept.
pub const GROUP_HOLD: Millis = Millis(30 * 86_400_000);

/// The records that are kept beyond their retention.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReaderHold {
    /// Those from here on, whatever their age.
    pub from: Option<Offset>,
    /// Those from here on, until they are as old as [`GROUP_HOLD`].
    pub idle_from: Option<Offset>,
}

impl ReaderHold {
    /// The age at which the records before `end` expire, where retention says `age`; `None`: they do not.
    #[must_use]
    pub fn age_limit(self, end: Offset, age: Option<Millis>) -> Option<Millis> {
        let covers = |from: Option<Offset>| from.is_some_and(|from| from < end);
        age.filter(|_| !covers(self.from))
            .map(|age| if covers(self.idle_from) { age.max(GROUP_HOLD) } else { age })
    }

    /// The first offset that is held at all.
    #[must_use]
    pub fn start(self) -> Option<Offset> {
        self.from.into_iter().chain(self.idle_from).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_records_that_a_reader_has_yet_to_read_are_held() {
        let (hold, age) =
            (ReaderHold { from: Some(Offset(20)), idle_from: Some(Offset(10)) }, Some(Millis(5)));
        assert_eq!(
            [10, 11, 20, 21].map(|end| hold.age_limit(Offset(end), age)),
            [age, Some(GROUP_HOLD), Some(GROUP_HOLD), None]
        );
        assert_eq!(hold.age_limit(Offset(11), None), None);
    }
}
