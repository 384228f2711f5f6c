//! Regular expressions with look-around, matched within a budget.
//!
//! `regex-automata` builds the automaton. Its own searches cannot be interrupted, and can take the size of the pattern
//! times the size of the text, so the search is here.

mod runs;
mod syntax;

use std::{fmt, mem};

use regex_automata::nfa::thompson::{NFA, State};

use self::{
    runs::Runs,
    syntax::{Part, Translation},
};
use crate::json_schema::{
    budget::{Abort, Budget},
    value::shorten,
};

/// The memory for all automata of a schema and its references.
pub(crate) const PATTERNS_BYTES_MAX: usize = 16 << 20;
const AUTOMATON_BYTES_MAX: usize = 8 << 20;

pub(crate) struct Pattern {
    pub(crate) source: String,
    /// The error says why the pattern cannot be evaluated. Other registries hold such schemas, so they must parse.
    automaton: Result<Automaton, &'static str>,
}

struct Automaton {
    nfa: NFA,
    /// Capture group `n + 1` stands for part `n`.
    parts: Vec<(Part, Automaton)>,
}

enum PatternError {
    Invalid,
    Unsupported(&'static str),
}

const TOO_LARGE: PatternError = PatternError::Unsupported("it exceeds the size limit for patterns");

impl Pattern {
    /// `None` if `source` is not a regular expression.
    pub(crate) fn new(source: &str, memory: &mut Budget) -> Option<Self> {
        let automaton = match syntax::translate(source, memory).and_then(|one| Automaton::new(one, memory)) {
            Ok(automaton) => Ok(automaton),
            Err(PatternError::Unsupported(why)) => Err(why),
            Err(PatternError::Invalid) => return None,
        };
        Some(Self { source: source.to_owned(), automaton })
    }

    pub(crate) fn is_match(&self, text: &str, budget: &mut Budget) -> Result<bool, Abort> {
        match &self.automaton {
            Ok(automaton) => automaton.search(text, None, None, budget),
            Err(_) => Err(Abort::Pattern(self.problem().unwrap_or_default().into())),
        }
    }

    /// Why it cannot be evaluated.
    pub(crate) fn problem(&self) -> Option<String> {
        self.automaton.as_ref().err().map(|why| format!("{self} is not supported: {why}"))
    }

    /// Whether the literal prefixes prove that no text matches both patterns.
    pub(crate) fn excludes(&self, other: &Self) -> bool {
        self.prefix().bytes().zip(other.prefix().bytes()).any(|(ours, theirs)| ours != theirs)
    }

    fn prefix(&self) -> &str {
        let rest = self.source.strip_prefix('^').filter(|rest| !rest.contains('|')).unwrap_or("");
        let end =
            rest.find(|one: char| !one.is_ascii_alphanumeric() && !"_-".contains(one)).unwrap_or(rest.len());
        let last_is_optional = rest[end..].starts_with(['?', '*', '{', '+']);
        &rest[..end.saturating_sub(last_is_optional.into())]
    }
}

impl PartialEq for Pattern {
    fn eq(&self, other: &Self) -> bool {
        self.source == other.source
    }
}

impl fmt::Display for Pattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "pattern '{}'", shorten(&self.source))
    }
}

impl Automaton {
    fn new(translation: Translation, memory: &mut Budget) -> Result<Self, PatternError> {
        memory.spend(4096).map_err(|_| TOO_LARGE)?;
        let limit = memory.0.min(AUTOMATON_BYTES_MAX);
        let nfa = match NFA::compiler()
            .configure(NFA::config().nfa_size_limit(Some(limit)))
            .build(&translation.text)
        {
            Ok(nfa) => nfa,
            Err(error) if error.size_limit().is_some() => {
                memory.0 -= limit;
                return Err(TOO_LARGE);
            }
            Err(_) if translation.text.contains("\\p") || translation.text.contains("\\P") => {
                return Err(PatternError::Unsupported("its syntax or a Unicode class is unknown"));
            }
            Err(_) => return Err(PatternError::Invalid),
        };
        // Empty states take time to build, but are not in the result.
        memory.0 -= nfa.memory_usage().max(translation.repeats.saturating_mul(32)).min(limit);
        let parts = translation.parts.into_iter().map(|(part, inner)| Ok((part, Self::new(inner, memory)?)));
        Ok(Self { nfa, parts: parts.collect::<Result<_, _>>()? })
    }

    /// Whether there is a match, with this `start` and `end` if they are given. It follows all paths at once.
    fn search(
        &self,
        text: &str,
        start: Option<usize>,
        end: Option<usize>,
        budget: &mut Budget,
    ) -> Result<bool, Abort> {
        let (nfa, bytes) = (&self.nfa, text.as_bytes());
        let start = start.or(nfa.is_always_start_anchored().then_some(0));
        budget.spend(8 + nfa.states().len() / 2048)?;
        let mut seen = vec![0u64; nfa.states().len().div_ceil(64)];
        let (mut current, mut following, mut touched) = (Vec::new(), Vec::new(), Vec::new());
        let mut runs = Runs::default();
        for at in start.unwrap_or(0)..=end.unwrap_or(text.len()) {
            if !runs.is_empty()
                && let Some(last) = text.get(..at).and_then(|read| read.chars().next_back())
            {
                runs.advance(last, &mut current, budget)?;
            }
            if start.map_or(text.is_char_boundary(at), |start| start == at) {
                current.push(nfa.start_anchored());
            } else if start.is_some() && current.is_empty() && runs.is_empty() {
                break;
            }
            while let Some(id) = current.pop() {
                budget.spend(1)?;
                let (word, bit) = (id.as_usize() / 64, 1 << (id.as_usize() % 64));
                if seen[word] & bit != 0 {
                    continue;
                }
                seen[word] |= bit;
                touched.push(word);
                match nfa.state(id) {
                    State::ByteRange { trans } => {
                        following.extend(trans.matches(bytes, at).then_some(trans.next))
                    }
                    State::Sparse(ranges) => following.extend(ranges.matches(bytes, at)),
                    State::Dense(table) => following.extend(table.matches(bytes, at)),
                    State::Look { look, next } => {
                        current.extend(nfa.look_matcher().matches(*look, bytes, at).then_some(*next))
                    }
                    State::Union { alternates } => {
                        budget.spend(alternates.len() / 16)?;
                        current.extend_from_slice(alternates);
                    }
                    State::BinaryUnion { alt1, alt2 } => current.extend([*alt1, *alt2]),
                    State::Capture { next, group_index, slot, .. } => {
                        let opened = group_index
                            .as_usize()
                            .checked_sub(1)
                            .filter(|_| slot.as_usize().is_multiple_of(2));
                        match opened.and_then(|index| self.parts.get(index)) {
                            None => current.push(*next),
                            Some((Part::LookAround { behind, negated }, inner)) => {
                                let found = inner.search(
                                    text,
                                    (!behind).then_some(at),
                                    behind.then_some(at),
                                    budget,
                                )?;
                                current.extend((found != *negated).then_some(*next));
                            }
                            Some((Part::Run(counts), class)) => {
                                if let State::ByteRange { trans } = nfa.state(*next) {
                                    runs.enter(&class.nfa, *counts, trans.next);
                                }
                            }
                        }
                    }
                    State::Match { .. } if end.is_none_or(|end| end == at) => return Ok(true),
                    State::Match { .. } | State::Fail => {}
                }
            }
            touched.drain(..).for_each(|word| seen[word] = 0);
            mem::swap(&mut current, &mut following);
        }
        Ok(false)
    }
}
