//! Objects: content models, required properties and dependencies.

use std::collections::BTreeSet;

use super::{Compared, Comparison, Findings, Shape, append, finding};
use crate::{
    format::Sides,
    json_schema::{
        budget::Abort,
        graph::{ANYTHING, Keyword, NOTHING, NodeId, Properties, Rule, Types},
        pattern::Pattern,
    },
};

impl<'a> Comparison<'a> {
    pub(super) fn properties(&mut self, ours: Properties<'a>, writer: &Shape<'a>) -> Compared {
        let mut names: BTreeSet<_> = ours.names.iter().collect();
        if ours.additional().is_some() || ours.patterns().next().is_some() {
            names.extend(writer.properties().flat_map(|theirs| theirs.names));
        }
        let mut found = Vec::new();
        for name in names {
            let theirs = writer.property(name, &mut self.budget)?;
            for schema in ours.applicable(name, &mut self.budget)? {
                let mut more = self.nodes(schema, &theirs)?;
                if more.is_empty() {
                    continue;
                }
                if ours.named(name).is_none() {
                    more = self.property_removed(schema, more);
                } else if writer.properties().all(|one| one.named(name).is_none()) {
                    more = self.property_added(&theirs, writer, more)?;
                }
                append(&mut found, more, name);
            }
        }
        append(&mut found, self.undeclared(ours, writer)?, "");
        Ok(found)
    }

    fn property_added(&mut self, theirs: &[NodeId], owner: &Shape<'a>, causes: Findings) -> Compared {
        let Sides { reader, writer } = self.sides;
        if owner.having(&Keyword::Unevaluated(Types::OBJECT)).any(|rule| rule.schemas[0] != ANYTHING) {
            return Ok(finding(
                "KEYWORD_NOT_COMPARABLE",
                format!(
                    "{reader} declares this property, and whether {writer} allows it depends on unevaluatedProperties and a condition; \
                 if no record has it, register this change with compatibility NONE"
                ),
            ));
        }
        Ok(if self.writes_anything(theirs)? {
            finding(
                "PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL",
                format!(
                    "{reader} declares this property, but {writer} allows undeclared properties (an open content model), \
                 so its records may have any value under this name; if none do, register this change with compatibility NONE, \
                 and set \"additionalProperties\": false so that adding optional properties is backward compatible from then on"
                ),
            )
        } else {
            in_context(
                causes,
                "PROPERTY_ADDED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL",
                &format!("additionalProperties or patternProperties of {writer} applies to this property"),
            )
        })
    }

    fn property_removed(&self, ours: NodeId, causes: Findings) -> Findings {
        let Sides { reader, writer } = self.sides;
        if ours == NOTHING {
            finding(
                "PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL",
                format!(
                    "{writer} has this property, but {reader} does not, and rejects undeclared properties \
                 (a closed content model); declare it in both, as an optional property"
                ),
            )
        } else {
            in_context(
                causes,
                "PROPERTY_REMOVED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL",
                &format!("additionalProperties or patternProperties of {reader} applies to this property"),
            )
        }
    }

    /// The properties that neither side names. All of the writer's rules apply to them, so one is enough for a proof.
    fn undeclared(&mut self, ours: Properties<'a>, writer: &Shape<'a>) -> Compared {
        let mut first = None;
        for theirs in writer.properties().chain([Properties::default()]) {
            let mut found = Vec::new();
            let patterns = ours.patterns().map(|(pattern, schema)| (Some(pattern), schema));
            for (pattern, schema) in patterns.chain(ours.additional().map(|schema| (None, schema))) {
                for source in self.sources(pattern, ours, theirs)? {
                    let causes = self.nodes(schema, &[source])?;
                    append(&mut found, self.undeclared_narrowed(pattern, schema, causes), "");
                }
            }
            if found.is_empty() {
                return Ok(found);
            }
            first.get_or_insert(found);
        }
        Ok(first.unwrap_or_default())
    }

    /// The writer's subschemas for the names that match the reader's `pattern`, or none of its patterns.
    fn sources(
        &mut self,
        pattern: Option<&Pattern>,
        ours: Properties<'_>,
        theirs: Properties<'_>,
    ) -> Result<Vec<NodeId>, Abort> {
        let mut sources = vec![theirs.additional().unwrap_or(ANYTHING)];
        for (other, schema) in theirs.patterns() {
            let passes = if pattern.is_some() { 1 } else { 1 + ours.patterns().count() };
            self.budget.spend(
                passes * (1 + (other.source.len() + pattern.map_or(0, |one| one.source.len())) / 16),
            )?;
            match pattern {
                Some(pattern) if pattern == other => return Ok(vec![schema]),
                Some(pattern) if pattern.excludes(other) => {}
                None if ours.patterns().any(|(one, _)| one == other) => {}
                _ => sources.push(schema),
            }
        }
        Ok(sources)
    }

    fn undeclared_narrowed(&self, pattern: Option<&Pattern>, ours: NodeId, causes: Findings) -> Findings {
        let Sides { reader, writer } = self.sides;
        let mut found = Vec::new();
        append(&mut found, causes, "*");
        match pattern {
            _ if found.is_empty() => found,
            Some(pattern) => {
                in_context(found, "PATTERN_PROPERTIES_NARROWED", &format!("for names that match {pattern}"))
            }
            None if ours == NOTHING => finding(
                "ADDITIONAL_PROPERTIES_REMOVED",
                format!(
                    "{writer} allows undeclared properties that {reader} rejects; \
                 if no record has any, register this change with compatibility NONE"
                ),
            ),
            None => in_context(found, "ADDITIONAL_PROPERTIES_NARROWED", "in additionalProperties"),
        }
    }

    pub(super) fn required(
        &mut self,
        when: Option<&String>,
        names: &[String],
        ours: &Shape<'a>,
        theirs: &Shape<'a>,
    ) -> Compared {
        let Sides { reader, writer } = self.sides;
        let mut found = Vec::new();
        if let Some(trigger) = when
            && theirs.forbids(trigger, &mut self.budget)?
        {
            return Ok(found);
        }
        for name in names {
            self.budget.spend(
                (theirs.rules.len() + ours.rules.len())
                    * (1 + (name.len() + when.map_or(0, String::len)) / 16),
            )?;
            let requires = |keyword: &Keyword| match keyword {
                Keyword::Required { when: trigger, names } => {
                    (trigger.is_none() || trigger.as_ref() == when) && names.binary_search(name).is_ok()
                }
                _ => false,
            };
            if theirs.keywords().any(requires) {
                continue;
            }
            let declared: Vec<_> = ours.properties().filter_map(|one| one.named(name)).collect();
            let has_default = Shape::new(self.reader, &declared, &mut self.budget)?.has_default;
            let more = if let Some(trigger) = when {
                finding(
                    "DEPENDENCY_ARRAY_EXTENDED",
                    format!(
                        "{reader} requires this property when '{trigger:.80}' is present, but {writer} does not; use the same dependency in both"
                    ),
                )
            } else if has_default && !self.reversed {
                continue;
            } else {
                let closed = theirs.forbids(name, &mut self.budget)?;
                let kind = if closed {
                    "REQUIRED_PROPERTY_ADDED_TO_UNOPEN_CONTENT_MODEL"
                } else {
                    "REQUIRED_ATTRIBUTE_ADDED"
                };
                finding(
                    kind,
                    format!(
                        "{reader} requires this property, but records of {writer} may lack it; it must be required in both, or be optional or have a default in {reader}"
                    ),
                )
            };
            append(&mut found, more, name);
        }
        Ok(found)
    }

    pub(super) fn property_names(&mut self, rule: &Rule, writer: &Shape<'a>) -> Compared {
        let known: Vec<_> = writer.having(&rule.keyword).map(|theirs| theirs.schemas[0]).collect();
        let names =
            Shape::new(self.writer, &known, &mut self.budget)?.only(Types::STRING, &mut self.budget)?;
        Ok(in_context(self.node(rule.schemas[0], &names)?, "PROPERTY_NAMES_NARROWED", "in propertyNames"))
    }

    pub(super) fn dependent_schema(&mut self, rule: &Rule, name: &str, writer: &Shape<'a>) -> Compared {
        if writer.forbids(name, &mut self.budget)? {
            return Ok(Vec::new());
        }
        let known: Vec<_> = writer.having(&rule.keyword).map(|theirs| theirs.schemas[0]).collect();
        let case = writer.with(&known, &mut self.budget)?.only(Types::OBJECT, &mut self.budget)?;
        Ok(in_context(
            self.node(rule.schemas[0], &case)?,
            "DEPENDENCY_SCHEMA_NARROWED",
            &format!("in {}", rule.keyword),
        ))
    }
}

fn in_context(mut causes: Findings, kind: &'static str, context: &str) -> Findings {
    for cause in causes.iter_mut().filter(|cause| cause.kind != kind) {
        cause.kind = kind;
        cause.message = format!("{context}: {}", cause.message);
    }
    causes
}
