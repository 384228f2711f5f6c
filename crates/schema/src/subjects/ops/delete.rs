//! Soft and permanent deletion.

use super::{Decision, Handler};
use crate::subjects::{
    Access, Subject,
    error::{Error, Result},
    rest::VersionSelector,
    state::{Batch, Version, record::RecordKey},
};

impl Handler<'_> {
    pub(super) fn delete_subject(&self, subject: &Subject) -> Result<Decision> {
        self.require(Access::Delete, Some(subject))?;
        self.require_writable(Some(subject))?;
        self.latest(subject, true)?;
        let permanent = self.query.permanent;
        let versions = Vec::from_iter(self.state.versions(subject, permanent));
        for version in &versions {
            self.require_unreferenced(subject, *version, Some(subject))?;
        }
        match self.state.latest(subject, false) {
            Some(_) if permanent => return Err(Error::SubjectNotSoftDeleted(subject.clone())),
            None if !permanent => return Err(Error::SubjectSoftDeleted(subject.clone())),
            _ => {}
        }
        self.write(&Vec::from_iter(versions.iter().map(|version| version.number)), |batch| {
            if permanent {
                versions.iter().for_each(|version| batch.remove_version(subject, *version));
            } else {
                batch.soft_delete_subject(subject);
            }
            self.remove_settings(subject, batch);
        })
    }

    pub(super) fn delete_version(&self, subject: &Subject, selector: VersionSelector) -> Result<Decision> {
        self.require(Access::Delete, Some(subject))?;
        self.require_writable(Some(subject))?;
        let permanent = self.query.permanent;
        let version =
            self.select(subject, selector, permanent || matches!(selector, VersionSelector::Number(_)))?;
        self.require_unreferenced(subject, version, None)?;
        match (version.deleted, permanent) {
            (false, true) => return Err(Error::VersionNotSoftDeleted(subject.clone(), version.number)),
            (true, false) => return Err(Error::VersionSoftDeleted(subject.clone(), version.number)),
            _ => {}
        }
        self.write(&version.number, |batch| {
            if permanent {
                batch.remove_version(subject, version);
                if self.state.versions(subject, true).all(|other| other == version) {
                    self.remove_settings(subject, batch);
                }
            } else {
                batch.put_version(
                    subject,
                    Version { deleted: true, ..version },
                    self.state.schema_of(version),
                );
            }
        })
    }

    /// A soft-deleted schema is still served by id, so what it references cannot be deleted permanently.
    fn require_unreferenced(
        &self,
        subject: &Subject,
        version: Version,
        except: Option<&Subject>,
    ) -> Result<()> {
        let mut referrers = self.state.referrers(subject, version.number).flat_map(|id| self.state.uses(id));
        let found = referrers
            .find(|(name, referrer)| Some(*name) != except && (self.query.permanent || !referrer.deleted));
        let Some((name, referrer)) = found else { return Ok(()) };
        let referrer = if self.may_read(name) {
            format!("version {} of subject '{}'", referrer.number, self.state.qualified(name))
        } else {
            "a schema that you may not read".to_owned()
        };
        let deletion = if self.query.permanent { "deleted permanently" } else { "deleted" };
        Err(Error::Referenced { subject: subject.clone(), version: version.number, referrer, deletion })
    }

    fn remove_settings(&self, subject: &Subject, batch: &mut Batch<'_>) {
        if self.state.config(Some(subject)).is_some() {
            batch.remove(&RecordKey::Config(Some(subject.clone())));
        }
        // The mode outlasts a soft deletion, because it may be what permits the permanent one.
        if self.query.permanent {
            batch.remove(&RecordKey::DeleteSubject(subject.clone()));
            if self.state.mode(Some(subject)).is_some() {
                batch.remove(&RecordKey::Mode(Some(subject.clone())));
            }
        }
    }
}
