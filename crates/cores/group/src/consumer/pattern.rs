//! Matches topic names against regular expressions with a bounded amount of work.
//!
//! An expression's size says little about its cost, and a core has no clock. So this drives a lazy DFA itself and counts what it builds:
//! following a known transition is next to free, and finding a new one takes as long as its two states are large.

use std::{collections::BTreeMap, sync::Arc};

use regex_automata::{Anchored, hybrid::dfa::DFA, util::start};

use crate::error::Error;

/// What a compiled expression may take, in bytes.
const COMPILED_MAX: usize = 1 << 20;
/// Longest expression, in bytes.
const LENGTH_MAX: usize = 16 * 1024;
/// For all expressions of a group, in bytes of automata that are built or read.
const WORK_MAX: usize = 16 << 20;
/// For parsing one byte of an expression.
const PARSING_WORK: usize = 32;

/// Topic names, and the work that may still be spent on them.
pub(super) struct TopicMatcher<'a> {
    names: Vec<&'a str>,
    work_left: usize,
}

impl<'a> TopicMatcher<'a> {
    pub(super) const fn new(names: Vec<&'a str>) -> Self {
        Self { names, work_left: WORK_MAX }
    }

    /// The names that an expression matches as a whole, in order. Errors: `INVALID_REGULAR_EXPRESSION`.
    pub(super) fn resolve(&mut self, expression: &str) -> Result<Arc<[Arc<str>]>, Error> {
        let invalid = |why: String| Error::InvalidRegularExpression(format!("{expression:.100}: {why}"));
        let too_costly = || {
            invalid(
                "the group's regular expressions take too long to match: simplify them, or subscribe by topic name"
                    .to_owned(),
            )
        };
        if expression.len() > LENGTH_MAX {
            return Err(invalid(format!("longer than {LENGTH_MAX} bytes")));
        }
        spend(&mut self.work_left, expression.len() * PARSING_WORK).ok_or_else(too_costly)?;
        let checked = semel_model::input::whole_re2(expression, COMPILED_MAX).map_err(invalid)?;
        // A full cache is an error, as clearing it would give the states other ids.
        let config = DFA::config().cache_capacity(2 * WORK_MAX).minimum_cache_clear_count(Some(0));
        let dfa = DFA::builder()
            .configure(config)
            .build(checked.as_str())
            .map_err(|error| invalid(error.to_string()))?;
        let mut names = self.matching(&dfa).ok_or_else(|| {
            self.work_left = 0;
            too_costly()
        })?;
        names.sort_unstable();
        Ok(names.into())
    }

    fn matching(&mut self, dfa: &DFA) -> Option<Vec<Arc<str>>> {
        // It has been compiled three times.
        spend(&mut self.work_left, 3 * dfa.get_nfa().memory_usage())?;
        let mut cache = dfa.create_cache();
        let (empty, row_bytes) = (cache.memory_usage(), size_of::<u32>() << dfa.byte_classes().stride2());
        let start = dfa.start_state(&mut cache, &start::Config::new().anchored(Anchored::Yes)).ok()?;
        let mut sizes = BTreeMap::from([(start, cache.memory_usage().saturating_sub(empty))]);
        let mut matched = Vec::new();
        for name in &self.names {
            let mut state = start;
            for byte in name.bytes() {
                // A match shows only at the name's end, so this is the dead state.
                if state.is_tagged() {
                    break;
                }
                let mut next = dfa.next_state_untagged(&cache, state, byte);
                if next.is_unknown() {
                    let before = cache.memory_usage() + row_bytes;
                    next = dfa.next_state(&mut cache, state, byte).ok()?;
                    let size = *sizes.entry(next).or_insert(cache.memory_usage().saturating_sub(before));
                    spend(&mut self.work_left, size + sizes.get(&state)?)?;
                }
                state = next;
            }
            if !state.is_dead() && dfa.next_eoi_state(&mut cache, state).ok()?.is_match() {
                matched.push(Arc::from(*name));
            }
        }
        Some(matched)
    }
}

fn spend(left: &mut usize, work: usize) -> Option<()> {
    left.checked_sub(work).map(|rest| *left = rest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_expression_is_refused_for_its_work_and_not_for_its_size() {
        let names: Vec<_> =
            (1..200_u64).map(|n| format!("{:b}", n.wrapping_mul(0x9e37_79b9_7f4a_7c15))).collect();
        let count = |expression: &str, work_left| {
            let mut matcher = TopicMatcher { names: names.iter().map(String::as_str).collect(), work_left };
            matcher.resolve(expression).ok().map(|matched| matched.len())
        };
        assert_eq!(count(&names.join("|"), WORK_MAX / 4), Some(names.len()));
        assert_eq!(count(".*1.*", 200_000), Some(names.len()));
        assert_eq!(count("[01]*1[01]{30}", 200_000), None);
    }
}
