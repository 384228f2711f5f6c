//! Whether ACLs are in force, and by which settings. It follows from the image alone, so that all nodes decide alike.

use std::{net::IpAddr, sync::Arc};

use crate::{
    ClusterImage,
    acl::{Acls, Operation, Policy, Resource, Subject},
    config::{
        FileOwner, StaticConfigs,
        broker::{ALLOW_EVERYONE_IF_NO_ACL_FOUND, AUTHORIZER_CLASS_NAME, SEMEL_ACL_MODE, SUPER_USERS},
        resolve::given,
    },
};

/// The settings of a cluster that has an authorizer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccessControl {
    /// What decisions depend on beside the ACLs.
    pub policy: Policy,
    /// False while denials are only logged (`semel.acl.mode=log`).
    pub is_enforced: bool,
}

impl AccessControl {
    /// By one node's file alone; `None` if that has no authorizer.
    #[must_use]
    pub fn of_file(file: &StaticConfigs) -> Option<Self> {
        Self::resolve(&ClusterImage::new(), Some(file))
    }

    fn resolve(image: &ClusterImage, own: Option<&StaticConfigs>) -> Option<Self> {
        let (node, name) = (FileOwner::Controller, AUTHORIZER_CLASS_NAME.name());
        // Any file turns it on: one that says nothing, or is empty there, must not open the cluster.
        let mut classes = image
            .files()
            .filter_map(|(_, file)| file.get(name).map(|class| &**class))
            .chain(own.and_then(|file| file.get(name)).map(String::as_str));
        classes.find(|class| !class.trim().is_empty())?;
        Some(Self {
            policy: Policy::new(
                &given(image, node, own, SUPER_USERS).unwrap_or_default(),
                given(image, node, own, ALLOW_EVERYONE_IF_NO_ACL_FOUND).unwrap_or(false),
            ),
            is_enforced: given(image, node, own, SEMEL_ACL_MODE).is_none_or(|mode| mode != "log"),
        })
    }
}

/// On whose behalf a core looks at the cluster's topics.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Viewer {
    /// No ACL applies.
    Node,
    /// A client.
    User {
        /// As it has logged in.
        name: Arc<str>,
        /// Its address.
        host: Option<IpAddr>,
    },
}

impl Viewer {
    /// Whether it may learn of a topic.
    #[must_use]
    pub fn sees(&self, image: &ClusterImage, topic: &str) -> bool {
        let (Self::User { name, host }, Some(access)) = (self, &image.access) else { return true };
        let subject = Subject { user: name, host: *host };
        !access.is_enforced
            || image
                .acls
                .decide(&access.policy, subject, Operation::Describe, Resource::topic(topic))
                .allows()
    }
}

impl ClusterImage {
    /// `None` without an authorizer: everybody may do everything.
    #[must_use]
    pub const fn access_control(&self) -> Option<&Arc<AccessControl>> {
        self.access.as_ref()
    }

    /// The ACLs, in force or not.
    #[must_use]
    pub const fn acls(&self) -> &Acls {
        &self.acls
    }

    pub(crate) fn resolve_access(&mut self) {
        let access = AccessControl::resolve(self, None);
        // Readers tell a change by the pointer.
        if access.as_ref() != self.access.as_deref() {
            self.access = access.map(Arc::new);
        }
    }
}

#[cfg(test)]
mod tests {
    use semel_model::MetadataIndex;

    use super::*;
    use crate::{ConfigResource, CoordinatorKind, Record, config::broker::STANDARD_AUTHORIZER};

    #[test]
    fn any_file_turns_acls_on_and_the_mode_changes_while_running() {
        let mut image = ClusterImage::new();
        let mut apply = |record| {
            image.apply(MetadataIndex(1), &record);
            image.access_control().map(|access| (access.is_enforced, access.policy.super_users.len()))
        };
        let file = |owner, pairs: &[(&str, &str)]| Record::FileSettings {
            owner,
            settings: pairs
                .iter()
                .map(|(name, value)| (Arc::<str>::from(*name), Arc::<str>::from(*value)))
                .collect(),
        };
        let other = FileOwner::Coordinator(CoordinatorKind::Group);
        assert_eq!(
            apply(file(
                FileOwner::Controller,
                &[("authorizer.class.name", ""), ("super.users", "User:a;User:b")]
            )),
            None
        );
        assert_eq!(apply(file(other, &[("authorizer.class.name", STANDARD_AUTHORIZER)])), Some((true, 2)));
        let (resource, key, value) = (ConfigResource::Cluster, "semel.acl.mode".into(), Some("log".into()));
        assert_eq!(apply(Record::ConfigChange { resource, key, value }), Some((false, 2)));
        assert_eq!(apply(file(other, &[])), None);
    }
}
