//! Who answers for a share group's dead letters.
//!
//! Brokers write them, so the right to configure a group would otherwise be enough to write to a topic, to create one, and to have
//! records copied to where one may read them. So the user who changes these settings is stored with them, and that user's ACLs
//! apply to each letter.

use semel_broker_replicas::Failure;
use semel_metadata::{
    acl::{Operation as Right, Resource as Guarded},
    config::{
        dead_letters::topic_of,
        group::{
            ERRORS_DEADLETTERQUEUE_COPY_RECORD_ENABLE as COPY, ERRORS_DEADLETTERQUEUE_TOPIC_NAME as TOPIC,
            SEMEL_DEADLETTERQUEUE_OWNER as OWNER,
        },
    },
    group_notes::{DeadLetterOwner, GroupNote},
};
use semel_node::access::Rights;
use semel_proto::{
    internal::v1::alter_configs_request::Resource,
    v1::{
        ResourceType,
        alter_configs_request::{Change, change::Operation},
    },
};

use super::Admin;
use crate::context::RequestContext;

impl Admin {
    /// If a request changes a group's dead-letter settings, adds the change that makes its sender their owner, in place of any
    /// owner that it names.
    ///
    /// Errors: TOPIC_AUTHORIZATION_FAILED if the sender may not write to the dead-letter topic.
    pub(super) fn own_dead_letters(
        &self,
        context: &RequestContext,
        rights: &Rights,
        resource: &mut Resource,
    ) -> Result<(), Failure> {
        let change_of = |name| resource.changes.iter().find(|change| change.name == name);
        if resource.r#type() != ResourceType::Group
            || [TOPIC.name(), COPY.name(), OWNER.name()].into_iter().all(|name| change_of(name).is_none())
        {
            return Ok(());
        }
        let image = self.membership.metadata.image();
        let named = change_of(TOPIC.name())
            .map(|change| if change.operation() == Operation::Delete { "" } else { change.value.trim() });
        let topic = named.or_else(|| topic_of(&image, &resource.name).filter(|_| !resource.replace));
        if let Some(topic) = topic.filter(|topic| !topic.is_empty()) {
            rights.require(Right::Write, Guarded::topic(topic))?;
        }
        // Only the request itself can tell that no topic is left: this broker's metadata may be behind.
        let (operation, value) = if rights.is_limited() && named != Some("") {
            let owner = DeadLetterOwner {
                user: context.principal.to_string(),
                host: context.host.map(|host| host.ip()),
            };
            (Operation::Set, GroupNote::DeadLetterOwner(Some(owner)).to_string())
        } else {
            (Operation::Delete, String::new())
        };
        resource.changes.retain(|change| change.name != OWNER.name());
        resource.changes.push(Change { name: OWNER.name().to_owned(), operation: operation.into(), value });
        Ok(())
    }
}
