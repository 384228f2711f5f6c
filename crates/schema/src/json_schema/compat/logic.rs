//! Unions, `not` and conditions.

use super::{Compared, Comparison, Findings, Shape, append, finding};
use crate::{
    format::Sides,
    json_schema::{
        budget::Abort,
        graph::{Keyword, Rule, Types},
        value::Value,
    },
};

impl<'a> Comparison<'a> {
    /// Tries an `unproved` rule again on each value or each alternative of the writer.
    pub(super) fn by_cases(
        &mut self,
        rule: &'a Rule,
        reader: &Shape<'a>,
        writer: &Shape<'a>,
        unproved: Findings,
    ) -> Compared {
        static CONSTANTS: [Value; 3] = [Value::Null, Value::Bool(false), Value::Bool(true)];
        self.budget.spend(16 * unproved.len())?;
        let listed = writer
            .keywords()
            .find_map(|one| if let Keyword::Enum(values) = one { Some(&values[..]) } else { None });
        if let Some(values) =
            listed.or((writer.types - Types::NULL - Types::BOOLEAN == Types::NONE).then_some(&CONSTANTS[..]))
        {
            return self.by_values(rule, writer, values, unproved);
        }
        let Some(union) = writer.unions.first() else { return Ok(unproved) };
        for (index, alternative) in union.schemas.iter().enumerate() {
            let mut case = writer.with(&[*alternative], &mut self.budget)?;
            case.unions.remove(0);
            case.alternative = index;
            let found = self.rule(rule, reader, &case)?;
            if !found.is_empty() {
                return Ok(found);
            }
        }
        Ok(Vec::new())
    }

    pub(super) fn union(&mut self, rule: &'a Rule, shape: &Shape<'a>) -> Compared {
        if self.became_exclusive(rule, shape)? {
            let Sides { reader, writer } = self.sides;
            return Ok(finding(
                "COMBINED_TYPE_CHANGED",
                format!(
                    "{writer} has anyOf, but {reader} has oneOf, which rejects a value that matches two alternatives; use the same keyword in both"
                ),
            ));
        }
        for member in shape.types.members() {
            let shape = shape.only(member, &mut self.budget)?;
            let found = self.closest_alternative(rule, &shape)?;
            if !found.is_empty() {
                return Ok(found);
            }
        }
        Ok(Vec::new())
    }

    fn closest_alternative(&mut self, rule: &'a Rule, shape: &Shape<'a>) -> Compared {
        let mut closest = None::<Findings>;
        // Alternatives rarely move far, so starting at the writer's position keeps large unions cheap.
        let (before, after) = rule.schemas.split_at(shape.alternative.min(rule.schemas.len()));
        for alternative in after.iter().chain(before) {
            if self.reader_types(*alternative)?.overlaps(shape.types) {
                let found = self.node(*alternative, shape)?;
                if found.is_empty() {
                    return Ok(found);
                }
                closest = closest.filter(|best| distance(best) <= distance(&found)).or(Some(found));
            }
        }
        Ok(closest.unwrap_or_else(|| {
            let (Sides { reader, writer }, keyword, types) = (self.sides, &rule.keyword, shape.types);
            finding("SUM_TYPE_NARROWED", format!("{writer} allows {types}, but no alternative of {keyword} in {reader} does; allow it in both"))
        }))
    }

    fn became_exclusive(&mut self, rule: &Rule, writer: &Shape<'a>) -> Result<bool, Abort> {
        let has = |keyword| writer.having(&keyword).next().is_some();
        if rule.keyword == Keyword::OneOf && has(Keyword::AnyOf) && !has(Keyword::OneOf) {
            let mut seen = Types::NONE;
            for alternative in &rule.schemas {
                let types = self.reader_types(*alternative)? & writer.types;
                if seen.overlaps(types) {
                    return Ok(true);
                }
                seen = seen | types;
            }
        }
        Ok(false)
    }

    pub(super) fn negation(&mut self, rule: &Rule, shape: &Shape<'a>) -> Compared {
        if !self.reader_types(rule.schemas[0])?.overlaps(shape.types) {
            return Ok(Vec::new());
        }
        for theirs in shape.having(&Keyword::Not) {
            self.reverse();
            let found = self.nodes(theirs.schemas[0], &rule.schemas)?;
            self.reverse();
            if found.is_empty() {
                return Ok(found);
            }
        }
        let Sides { reader, writer } = self.sides;
        Ok(finding(
            "NOT_TYPE_EXTENDED",
            format!(
                "'not' in {reader} may exclude values that {writer} allows; exclude the same values in both"
            ),
        ))
    }

    pub(super) fn condition(&mut self, rule: &Rule, writer: &Shape<'a>) -> Compared {
        let mut matching = Vec::new();
        for theirs in writer.having(&Keyword::If) {
            if self.equal(rule.schemas[0], theirs.schemas[0])? {
                matching.push(theirs);
            }
        }
        let mut found = Vec::new();
        for branch in [1, 2] {
            let known: Vec<_> = matching.iter().map(|theirs| theirs.schemas[branch]).collect();
            let case = writer.with(&known, &mut self.budget)?;
            append(&mut found, self.node(rule.schemas[branch], &case)?, "");
        }
        Ok(if matching.is_empty() && !found.is_empty() { self.not_comparable(rule) } else { found })
    }
}

/// A constant usually tells alternatives apart, so one that differs counts more than any other finding.
fn distance(found: &Findings) -> (usize, usize) {
    (found.iter().filter(|one| one.kind == "ENUM_ARRAY_NARROWED").count(), found.len())
}
