//! Fetches a schema's references and parses it.

use std::sync::Arc;

use futures::future::BoxFuture;
use semel_schema::{Resolver, Schema, frame::SchemaId};
use serde::Deserialize;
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

/// A response to a request by id.
#[derive(Deserialize)]
struct Found {
    #[serde(flatten)]
    definition: Definition,
    #[serde(default, rename = "otherContexts")]
    other_contexts: Vec<String>,
}

impl Definition {
    fn qualify_references(&mut self, parent: &str) {
        self.references
            .iter_mut()
            .for_each(|one| one.subject = semel_schema::subjects::qualify(&one.subject, parent));
    }
}

impl Registry {
    /// Fetches and parses the schema with this id or GUID.
    pub async fn schema(&self, id: SchemaId) -> Result<Resolved, Error> {
        let SchemaId::Id(number) = id else { return self.resolve("", self.definition(id).await?).await };
        let Found { definition, other_contexts } = self.get(&format!("/schemas/ids/{number}")).await?;
        if !other_contexts.is_empty() {
            return Err(Error::invalid(format!(
                "schema {id} differs between contexts; add /contexts/ and its producer's context to the registry's URL: :.: for the default one, or {}",
                other_contexts.join(", ")
            )));
        }
        self.resolve("", definition).await
    }

    /// Fetches a schema's direct and indirect references, and parses it on a blocking thread. `subject` gives their context.
    pub fn resolve(
        &self,
        subject: &str,
        mut definition: Definition,
    ) -> BoxFuture<'_, Result<Resolved, Error>> {
        definition.qualify_references(subject);
        Box::pin(async move {
            let Definition { schema_type, schema, references, .. } = definition;
            let mut resolver = Resolver::new(schema_type, schema.into(), references.into());
            while let Some(reference) = resolver.next_missing().map_err(Error::invalid)? {
                // Old records stay readable after their schemas are soft-deleted.
                let (version, deleted) = match reference.version {
                    -1 => (Version::Latest, Deleted::Exclude),
                    number => (Version::Number(number), Deleted::Include),
                };
                let Some(mut found) = optional(self.version(&reference.subject, version, deleted).await)?
                else {
                    let name = SubjectVersion::from(&reference);
                    return Err(Error::invalid(format!(
                        "the schema references {name}, which does not exist"
                    )));
                };
                found.definition.qualify_references(&found.subject);
                resolver.supply(
                    reference,
                    found.definition.schema.into(),
                    found.definition.references.into(),
                );
            }
            let bytes = resolver.bytes();
            let schema = spawn_blocking(move || resolver.parse()).await.map_err(Error::invalid)?;
            let schema =
                schema.map_err(|cause| Error::invalid(format!("invalid {schema_type} schema: {cause}")))?;
            Ok(Resolved { schema: Arc::new(schema), bytes })
        })
    }
}
