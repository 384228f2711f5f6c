//! Which versions a new schema is compared with, and in which direction.

use serde_json::json;

use super::{Decision, Handler, lookup::Candidate};
use crate::{
    Incompatibility, Sides,
    limits::INCOMPATIBILITIES_MAX,
    subjects::{
        Access, Subject,
        definition::Definition,
        error::{Error, Result},
        parser::ParsedSchema,
        rest::{SchemaBody, VersionSelector},
        settings::{CompatibilityLevel, name_of},
        state::Version,
    },
};

const NEW: &str = "the new schema";
/// A message quotes names from the schemas, which can be very long.
const MESSAGE_CHARS_MAX: usize = 4000;

impl Handler<'_> {
    pub(super) fn check_compatibility(
        &self,
        subject: &Subject,
        selector: Option<VersionSelector>,
        body: &SchemaBody,
    ) -> Result<Decision> {
        self.require(Access::Read, Some(subject))?;
        let version = match selector {
            // Build tools check against `latest` before a subject's first registration too.
            Some(VersionSelector::Latest) => self.state.latest(subject, false),
            Some(number) => Some(self.select(subject, number, false)?),
            None => None,
        };
        let mut new = self.candidate(self.submitted(body)?, self.normalizes(subject))?;
        self.inherit(subject, body, &mut new.definition);
        self.admit(&new)?;
        let messages = match version {
            Some(version) if !self.is_in_group(subject, &new.definition, version) => Vec::new(),
            Some(version) => self.compare(&new.parsed, version, self.level(subject))?,
            None => self.compare_with_history(subject, &new)?,
        };
        let mut body = json!({"is_compatible": messages.is_empty()});
        if self.query.verbose {
            body["messages"] = messages.into();
        }
        Ok(Decision::json(&body))
    }

    pub(super) fn require_compatible(&self, subject: &Subject, new: &Candidate) -> Result<()> {
        let messages = self.compare_with_history(subject, new)?;
        if messages.is_empty() {
            return Ok(());
        }
        Err(Error::Incompatible { subject: subject.clone(), level: name_of(self.level(subject)), messages })
    }

    fn level(&self, subject: &Subject) -> CompatibilityLevel {
        self.state.effective_config(Some(subject)).level.unwrap_or_default()
    }

    /// A schema without the group's property is compared with every version.
    fn is_in_group(&self, subject: &Subject, new: &Definition, version: Version) -> bool {
        let Some(group) = self.state.effective_config(Some(subject)).group else { return true };
        let [new, old] = [new, &self.state.schema_of(version).definition]
            .map(|one| one.metadata.as_ref().and_then(|metadata| metadata.properties.get(&group)));
        new.is_none() || new == old
    }

    /// Reports only the latest incompatible version, because earlier ones mostly repeat its messages.
    fn compare_with_history(&self, subject: &Subject, new: &Candidate) -> Result<Vec<String>> {
        let level = self.level(subject);
        let versions = self.state.versions(subject, false).rev();
        for version in versions.filter(|version| self.is_in_group(subject, &new.definition, *version)) {
            let messages = self.compare(&new.parsed, version, level)?;
            if !messages.is_empty() || !level.is_transitive() {
                return Ok(messages);
            }
        }
        Ok(Vec::new())
    }

    fn compare(
        &self,
        new: &ParsedSchema,
        version: Version,
        level: CompatibilityLevel,
    ) -> Result<Vec<String>> {
        if level == CompatibilityLevel::None {
            return Ok(Vec::new());
        }
        self.parser.charge(new.bytes)?;
        let name = format!("version {}", version.number);
        let mut found = Vec::new();
        match self.parser.parse(&self.state.schema_of(version).definition) {
            Ok(old) => {
                if level.is_backward() {
                    found.extend(
                        new.schema.incompatibilities(&old.schema, Sides { reader: NEW, writer: &name }),
                    );
                }
                if level.is_forward() {
                    found.extend(
                        old.schema.incompatibilities(&new.schema, Sides { reader: &name, writer: NEW }),
                    );
                }
            }
            Err(Error::InvalidSchema(cause)) => found.push(Incompatibility {
                kind: "EARLIER_VERSION_INVALID",
                path: String::new(),
                message: format!("{name} cannot be parsed, so delete it or set the level to NONE: {cause}"),
            }),
            Err(other) => return Err(other),
        }
        Ok(found
            .iter()
            .take(INCOMPATIBILITIES_MAX)
            .map(|one| one.to_string().chars().take(MESSAGE_CHARS_MAX).collect())
            .collect())
    }
}
