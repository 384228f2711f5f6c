//! Gathers a schema's direct and indirect references from whatever holds them.

use std::{borrow::Cow, collections::BTreeMap};

use crate::{Error, Reference, Schema, SchemaType, Source, check_references};

/// A depth-first walk over references. The caller looks up each [missing](Self::next_missing) one and [supplies](Self::supply) it.
pub struct Resolver<'a> {
    schema_type: SchemaType,
    root: Node<'a>,
    /// The references that lead from the root to the current node.
    path: Vec<(Reference, Node<'a>)>,
    /// Each comes after those that it needs.
    finished: Vec<(Reference, Node<'a>)>,
    indexes: BTreeMap<Reference, usize>,
    bytes: usize,
}

struct Node<'a> {
    text: Cow<'a, str>,
    references: Cow<'a, [Reference]>,
    /// The indexes of the first of those references.
    resolved: Vec<usize>,
}

impl<'a> Resolver<'a> {
    /// Starts at the schema itself.
    pub fn new(schema_type: SchemaType, text: Cow<'a, str>, references: Cow<'a, [Reference]>) -> Self {
        Self {
            schema_type,
            bytes: text.len(),
            root: Node { text, references, resolved: Vec::new() },
            path: Vec::new(),
            finished: Vec::new(),
            indexes: BTreeMap::new(),
        }
    }

    /// The reference to supply next. It fails at a limit or a cycle.
    pub fn next_missing(&mut self) -> Result<Option<Reference>, Error> {
        loop {
            let count = self.finished.len() + self.path.len();
            let current = self.path.last_mut().map_or(&mut self.root, |(_, node)| node);
            check_references(current.references.len().max(count), self.bytes)?;
            let Some(reference) = current.references.get(current.resolved.len()) else {
                let Some(entry) = self.path.pop() else { return Ok(None) };
                self.indexes.insert(entry.0.clone(), self.finished.len());
                self.finished.push(entry);
                continue;
            };
            if let Some(index) = self.indexes.get(reference) {
                current.resolved.push(*index);
                continue;
            }
            let reference = reference.clone();
            if self.path.iter().any(|(parent, _)| *parent == reference) {
                let Reference { subject, version, .. } = reference;
                return Err(Error::new(format!(
                    "the references of version {version} of subject '{subject}' form a cycle"
                )));
            }
            return Ok(Some(reference));
        }
    }

    /// Adds the schema that `reference` names.
    pub fn supply(&mut self, reference: Reference, text: Cow<'a, str>, references: Cow<'a, [Reference]>) {
        self.bytes += text.len();
        self.path.push((reference, Node { text, references, resolved: Vec::new() }));
    }

    /// The size of all texts so far.
    pub const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Parses the schema, once no reference is missing.
    pub fn parse(&self) -> Result<Schema, Error> {
        let sources = self.finished.iter().enumerate().map(|(index, (reference, node))| Source {
            name: &reference.name,
            text: &node.text,
            version: reference.version,
            is_direct: self.root.resolved.contains(&index),
            references: &node.resolved,
        });
        Schema::parse(self.schema_type, &self.root.text, &sources.collect::<Vec<_>>())
    }
}
