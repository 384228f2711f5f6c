//! Types, enumerations and the keywords without subschemas.

use std::mem::discriminant;

use super::{Compared, Comparison, Findings, Shape, finding};
use crate::{
    format::Sides,
    json_schema::{
        graph::{End, Keyword, Rule, Types},
        number::Number,
        validate::rejection,
        value::Value,
    },
};

/// A level of comparison takes about as much stack as this many levels of validation.
const STACK_RATIO: usize = 3;

impl<'a> Comparison<'a> {
    pub(super) fn types(&self, accepted: Types, written: Types) -> Findings {
        if written - accepted == Types::NONE {
            return Vec::new();
        }
        let Sides { reader, writer } = self.sides;
        let kind = if written.overlaps(accepted) { "TYPE_NARROWED" } else { "TYPE_CHANGED" };
        finding(
            kind,
            format!(
                "{writer} allows {written}, but {reader} accepts {accepted}; keep the type, or use a new field"
            ),
        )
    }

    pub(super) fn constraint(&self, ours: &Keyword, shape: &Shape<'a>) -> Findings {
        let integers = (!shape.types.overlaps(Types::FRACTION)).then(|| Keyword::MultipleOf(Number::one()));
        if shape.keywords().any(|theirs| implies(theirs, ours))
            || integers.is_some_and(|theirs| implies(&theirs, ours))
        {
            return Vec::new();
        }
        let (Sides { reader, writer }, [added, changed]) = (self.sides, kinds(ours));
        match shape.keywords().find(|theirs| corresponds(theirs, ours)) {
            Some(theirs) => finding(
                changed,
                format!("{reader} has {ours}, but {writer} has {theirs}; use the same constraint in both"),
            ),
            None => finding(
                added,
                format!(
                    "{reader} has {ours}, but {writer} has no such constraint; use it in both or in neither"
                ),
            ),
        }
    }

    /// Decides exactly, for a writer that has no values but these. `unproved` is what the keywords alone gave.
    pub(super) fn by_values(
        &mut self,
        rule: &'a Rule,
        shape: &Shape<'a>,
        values: &[Value],
        unproved: Findings,
    ) -> Compared {
        let (Sides { reader, writer }, nesting) = (self.sides, self.nesting * STACK_RATIO);
        self.budget.spend(values.len())?;
        'values: for value in values.iter().filter(|value| shape.types.overlaps(value.json_type())) {
            let Some(keyword) = rejection(self.reader, rule, value, &mut self.budget, nesting)? else {
                continue;
            };
            for theirs in &shape.rules {
                if rejection(self.writer, theirs, value, &mut self.budget, nesting)?.is_some() {
                    continue 'values;
                }
            }
            return Ok(match keyword {
                Keyword::Enum(_) => finding(
                    "ENUM_ARRAY_NARROWED",
                    format!("{writer} allows {value}, but {reader} has {keyword}; allow the value in both"),
                ),
                _ => unproved,
            });
        }
        Ok(Vec::new())
    }
}

fn corresponds(theirs: &Keyword, ours: &Keyword) -> bool {
    let end = |keyword: &Keyword| match keyword {
        Keyword::Bound { end, .. } | Keyword::Size { end, .. } => Some(*end),
        _ => None,
    };
    discriminant(theirs) == discriminant(ours)
        && theirs.constrains() == ours.constrains()
        && end(theirs) == end(ours)
}

fn implies(theirs: &Keyword, ours: &Keyword) -> bool {
    corresponds(theirs, ours)
        && match (theirs, ours) {
            (
                Keyword::Bound { limit: written, exclusive: excluded, .. },
                Keyword::Bound { end, limit, exclusive },
            ) => end.admits(written, limit, *exclusive && !excluded),
            (Keyword::Size { limit: written, .. }, Keyword::Size { end, limit, .. }) => {
                end.admits(written, limit, false)
            }
            (Keyword::MultipleOf(written), Keyword::MultipleOf(divisor)) => written.is_multiple_of(divisor),
            _ => false,
        }
}

/// The kinds for a constraint that is new, and for one that is stricter.
const fn kinds(keyword: &Keyword) -> [&'static str; 2] {
    match keyword {
        Keyword::Bound { end, exclusive, .. } => match (end, exclusive) {
            (End::Min, false) => ["MINIMUM_ADDED", "MINIMUM_INCREASED"],
            (End::Max, false) => ["MAXIMUM_ADDED", "MAXIMUM_DECREASED"],
            (End::Min, true) => ["EXCLUSIVE_MINIMUM_ADDED", "EXCLUSIVE_MINIMUM_INCREASED"],
            (End::Max, true) => ["EXCLUSIVE_MAXIMUM_ADDED", "EXCLUSIVE_MAXIMUM_DECREASED"],
        },
        Keyword::Size { end, of, .. } => match (end, *of) {
            (End::Min, Types::STRING) => ["MIN_LENGTH_ADDED", "MIN_LENGTH_INCREASED"],
            (End::Max, Types::STRING) => ["MAX_LENGTH_ADDED", "MAX_LENGTH_DECREASED"],
            (End::Min, Types::ARRAY) => ["MIN_ITEMS_ADDED", "MIN_ITEMS_INCREASED"],
            (End::Max, Types::ARRAY) => ["MAX_ITEMS_ADDED", "MAX_ITEMS_DECREASED"],
            (End::Min, _) => ["MIN_PROPERTIES_ADDED", "MIN_PROPERTIES_INCREASED"],
            (End::Max, _) => ["MAX_PROPERTIES_ADDED", "MAX_PROPERTIES_DECREASED"],
        },
        Keyword::MultipleOf(_) => ["MULTIPLE_OF_ADDED", "MULTIPLE_OF_CHANGED"],
        Keyword::Pattern(_) => ["PATTERN_ADDED", "PATTERN_CHANGED"],
        Keyword::Enum(_) => ["ENUM_ADDED", "ENUM_ARRAY_NARROWED"],
        Keyword::UniqueItems => ["UNIQUE_ITEMS_ADDED"; 2],
        _ => ["KEYWORD_NOT_COMPARABLE"; 2],
    }
}
