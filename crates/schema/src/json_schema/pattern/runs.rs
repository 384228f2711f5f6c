//! Repetitions of one character class, such as `\p{L}{1,1000}`. They are counted, because a copy of the class for each would be too large.

use std::collections::{BTreeMap, VecDeque};

use regex_automata::{
    nfa::thompson::{NFA, State},
    util::primitives::StateID,
};

use crate::json_schema::budget::{Abort, Budget};

/// The bounds of a quantifier.
#[derive(Clone, Copy)]
pub(super) struct Counts {
    pub(super) min: usize,
    pub(super) max: Option<usize>,
}

/// The repetitions that a search is in.
#[derive(Default)]
pub(super) struct Runs<'a> {
    /// By the state that follows them.
    active: BTreeMap<StateID, Run<'a>>,
    /// In characters.
    position: u32,
}

struct Run<'a> {
    class: &'a NFA,
    counts: Counts,
    /// The positions at which paths entered it, in order.
    entries: VecDeque<u32>,
}

impl<'a> Runs<'a> {
    pub(super) fn is_empty(&self) -> bool {
        self.active.is_empty()
    }

    pub(super) fn enter(&mut self, class: &'a NFA, counts: Counts, exit: StateID) {
        let run = self.active.entry(exit).or_insert_with(|| Run { class, counts, entries: VecDeque::new() });
        run.entries.push_back(self.position);
    }

    /// Consumes a character, and adds the states that follow the repetitions which may end with it.
    pub(super) fn advance(
        &mut self,
        character: char,
        exits: &mut Vec<StateID>,
        budget: &mut Budget,
    ) -> Result<(), Abort> {
        budget.spend(3 * self.active.len())?;
        self.position += 1;
        let length = |entry: &u32| (self.position - entry) as usize;
        self.active.retain(|exit, Run { class, counts, entries }| {
            // Of the paths that are long enough, the latest can do all that the others can.
            while entries.get(1).is_some_and(|entry| length(entry) >= counts.min)
                || entries.front().zip(counts.max).is_some_and(|(entry, max)| length(entry) > max)
            {
                entries.pop_front();
            }
            let Some(first) = entries.front().filter(|_| contains(class, character)) else { return false };
            exits.extend((length(first) >= counts.min).then_some(*exit));
            true
        });
        Ok(())
    }
}

/// The automaton of a single class is deterministic.
fn contains(class: &NFA, character: char) -> bool {
    let mut buffer = [0; 4];
    let bytes = character.encode_utf8(&mut buffer).as_bytes();
    let (mut state, mut at) = (Some(class.start_anchored()), 0);
    while let Some(id) = state {
        (state, at) = match class.state(id) {
            State::Capture { next, .. } => (Some(*next), at),
            State::ByteRange { trans } => (trans.matches(bytes, at).then_some(trans.next), at + 1),
            State::Sparse(ranges) => (ranges.matches(bytes, at), at + 1),
            State::Dense(table) => (table.matches(bytes, at), at + 1),
            last => return matches!(last, State::Match { .. }),
        };
    }
    false
}
