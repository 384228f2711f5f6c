//! Rights on the names that Semel itself uses for all tenants: those of `semel dlq replay`, and of Publish and Subscribe.
//!
//! All replays of a topic, by any user and any release, must share one transactional id, or they would not fence each other, and must
//! find their progress in one group. These are `semel-dlq-TOPIC` and `semel-dlq`, which a tenant's prefix does not cover. So rights on
//! `TOPIC:semel-dlq` count for them.

use semel_metadata::acl::{Operation, PatternType, Resource, ResourceType};

use super::{ClientRules, Denied, Rights, Verdict};

const RESERVED_PREFIX: &str = "semel-";
const MESSAGING_PREFIX: &str = "semel-messaging.";
const GROUP: &str = "semel-dlq";
const ID_PREFIX: &str = "semel-dlq-";
const ALIAS_SUFFIX: &str = ":semel-dlq";

impl Rights {
    /// Whether `resource` is a group of replays, and the client may read its dead-letter topic and all `topics` that it asks about.
    /// It may then see the progress without DESCRIBE, or it would repeat what other users replayed.
    pub fn sees_replay<'a>(&self, resource: Resource<'a>, topics: impl IntoIterator<Item = &'a str>) -> bool {
        let topic = resource.name.strip_suffix(ALIAS_SUFFIX);
        resource.kind == ResourceType::Group
            && (topic.is_some() || resource.name == GROUP)
            && topic
                .into_iter()
                .chain(topics)
                .all(|topic| self.permits(Operation::Read, Resource::topic(topic)))
    }

    /// READ on a group, to commit offsets of `topics` in a transaction. A replay needs it only on the alias of its own topic.
    pub fn require_group_in_transaction<'a>(
        &self,
        group: &str,
        transactional_id: &str,
        topics: impl IntoIterator<Item = &'a str>,
    ) -> Result<(), Denied> {
        let resource = Resource::group(group);
        match (&self.0, transactional_id.strip_prefix(ID_PREFIX)) {
            (Some(own), Some(topic))
                if group == GROUP
                    && topics.into_iter().all(|named| named == topic)
                    && own.rules().decide_by_alias(Operation::Read, resource, topic).allows() =>
            {
                Ok(())
            }
            _ => self.require(Operation::Read, resource),
        }
    }
}

impl ClientRules<'_> {
    /// `None` unless `resource` has one of these names.
    pub(super) fn decide_reserved<'r>(
        self,
        operation: Operation,
        resource: Resource<'r>,
    ) -> Option<Verdict<'r>> {
        match resource.kind {
            ResourceType::Group if resource.name == GROUP => {}
            ResourceType::TransactionalId if resource.name.starts_with(MESSAGING_PREFIX) => {}
            ResourceType::TransactionalId => {
                let topic = resource.name.strip_prefix(ID_PREFIX)?;
                // A right on the prefix `semel-dlq-` must not fence the replays of other tenants.
                let on_topic = (operation == Operation::Write)
                    .then(|| self.decide_by_acls(Operation::Describe, Resource::topic(topic)));
                let denial = on_topic.filter(|verdict| !verdict.allows());
                return Some(denial.unwrap_or_else(|| self.decide_by_alias(operation, resource, topic)));
            }
            _ => return None,
        }
        let verdict = self.decide_by_acls(operation, resource);
        // A tenant's prefix, such as `se`, covers them by accident.
        let accident = verdict.rule().filter(|acl| {
            verdict.allows()
                && acl.pattern.pattern_type == PatternType::Prefixed
                && acl.pattern.name.len() < RESERVED_PREFIX.len()
        });
        Some(accident.cloned().map_or(verdict, Verdict::ShortPrefix))
    }

    /// A rule about the name itself decides first.
    fn decide_by_alias<'r>(self, operation: Operation, resource: Resource<'r>, topic: &str) -> Verdict<'r> {
        let (verdict, alias) = (self.decide_by_acls(operation, resource), format!("{topic}{ALIAS_SUFFIX}"));
        // Only a rule counts: that no ACL mentions the alias must not open a name that ACLs protect.
        if matches!(verdict, Verdict::Missing(..))
            && let Verdict::Rule(acl) =
                self.decide_by_acls(operation, Resource { kind: resource.kind, name: &alias })
        {
            return Verdict::Rule(acl);
        }
        verdict
    }
}
