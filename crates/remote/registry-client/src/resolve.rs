//! Fetches a schema's references and parses it.

use std::{collections::BTreeSet, sync::Arc};

use futures::future::BoxFuture;
use semel_schema::{Reference, Schema, Source, check_references, frame::SchemaId};
use tokio::task::spawn_blocking;

use crate::{Definition, Deleted, Error, Registry, SubjectVersion, Version, optional};

/// A parsed schema.
#[derive(Clone, Debug)]
pub struct Resolved {
    /// The schema with its references.
    pub schema: Arc<Schema>,
    /// The size of all their texts.
    pub bytes: usize,
}

impl Registry {
    /// Fetches and parses the schema with this id or GUID.
    pub async fn schema(&self, id: SchemaId) -> Result<Resolved, Error> {
        self.resolve(self.definition(id).await?).await
    }

    /// Fetches a schema's direct and indirect references, and parses it on a blocking thread.
    pub fn resolve(&self, definition: Definition) -> BoxFuture<'_, Result<Resolved, Error>> {
        Box::pin(async move {
            let mut walk = ReferenceWalk::new(definition);
            while let Some(reference) = walk.next_missing()? {
                // Old records stay readable after their schemas are soft-deleted.
                let (version, deleted) = match reference.version {
                    -1 => (Version::Latest, Deleted::Exclude),
                    number => (Version::Number(number), Deleted::Include),
                };
                let found = optional(self.version(&reference.subject, version, deleted).await)?;
                walk.supply(reference, found.map(|found| found.definition))?;
            }
            spawn_blocking(move || walk.parse()).await.map_err(Error::invalid)?
        })
    }
}

/// A depth-first walk. Each definition's `references` are those still to visit, in reverse order.
struct ReferenceWalk {
    root: Definition,
    path: Vec<(Reference, Definition)>,
    seen: BTreeSet<Reference>,
    /// Names and texts, each after those that it needs.
    finished: Vec<(String, String)>,
    bytes: usize,
}

impl ReferenceWalk {
    fn new(mut root: Definition) -> Self {
        root.references.reverse();
        Self { bytes: root.schema.len(), root, path: Vec::new(), seen: BTreeSet::new(), finished: Vec::new() }
    }

    fn next_missing(&mut self) -> Result<Option<Reference>, Error> {
        loop {
            let current = self.path.last_mut().map_or(&mut self.root, |(_, definition)| definition);
            check_references(current.references.len().max(self.seen.len()), self.bytes)
                .map_err(Error::invalid)?;
            let Some(reference) = current.references.pop() else {
                let Some((reference, definition)) = self.path.pop() else { return Ok(None) };
                self.finished.push((reference.name, definition.schema));
                continue;
            };
            if self.path.iter().any(|(parent, _)| *parent == reference) {
                return Err(Error::invalid(format!(
                    "the references of {} form a cycle",
                    SubjectVersion::from(&reference)
                )));
            }
            if self.seen.insert(reference.clone()) {
                return Ok(Some(reference));
            }
        }
    }

    fn supply(&mut self, reference: Reference, found: Option<Definition>) -> Result<(), Error> {
        let missing = || {
            Error::invalid(format!(
                "the schema references {}, which does not exist",
                SubjectVersion::from(&reference)
            ))
        };
        let Definition { schema, schema_type, mut references, .. } = found.ok_or_else(missing)?;
        references.reverse();
        self.bytes += schema.len();
        self.path.push((reference, Definition::new(schema_type, schema, references)));
        Ok(())
    }

    fn parse(self) -> Result<Resolved, Error> {
        let sources: Vec<_> = self.finished.iter().map(|(name, text)| Source { name, text }).collect();
        let Definition { schema, schema_type, .. } = &self.root;
        let schema = Schema::parse(*schema_type, schema, &sources)
            .map_err(|cause| Error::invalid(format!("invalid {schema_type} schema: {cause}")))?;
        Ok(Resolved { schema: Arc::new(schema), bytes: self.bytes })
    }
}
