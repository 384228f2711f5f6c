//! Conditional appends to one partition, one at a time: which producer id and sequence each gets, and what a refusal proves.
//!
//! A broker recognises a retry by producer id and sequence alone. So a sequence that may be in the log is given to the same
//! append again, and never to another one: that would be acknowledged without being stored.

use semel_model::{Offset, Sequence};

use crate::producer::Identity;

/// Numbers the appends of one writer. `A` is an append as its caller names it; an equal one is its retry.
#[derive(Debug)]
pub struct Sequencer<A> {
    /// `None`: the next append needs a fresh producer id.
    next: Option<(Identity, Sequence)>,
    /// The append that took `next` and may be in the log.
    undecided: Option<A>,
}

/// The numbers with which an append is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Numbered {
    /// The producer id and epoch.
    pub identity: Identity,
    /// The sequence of the first record.
    pub sequence: Sequence,
    /// Whether an earlier call may have stored it.
    pub is_retry: bool,
}

impl<A> Default for Sequencer<A> {
    fn default() -> Self {
        Self { next: None, undecided: None }
    }
}

impl<A: PartialEq + Clone> Sequencer<A> {
    /// Numbers an append, which is undecided from here on. `None`: call [`Sequencer::identified`] first.
    pub fn begin(&mut self, append: &A) -> Option<Numbered> {
        if self.undecided.as_ref().is_some_and(|undecided| undecided != append) {
            self.abandon();
        }
        let (identity, sequence) = self.next?;
        let is_retry = self.undecided.replace(append.clone()).is_some();
        Some(Numbered { identity, sequence, is_retry })
    }

    /// Goes on under a fresh producer id.
    pub fn identified(&mut self, identity: Identity) {
        *self = Self { next: Some((identity, Sequence::FIRST)), undecided: None };
    }

    /// The append of `count` records was acknowledged.
    pub fn stored(&mut self, count: i32) {
        self.undecided = None;
        self.next = self.next.map(|(identity, sequence)| (identity, sequence.plus(count)));
    }

    /// Every attempt was answered with a refusal, so the sequence is still free.
    pub fn refused(&mut self) {
        self.undecided = None;
    }

    /// Gives the producer id up, because a request under it may still arrive or the broker rejects its sequence.
    pub fn abandon(&mut self) {
        *self = Self::default();
    }
}

/// Whether an attempt without an answer may yet be stored, though a later one found the log's end at `end`. The log only grows,
/// so it may if the expected offset is still ahead.
#[must_use]
pub fn may_still_land(expected: Offset, end: Offset) -> bool {
    end < expected
}

#[cfg(test)]
mod tests {
    use semel_model::{ProducerEpoch, ProducerId};

    use super::*;

    fn started() -> Sequencer<&'static str> {
        let mut sequencer = Sequencer::default();
        assert_eq!(sequencer.begin(&"a"), None);
        sequencer.identified(Identity { id: ProducerId(7), epoch: ProducerEpoch(0) });
        sequencer
    }

    fn begin(sequencer: &mut Sequencer<&'static str>, append: &'static str) -> Option<(i32, bool)> {
        sequencer.begin(&append).map(|numbered| (numbered.sequence.get(), numbered.is_retry))
    }

    #[test]
    fn only_stored_appends_take_sequences() {
        let mut sequencer = started();
        assert_eq!(begin(&mut sequencer, "a"), Some((0, false)));
        sequencer.stored(3);
        assert_eq!(
            begin(&mut sequencer, "a"),
            Some((3, false)),
            "an equal append after an answer is a new one"
        );
        sequencer.refused();
        assert_eq!(begin(&mut sequencer, "b"), Some((3, false)));
    }

    #[test]
    fn an_undecided_sequence_goes_to_its_retry_and_to_nothing_else() {
        let mut sequencer = started();
        assert_eq!(begin(&mut sequencer, "a"), Some((0, false)));
        assert_eq!(begin(&mut sequencer, "a"), Some((0, true)));
        assert_eq!(begin(&mut sequencer, "b"), None);
    }
}
