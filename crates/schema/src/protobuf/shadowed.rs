//! Imports of which a schema's references use several versions.
//!
//! Records are read with the nearest version, as a program has only one. A comparison also follows each file to its own.

use std::collections::BTreeMap;

use crate::{
    format::{Incompatibility, Sides, Source},
    protobuf::{ProtobufSchema, compatibility, source::Inputs},
};

/// Each takes linking both schemas again.
const COMPARISONS_MAX: usize = 16;

pub(crate) struct Shadowed {
    text: String,
    /// Names and texts, the nearest first.
    files: Vec<(String, String)>,
    /// The positions in `files` of the versions that are not used, by the names of the importing and the imported file.
    imports: BTreeMap<(String, String), usize>,
}

impl Shadowed {
    pub(crate) fn find(text: &str, references: &[Source<'_>]) -> Option<Self> {
        let order = Source::nearest_first(references, None);
        let (mut used, mut imports) = (BTreeMap::new(), BTreeMap::new());
        for index in &order {
            used.entry(references[*index].name).or_insert(references[*index].text);
        }
        for (position, index) in order.iter().enumerate() {
            let Source { name, text, .. } = references[*index];
            for importer in
                references.iter().filter(|one| used[name] != text && one.references.contains(index))
            {
                imports.entry((importer.name.to_owned(), name.to_owned())).or_insert(position);
            }
        }
        let files =
            order.iter().map(|index| (references[*index].name.into(), references[*index].text.into()));
        (!imports.is_empty()).then(|| Self { text: text.into(), files: files.collect(), imports })
    }
}

/// The incompatibilities that show only with a version that is not used.
pub(crate) fn compare(
    reader: &ProtobufSchema,
    writer: &ProtobufSchema,
    sides: Sides<'_>,
) -> Vec<Incompatibility> {
    let mut imports: Vec<_> = [reader, writer]
        .into_iter()
        .flat_map(|one| &one.shadowed)
        .flat_map(|one| one.imports.keys())
        .collect();
    imports.sort_unstable();
    imports.dedup();
    imports.retain(|import| version(reader, import) != version(writer, import));
    if imports.len() > COMPARISONS_MAX {
        let message = format!(
            "{} and {} use too many different versions of their imports; update their references",
            sides.reader, sides.writer
        );
        return vec![Incompatibility { kind: "COMPARISON_LIMIT_EXCEEDED", path: String::new(), message }];
    }
    let mut found = imports.into_iter().map(|import| {
        let [ours, theirs] = [reader, writer].map(|one| relink(one, import));
        compatibility::compare(
            &ours.as_ref().unwrap_or(reader).file,
            &theirs.as_ref().unwrap_or(writer).file,
            sides,
        )
    });
    found.find(|found| !found.is_empty()).unwrap_or_default()
}

fn version<'a>(schema: &'a ProtobufSchema, import: &(String, String)) -> Option<&'a (String, String)> {
    let shadowed = schema.shadowed.as_ref()?;
    Some(&shadowed.files[*shadowed.imports.get(import)?])
}

/// The schema with the version that this import names. `None` if it has that version already, or cannot be linked with it.
fn relink(schema: &ProtobufSchema, import: &(String, String)) -> Option<ProtobufSchema> {
    let shadowed = schema.shadowed.as_ref()?;
    let files = [version(schema, import)?].into_iter().chain(&shadowed.files);
    let references: Vec<_> = files.map(|(name, text)| Source::new(name, text)).collect();
    ProtobufSchema::build(
        &shadowed.text,
        Inputs { references: &references, is_lenient: schema.flaw.is_some() },
    )
    .ok()
}
