//! What the caller may see and do.
//!
//! A schema is useless without its references, so whoever may read it may read those versions too. In return, a caller
//! can only reference versions that it may already read.

use std::collections::BTreeSet;

use super::Handler;
use crate::subjects::{
    Access, Denial, Resource, Subject,
    error::{Error, Result},
    state::Version,
};

impl Handler<'_> {
    pub(super) fn require(&self, access: Access, subject: Option<&Subject>) -> Result<()> {
        let subject = subject.map(|subject| &**subject);
        if self.context.rights.allows(access, Resource::of(subject)) {
            Ok(())
        } else {
            Err(Error::Denied(Denial::new(access, subject)))
        }
    }

    pub(super) fn may_read(&self, subject: &str) -> bool {
        self.context.rights.allows(Access::Read, Resource::of(Some(subject)))
    }

    /// Passes on the result of a search in a subject. A caller without rights does not learn why a search failed.
    pub(super) fn reveal(&self, subject: &Subject, found: Result<Version>) -> Result<Version> {
        match (self.require(Access::Read, Some(subject)), found) {
            (Ok(()), found) => found,
            (Err(_), Ok(version)) if self.may_read_any(self.state.referrers(subject, version.number)) => {
                Ok(version)
            }
            (Err(denied), _) => Err(denied),
        }
    }

    /// Whether one of these schemas is in a readable subject, or is referenced from one, however indirectly.
    pub(super) fn may_read_any(&self, ids: impl IntoIterator<Item = i32>) -> bool {
        let (mut ids, mut pending, mut seen) = (ids.into_iter(), Vec::new(), BTreeSet::new());
        while let Some(id) = ids.next().or_else(|| pending.pop()) {
            for (subject, version) in self.state.uses(id) {
                if self.may_read(subject) {
                    return true;
                }
                pending.extend(self.state.referrers(subject, version.number).filter(|id| seen.insert(*id)));
            }
        }
        false
    }
}
