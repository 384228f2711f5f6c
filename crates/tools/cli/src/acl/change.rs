//! One atomic change of ACLs: its preview, its confirmation and its report.

use std::collections::BTreeSet;

use semel_client::{
    Admin,
    v1::{self, AclOperation, AclPatternType, AclPermission, AclResourceType},
};
use semel_metadata::acl::Acl;
use serde_json::{Value, json};

use super::rule;
use crate::{
    failure::Failure,
    global::Global,
    output::{Io, Table, many},
};

/// What a command asks for.
#[derive(Debug, Default)]
pub(super) struct Change {
    /// What these select goes, unless it is in `create`.
    pub(super) delete: Vec<v1::AclFilter>,
    pub(super) create: Vec<v1::Acl>,
    /// Whether it is an error if nothing goes.
    pub(super) must_delete: bool,
    pub(super) dry_run: bool,
}

impl Change {
    pub(super) async fn run(self, global: &Global, io: &mut Io) -> Result<(), Failure> {
        let Self { delete, mut create, must_delete, dry_run } = self;
        rule::sort(&mut create);
        // As the cluster would, and before it is asked what else would change.
        for acl in create.iter().flat_map(Acl::try_from) {
            acl.check_applies().map_err(|why| Failure::other(why.to_string()))?;
        }
        let admin = global.connect().await?.admin();
        let mut request = v1::AlterAclsRequest { delete, create, validate_only: dry_run };
        if !dry_run && io.needs_consent() && !request.delete.is_empty() {
            let preview =
                admin.alter_acls(v1::AlterAclsRequest { validate_only: true, ..request.clone() }).await?;
            if !preview.deleted.is_empty() {
                io.confirm(&actions(&preview))?;
            }
            // A rule that somebody adds meanwhile was not confirmed.
            request.delete = preview.deleted.into_iter().map(only).collect();
        }
        let changed = admin.alter_acls(request).await?;
        if must_delete && changed.deleted.is_empty() {
            return Err(Failure::advised(
                "there is no such rule",
                "list the rules with `semel acl list`; add --prefixed to match a prefixed rule, or --deny to match a deny rule",
            ));
        }
        warn_of_nested_prefixes(&admin, &changed, io).await;
        report(changed, dry_run, io)
    }
}

/// The Streams preset for `shop` covers the prefix `shop-`, and so the internal topics of another user's application `shop-2`.
async fn warn_of_nested_prefixes(admin: &Admin, changed: &v1::AlterAclsResponse, io: &mut Io) {
    let created: Vec<_> = changed.created.iter().filter(|acl| deletes_by_prefix(acl)).collect();
    if created.is_empty() {
        return;
    }
    let filter = v1::AclFilter { operation: AclOperation::Delete.into(), ..v1::AclFilter::default() };
    // The change has been made, so a failure here must not fail the command.
    let existing = admin.describe_acls(filter).await.unwrap_or_default();
    let mut warnings = BTreeSet::new();
    for other in existing.iter().filter(|acl| deletes_by_prefix(acl) && !changed.deleted.contains(acl)) {
        for &new in created.iter().filter(|new| new.principal != other.principal) {
            let (outer, inner) = if new.name.len() < other.name.len() { (new, other) } else { (other, new) };
            if inner.name != outer.name && inner.name.starts_with(&outer.name) {
                warnings.insert(format!(
                    "warning: {} can also delete the topics of {}, because the prefix {} covers {}",
                    outer.principal, inner.principal, outer.name, inner.name
                ));
            }
        }
    }
    for warning in warnings {
        io.tell_line(&warning);
    }
}

fn deletes_by_prefix(acl: &v1::Acl) -> bool {
    (acl.permission(), acl.operation(), acl.resource_type(), acl.pattern_type())
        == (AclPermission::Allow, AclOperation::Delete, AclResourceType::Topic, AclPatternType::Prefixed)
}

fn actions(preview: &v1::AlterAclsResponse) -> Vec<String> {
    let deletions = preview.deleted.iter().map(|acl| format!("remove the rule {}", rule::arguments(acl)));
    deletions
        .chain(preview.created.iter().map(|acl| format!("add the rule {}", rule::arguments(acl))))
        .collect()
}

/// The filter that selects this rule and no other.
fn only(acl: v1::Acl) -> v1::AclFilter {
    let v1::Acl { resource_type, name, pattern_type, principal, host, operation, permission } = acl;
    let (name, principal, host) = (Some(name), Some(principal), Some(host));
    v1::AclFilter { resource_type, name, pattern_type, principal, host, operation, permission }
}

fn report(changed: v1::AlterAclsResponse, dry_run: bool, io: &mut Io) -> Result<(), Failure> {
    let v1::AlterAclsResponse { mut created, mut deleted } = changed;
    rule::sort(&mut created);
    rule::sort(&mut deleted);
    if io.is_json {
        let [created, deleted] =
            [created, deleted].map(|acls| acls.iter().map(rule::json).collect::<Value>());
        return io.json(&json!({"created": created, "deleted": deleted, "dry_run": dry_run}));
    }
    if created.is_empty() && deleted.is_empty() {
        io.tell_line("nothing to change: the rules are already up to date");
        return Ok(());
    }
    let mut table = Table::new(&[&["CHANGE"][..], &rule::TITLES].concat());
    let [removal, addition] = if dry_run { ["would remove", "would add"] } else { ["removed", "added"] };
    for (change, acls) in [(removal, &deleted), (addition, &created)] {
        acls.iter().for_each(|acl| table.row([change.to_owned()].into_iter().chain(rule::cells(acl))));
    }
    io.print(&table.render())?;
    io.flush()?;
    io.tell_line(&if dry_run {
        "nothing was changed (--dry-run)".to_owned()
    } else {
        format!("{} added, {} removed", many(created.len() as i64, "rule"), deleted.len())
    });
    Ok(())
}
