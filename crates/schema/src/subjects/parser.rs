//! Parsing schemas with their references, within one request's limit on work.

use std::{borrow::Cow, cell::Cell};

use crate::{
    Resolver, Schema,
    subjects::{
        State,
        definition::{Definition, fingerprint},
        error::{Error, Result},
        names_context,
        state::{Forms, StoredSchema},
    },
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

impl<'a> Parser<'a> {
    pub(crate) const fn new(state: &'a State) -> Self {
        Self { state, spent: Cell::new(0) }
    }

    pub(crate) fn parse(&self, definition: &Definition) -> Result<ParsedSchema> {
        let resolver = self.resolve(definition)?;
        Ok(ParsedSchema { schema: resolver.parse()?, bytes: resolver.bytes() })
    }

    /// Finds all references, within the limits.
    pub(crate) fn resolve<'d>(&'d self, definition: &'d Definition) -> Result<Resolver<'d>> {
        let Definition { schema_type, text, references, .. } = definition;
        let mut resolver = Resolver::new(*schema_type, Cow::Borrowed(text), references.into());
        let mut walk = || {
            while let Some(reference) = resolver.next_missing()? {
                let subject = self.state.target(&reference);
                if names_context(&subject) {
                    return Err(Error::Unsupported("references between contexts".into()));
                }
                let version = self.state.version(&subject, reference.version);
                let version = version.ok_or_else(|| Error::reference(&reference, "does not exist"))?;
                let target = &self.state.schema_of(version).definition;
                if target.schema_type != *schema_type {
                    let problem = format!("is {}, not {schema_type}", target.schema_type);
                    return Err(Error::reference(&reference, &problem));
                }
                resolver.supply(reference, Cow::Borrowed(&target.text), (&target.references).into());
            }
            Ok(())
        };
        let walked = walk();
        self.charge(resolver.bytes()).and(walked).map(|()| resolver)
    }

    pub(crate) fn charge(&self, bytes: usize) -> Result<()> {
        self.spent.set(self.spent.get().saturating_add(bytes.max(WORK_BYTES_MIN)));
        if self.spent.get() > WORK_BYTES_MAX { Err(Error::TooMuchWork) } else { Ok(()) }
    }

    /// `None` if the schema cannot be parsed, which can happen to one from another registry.
    pub(crate) fn forms(&self, stored: &StoredSchema) -> Option<Forms> {
        stored.forms.get().copied().or_else(|| {
            let schema = self.parse(&stored.definition).ok()?.schema;
            let forms = Forms::new(&stored.definition.text, &schema);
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
    pub(crate) fn new(text: &str, schema: &Schema) -> Self {
        let canonical = schema.canonical();
        Self {
            canonical: fingerprint(&[&canonical]),
            identity: fingerprint(&[&schema.identity(false)]),
            normalized: fingerprint(&[&schema.identity(true)]),
            is_canonical: text == canonical,
        }
    }
}
