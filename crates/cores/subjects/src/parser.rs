//! Parsing schemas with their references, within one request's limit on work.

use std::{cell::Cell, collections::BTreeSet};

use semel_schema::{Reference, Schema, Source, check_references};

use crate::{
    State,
    definition::{Definition, fingerprint},
    error::{Error, Result},
    state::{Forms, StoredSchema},
};

/// The schema text that one request may parse and compare.
pub(crate) const WORK_BYTES_MAX: usize = 64 << 20;
/// What even the smallest schema counts as.
const WORK_BYTES_MIN: usize = 1 << 10;

pub(crate) struct Parser<'a> {
    state: &'a State,
    spent: Cell<usize>,
}

pub(crate) struct ParsedSchema {
    pub schema: Schema,
    /// The size of the text with all references.
    pub bytes: usize,
}

#[derive(Default)]
struct Resolution<'a> {
    seen: BTreeSet<&'a Reference>,
    sources: Vec<Source<'a>>,
    bytes: usize,
}

impl<'a> Parser<'a> {
    pub(crate) const fn new(state: &'a State) -> Self {
        Self { state, spent: Cell::new(0) }
    }

    pub(crate) fn parse(&self, definition: &Definition) -> Result<ParsedSchema> {
        let mut resolution = Resolution { bytes: definition.text.len(), ..Resolution::default() };
        let resolved = resolution.add_references(self.state, definition);
        self.charge(resolution.bytes)?;
        resolved?;
        let schema = Schema::parse(definition.schema_type, &definition.text, &resolution.sources)?;
        Ok(ParsedSchema { schema, bytes: resolution.bytes })
    }

    pub(crate) fn charge(&self, bytes: usize) -> Result<()> {
        self.spent.set(self.spent.get().saturating_add(bytes.max(WORK_BYTES_MIN)));
        if self.spent.get() > WORK_BYTES_MAX { Err(Error::TooMuchWork) } else { Ok(()) }
    }

    /// `None` if the schema cannot be parsed, which can happen to one from another registry.
    pub(crate) fn forms(&self, stored: &StoredSchema) -> Option<Forms> {
        stored.forms.get().copied().or_else(|| {
            let schema = self.parse(&stored.definition).ok()?.schema;
            let forms = Forms::new(&stored.definition.text, &schema.canonical(), &schema.normalized());
            Some(*stored.forms.get_or_init(|| forms))
        })
    }

    /// Whether two schemas differ in spelling at most.
    pub(crate) fn is_same_schema(&self, one: &StoredSchema, other: &StoredSchema) -> bool {
        one.fingerprint == other.fingerprint
            || (one.definition.has_same_type_and_references(&other.definition)
                && one.definition.has_same_annotations(&other.definition)
                && self
                    .forms(one)
                    .zip(self.forms(other))
                    .is_some_and(|(one, other)| one.normalized == other.normalized))
    }
}

impl Forms {
    pub(crate) fn new(text: &str, canonical: &str, normalized: &str) -> Self {
        Self {
            canonical: fingerprint(&[canonical]),
            normalized: fingerprint(&[normalized]),
            is_canonical: text == canonical,
        }
    }
}

impl<'a> Resolution<'a> {
    /// The limit on references bounds the recursion.
    fn add_references(&mut self, state: &'a State, definition: &'a Definition) -> Result<()> {
        for reference in &definition.references {
            if !self.seen.insert(reference) {
                continue;
            }
            let version = state.version(&reference.subject.as_str().into(), reference.version);
            let target = &state
                .schema_of(version.ok_or_else(|| Error::reference(reference, "does not exist"))?)
                .definition;
            if target.schema_type != definition.schema_type {
                return Err(Error::reference(
                    reference,
                    &format!("is {}, not {}", target.schema_type, definition.schema_type),
                ));
            }
            self.bytes += target.text.len();
            check_references(self.seen.len(), self.bytes)?;
            self.add_references(state, target)?;
            self.sources.push(Source { name: &reference.name, text: &target.text });
        }
        Ok(())
    }
}
