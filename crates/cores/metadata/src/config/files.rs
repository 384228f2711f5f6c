//! The cluster-wide settings in nodes' files, as the controllers record them for the roles that decide by them.

use std::fmt;

use semel_model::BrokerId;

use super::{Role, Scope, Support, broker::ADVERTISED_LISTENERS, broker_setting};
use crate::{ClusterImage, Configs, CoordinatorKind};

/// In bytes, as for a value that is set at run time.
const VALUE_LENGTH_MAX: usize = i16::MAX as usize;

/// The node whose file it is. The order is that in which files count where several give a setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FileOwner {
    /// A registered broker, running or not.
    Broker(BrokerId),
    /// The controllers together. Where their files differ, the leader's comes first.
    Controller,
    /// The coordinator of this kind that joined last. Its settings outlast it, so that none lapses while all of them restart.
    Coordinator(CoordinatorKind),
}

impl FileOwner {
    /// The owner's role.
    #[must_use]
    pub const fn role(self) -> Role {
        match self {
            Self::Broker(_) => Role::Broker,
            Self::Controller => Role::Controller,
            Self::Coordinator(CoordinatorKind::Group) => Role::GroupCoordinator,
            Self::Coordinator(CoordinatorKind::Transaction) => Role::TransactionCoordinator,
        }
    }
}

impl fmt::Display for FileOwner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Broker(id) => write!(f, "broker {id}"),
            Self::Controller | Self::Coordinator(_) => self.role().fmt(f),
        }
    }
}

/// Those of a file's settings that are known, act, and are cluster-wide; and a broker's `advertised.listeners`, which the other
/// brokers tell their clients.
pub fn cluster_wide<'a>(
    file: impl IntoIterator<Item = (&'a String, &'a String)>,
) -> impl Iterator<Item = (String, String)> {
    let is_shared = |(name, value): &(&String, &String)| {
        let acts = broker_setting(name)
            .is_some_and(|one| one.scope == Scope::Cluster && one.support == Support::Acts);
        value.len() <= VALUE_LENGTH_MAX && (acts || *name == ADVERTISED_LISTENERS.name())
    };
    file.into_iter().filter(is_shared).map(|(name, value)| (name.clone(), value.clone()))
}

impl ClusterImage {
    /// The cluster-wide settings in a node's file. `None`: it never had any.
    #[must_use]
    pub fn file(&self, owner: FileOwner) -> Option<&Configs> {
        self.files.get(&owner)
    }

    /// Every file that has had cluster-wide settings, in the order of their owners.
    pub fn files(&self) -> impl Iterator<Item = (FileOwner, &Configs)> {
        self.files.iter().map(|(owner, settings)| (*owner, settings))
    }
}
