//! Deleting and creating ACLs, in one change.

use std::collections::BTreeSet;

use semel_metadata::{
    Record,
    acl::{Acl, Filter},
};
use semel_model::MetadataIndex;
use semel_rsm::{Ctx, Outcome};

use crate::{
    error::Error,
    machine::{Changes, Control, Reply},
};

/// ACLs in a cluster: every node holds them all.
pub(crate) const ACLS_MAX: usize = 1_000_000;
/// Filters in one request that have to look at every ACL.
const WIDE_FILTERS_MAX: usize = 1_000;

/// All of it is done, or nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AlterAcls {
    /// What one of them selects is deleted, unless it is in `create`.
    pub delete: Vec<Filter>,
    /// One that exists stays.
    pub create: Vec<Acl>,
    /// Only tell what would change.
    pub validate_only: bool,
}

/// What has changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AlteredAcls {
    /// The ACLs that are gone.
    pub deleted: Vec<Acl>,
    /// Those that are new.
    pub created: Vec<Acl>,
    /// A node that has applied this has the change.
    pub index: MetadataIndex,
}

impl Control {
    pub(crate) fn alter_acls(&self, ctx: &Ctx, request: &AlterAcls) -> Result<Outcome<Self>, Error> {
        request
            .create
            .iter()
            .try_for_each(Acl::validate)
            .map_err(|why| Error::InvalidRequest(why.to_string()))?;
        if request.delete.iter().filter(|filter| filter.exact_name().is_none()).count() > WIDE_FILTERS_MAX {
            return Err(Error::InvalidRequest(format!(
                "more than {WIDE_FILTERS_MAX} filters can match multiple resources"
            )));
        }
        let (acls, wanted) = (self.image.acls(), BTreeSet::from_iter(&request.create));
        let selected = request.delete.iter().flat_map(|filter| acls.select(filter));
        let mut deleted = BTreeSet::new();
        deleted.extend(selected.filter(|acl| !wanted.contains(acl)));
        let deleted = Vec::from_iter(deleted);
        let created: Vec<Acl> = wanted.into_iter().filter(|acl| !acls.contains(acl)).cloned().collect();
        if !created.is_empty() && acls.len() - deleted.len() + created.len() > ACLS_MAX {
            return Err(Error::PolicyViolation(format!("the cluster would have more than {ACLS_MAX} ACLs")));
        }
        let mut changes = Changes::on(self, ctx);
        for (all, deleted) in [(&deleted, true), (&created, false)] {
            all.iter().for_each(|acl| changes.push(Record::AclChange { acl: acl.clone(), deleted }));
        }
        let index = if request.validate_only { self.image.index() } else { changes.index() };
        Ok(changes.finish(request.validate_only, Reply::AlteredAcls(AlteredAcls { deleted, created, index })))
    }
}
