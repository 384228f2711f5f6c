//! The rights of the mirror's user, and the source's ACLs, users and quotas.

use std::collections::BTreeSet;

use semel_kafka_wire::{
    ApiKey,
    messages::{DescribeClientQuotasRequest, DescribeUserScramCredentialsRequest},
};
use semel_metadata::acl::{Operation, ResourceType, USER};
use semel_mirror::catalog::{
    acls::{covered, is_fence},
    findings::{
        Findings,
        Severity::{Blocker, Note, Warning},
    },
};

use super::{Check, LACKS_READ, refused};
use crate::{
    catalog::{acls, ask, coordinators::unless, source_acls},
    kafka_client::To,
};

impl Check<'_> {
    pub(super) async fn rights(&self) -> Result<Findings, String> {
        let mut found = Findings::default();
        let has_markers = self.source().supports(ApiKey::WriteTxnMarkers, 0).await?;
        if !has_markers {
            found.add(Warning, "no_way_back", "the source lacks the WriteTxnMarkers request, which a rollback needs to keep offsets the same");
        }
        if !self.source().supports(ApiKey::Metadata, 8).await? {
            return Ok(found);
        }
        let response = source_acls::authorized_operations(self.cluster, None).await?;
        let lacks = |operations: i32, operation: Operation| {
            operations != i32::MIN && operations & (1 << operation as i32) == 0
        };
        let lacks_on_cluster = |operation| lacks(response.cluster_authorized_operations, operation);
        let mut needed = BTreeSet::new();
        for topic in &response.topics {
            let Some(name) = topic.name.as_deref().filter(|name| self.topics.contains(name)) else {
                continue;
            };
            // A topic that is listed can be described, so 0 is from a product that does not fill in the field.
            let lacks = |operation| {
                topic.topic_authorized_operations != 0 && lacks(topic.topic_authorized_operations, operation)
            };
            found.about(Blocker, "missing_right", LACKS_READ, lacks(Operation::Read).then_some(name));
            needed.extend(lacks(Operation::Write).then_some("WRITE on the topics"));
        }
        if lacks_on_cluster(Operation::Describe) {
            found.add(Warning, "groups_hidden", "the mirror's user lacks DESCRIBE on the cluster, so groups that it may not describe are left out without a warning");
        }
        if lacks_on_cluster(Operation::Alter) && lacks_on_cluster(Operation::ClusterAction) {
            needed.insert("ALTER or CLUSTER_ACTION on the cluster");
        }
        if has_markers {
            found.about(
                Note,
                "rollback_rights",
                "for a rollback, the mirror's user will need these rights",
                needed,
            );
        }
        Ok(found)
    }

    pub(super) async fn acls(&self, found: &mut Findings) {
        if self.spec.skip_acls {
            return;
        }
        let source = match source_acls::read(self.cluster).await {
            Ok(source) => source,
            Err(why) => return found.add(Blocker, "acls_unreadable", &why),
        };
        let copies =
            match acls::copies(self.node, self.cluster, &source, self.selection, self.topics.clone()).await {
                Ok(copies) => copies,
                Err(why) => return found.add(Warning, "acls_unreadable", &why),
            };
        for acl in source.iter().filter(|acl| copies.binary_search(acl).is_err()) {
            let (kind, text) = match acl.pattern.kind {
                ResourceType::Cluster => {
                    ("cluster_acls", "rights on the cluster are not copied for these principals")
                }
                ResourceType::Topic if covered(&acl.pattern, &self.topics).next().is_some() => (
                    "acls_narrowed",
                    "wildcard or prefix ACLs are copied as one ACL for each mirrored topic, and will not cover new topics, for these principals",
                ),
                _ => continue,
            };
            if is_fence(acl) {
                found.about(
                    Note,
                    "source_fenced",
                    "a DENY of WRITE for User:* is not copied, so the cutover makes these topics writable",
                    covered(&acl.pattern, &self.topics),
                );
            } else {
                found.about(Note, kind, text, [&acl.entry.principal]);
            }
        }
        let foreign =
            copies.iter().map(|acl| &acl.entry.principal).filter(|principal| !principal.starts_with(USER));
        found.about(
            Warning,
            "acl_principals",
            "Semel has only principals of the type User, so the ACLs of these apply to nobody",
            foreign,
        );
        let principals = copies.iter().map(|acl| &acl.entry.principal);
        found.about(
            Warning,
            "acl_account_ids",
            "these principals look like Confluent Cloud's account ids, while clients log in with API keys: give them the same names here, or add ACLs for their new names",
            principals.filter(|principal| is_account_id(principal)),
        );
        match self.image.access_control().filter(|access| access.is_enforced) {
            None if !copies.is_empty() => {
                found.add(Warning, "acls_not_enforced", "the source has ACLs, and this cluster does not enforce any, so everyone can read the copies: see authorizer.class.name and semel.acl.mode");
            }
            Some(_) if copies.is_empty() => {
                found.add(Note, "no_acls", "this cluster enforces ACLs, and the source has none for these topics: create those that applications need");
            }
            _ => {}
        }
    }

    pub(super) async fn users(&self) -> Result<Findings, String> {
        let mut found = Findings::default();
        if self.source().supports(ApiKey::DescribeUserScramCredentials, 0).await? {
            // Empty means all, as null does. Kafka never responds to a null that it refuses.
            let request = DescribeUserScramCredentialsRequest { users: Some(Vec::new()) };
            let response = ask(self.cluster, To::Any, 0..=0, request).await?;
            let users =
                unless(response.error_code, response.results).map_err(|code| refused(code, "DESCRIBE"))?;
            let missing = users
                .iter()
                .map(|one| one.user.as_str())
                .filter(|user| self.image.user_configs(user).is_empty());
            found.about(
                Warning,
                "scram_users",
                "passwords cannot be copied, and these SCRAM users do not exist in this cluster",
                missing,
            );
        }
        Ok(found)
    }

    pub(super) async fn quotas(&self) -> Result<Findings, String> {
        let mut found = Findings::default();
        if self.source().supports(ApiKey::DescribeClientQuotas, 0).await? {
            let response = ask(self.cluster, To::Any, 0..=1, DescribeClientQuotasRequest::default()).await?;
            let entries = unless(response.error_code, response.entries)
                .map_err(|code| refused(code, "DESCRIBE_CONFIGS"))?;
            let entities = entries.iter().flatten().flat_map(|entry| &entry.entity);
            let names = entities.map(|one| {
                format!("{} {}", one.entity_type, one.entity_name.as_deref().unwrap_or("<default>"))
            });
            found.about(Note, "quotas", "the source's quotas are not copied", names);
        }
        Ok(found)
    }
}

/// Such as `User:123456`, `User:sa-x1y2z3` or `User:u-x1y2z3`.
fn is_account_id(principal: &str) -> bool {
    let name = principal.strip_prefix(USER).unwrap_or_default();
    let id = ["sa-", "u-", "pool-"].iter().find_map(|prefix| name.strip_prefix(prefix));
    name.parse::<u64>().is_ok()
        || id.is_some_and(|id| (4..=8).contains(&id.len()) && id.contains(|one: char| one.is_ascii_digit()))
}
