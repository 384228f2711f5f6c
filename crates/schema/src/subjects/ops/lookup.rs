//! Finding a submitted schema among the stored ones, which may be spelled differently.

use super::{Decision, Handler};
use crate::{
    SchemaType,
    subjects::{
        Subject,
        definition::{Definition, Fingerprint, fingerprint},
        error::{Error, Result},
        names_context,
        parser::{ParsedSchema, WORK_BYTES_MAX},
        rest::{SchemaBody, VersionSelector},
        state::{Forms, StoredSchema, Version},
    },
};

/// How many schemas with the same words are compared.
const SIMILAR_MAX: usize = 16;
/// How many of a subject's latest versions are compared, whatever their words.
const RECENT_MAX: usize = 100;

pub(super) enum Search {
    Found(Version),
    Missing(Box<Candidate>),
}

/// A submitted schema, in the form in which it would be stored.
pub(super) struct Candidate {
    pub definition: Definition,
    pub parsed: ParsedSchema,
    /// Whether to refuse what only older libraries accept.
    pub is_strict: bool,
    forms: Forms,
    /// Its normalised identity as another registry would have stored it.
    reprinted: Option<Fingerprint>,
    compares_normalized: bool,
}

impl Handler<'_> {
    pub(super) fn lookup(&self, subject: &Subject, body: &SchemaBody) -> Result<Decision> {
        self.render_version(subject, self.find_readable(subject, body, self.query.deleted)?)
            .map(Decision::text)
    }

    pub(super) fn find_readable(
        &self,
        subject: &Subject,
        body: &SchemaBody,
        deleted: bool,
    ) -> Result<Version> {
        let found =
            self.latest(subject, deleted).and_then(|_| match self.search(subject, body, deleted)? {
                Search::Found(version) => Ok(version),
                Search::Missing(_) => Err(Error::SchemaNotFound),
            });
        self.reveal(subject, found)
    }

    /// The body's schema, once the caller is known to have access to its references. Version -1 becomes a number.
    pub(super) fn submitted(&self, body: &SchemaBody) -> Result<Definition> {
        let mut definition = body.definition.clone();
        for reference in &mut definition.references {
            let subject = self.state.target(reference);
            // Only an import can store such a reference, and only its clients follow it.
            if names_context(&subject) {
                continue;
            }
            let found = match reference.version {
                -1 => self.latest(&subject, false),
                number => self.select(&subject, VersionSelector::Number(number), true),
            };
            reference.version = self
                .reveal(&subject, found.map_err(|_| Error::reference(reference, "does not exist")))?
                .number;
        }
        Ok(definition)
    }

    pub(super) fn search(&self, subject: &Subject, body: &SchemaBody, deleted: bool) -> Result<Search> {
        let in_subject = |id| self.state.uses_in(id, subject).find(|version| deleted || !version.deleted);
        let identical = |definition: &Definition| {
            self.state.identical_ids(definition).filter_map(in_subject).max_by_key(|version| version.number)
        };
        let submitted = self.submitted(body)?;
        // This needs no parsing, so it also finds a mirrored schema that Semel would refuse.
        if let Some(version) = identical(&submitted) {
            return Ok(Search::Found(version));
        }
        let candidate = self.candidate(submitted, self.normalizes(subject))?;
        let found = identical(&candidate.definition).or_else(|| {
            let recent = self.state.versions(subject, deleted).rev().take(RECENT_MAX);
            let similar =
                self.state.similar_ids(&candidate.definition).take(SIMILAR_MAX).filter_map(in_subject);
            let options = recent.chain(similar).map(|version| (version, self.state.schema_of(version)));
            self.best_match(
                &candidate,
                options.filter(|(_, stored)| {
                    let (stored, given) = (&stored.definition, &candidate.definition);
                    // A generated Avro class has its references written out.
                    let is_whole = given.schema_type == SchemaType::Avro && given.references.is_empty();
                    (stored.has_same_type_and_references(given)
                        || is_whole && stored.schema_type == given.schema_type)
                        && (body.inherits_metadata || stored.metadata == given.metadata)
                        && (body.inherits_rules || stored.has_same_rules(given))
                }),
            )
        });
        Ok(found.map_or_else(|| Search::Missing(Box::new(candidate)), Search::Found))
    }

    pub(super) fn normalizes(&self, subject: &Subject) -> bool {
        self.query.normalize || self.state.effective_config(Some(subject)).normalize == Some(true)
    }

    /// The id that this schema already has, in any subject.
    pub(super) fn existing_id(&self, candidate: &Candidate) -> Option<i32> {
        self.state.identical_ids(&candidate.definition).next().or_else(|| {
            let similar = self.state.similar_ids(&candidate.definition).take(SIMILAR_MAX);
            let options = similar.filter_map(|id| Some((id, self.state.schema(id)?)));
            self.best_match(
                candidate,
                options.filter(|(_, stored)| {
                    stored.definition.has_same_type_and_references(&candidate.definition)
                        && stored.definition.has_same_annotations(&candidate.definition)
                }),
            )
        })
    }

    pub(super) fn candidate(&self, mut definition: Definition, normalize: bool) -> Result<Candidate> {
        let parsed = self.parser.parse(&definition)?;
        let forms = Forms::new(&definition.text, &parsed.schema);
        let reprinted = parsed.schema.reprinted().map(|text| fingerprint(&[&text]));
        // A descriptor has lost the spelling of its source file.
        let compares_normalized = normalize || definition.is_descriptor();
        definition.text =
            if normalize { parsed.schema.normalized() } else { parsed.schema.canonical() }.into();
        Ok(Candidate { definition, parsed, is_strict: normalize, forms, reprinted, compares_normalized })
    }

    fn best_match<'s, T>(
        &self,
        candidate: &Candidate,
        options: impl Iterator<Item = (T, &'s StoredSchema)>,
    ) -> Option<T> {
        let (mut equivalent, mut bytes) = (None, 0);
        for (option, stored) in options {
            // Cached schemas count too, so that every instance finds the same. The rest is for the compatibility check.
            bytes += stored.definition.text.len() + candidate.parsed.bytes;
            if bytes > WORK_BYTES_MAX / 4 {
                break;
            }
            let Some(forms) = self.parser.forms(stored) else { continue };
            let is_identical = forms.identity == candidate.forms.identity;
            if is_identical && forms.canonical == candidate.forms.canonical {
                return Some(option);
            }
            // Another registry may have reordered the text that its clients still send.
            let is_foreign = !stored.has_stored_guid || !forms.is_canonical;
            if is_identical
                || (is_foreign || candidate.compares_normalized)
                    && forms.normalized == candidate.forms.normalized
                || is_foreign && Some(forms.normalized) == candidate.reprinted
            {
                equivalent.get_or_insert(option);
            }
        }
        equivalent
    }
}
