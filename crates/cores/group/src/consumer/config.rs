//! The settings of KIP-848's protocol.

use super::assignor::Assignor;
use crate::config::{ConfigError, Membership};

/// `group.consumer.*`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// Sessions, heartbeats and size.
    pub members: Membership,
    /// `group.consumer.assignors`: the first is used by groups whose members don't ask for one. Not empty; uniform, range.
    pub assignors: Vec<Assignor>,
    /// `group.consumer.migration.policy`: bidirectional.
    pub migration: Migration,
}

/// Whether groups with members may change between the classic protocol and KIP-848's. Empty groups always may.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Migration {
    /// Never.
    Disabled,
    /// To KIP-848's protocol, with its first member.
    Upgrade,
    /// Back, when the last member of KIP-848's protocol has left.
    Downgrade,
    /// Both.
    Bidirectional,
}

impl Migration {
    /// All.
    pub const ALL: [Self; 4] = [Self::Disabled, Self::Upgrade, Self::Downgrade, Self::Bidirectional];

    /// As the configuration has it.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Disabled => "disabled",
            Self::Upgrade => "upgrade",
            Self::Downgrade => "downgrade",
            Self::Bidirectional => "bidirectional",
        }
    }

    /// By its name, in any case.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|policy| policy.name().eq_ignore_ascii_case(name))
    }

    pub(super) const fn upgrades(self) -> bool {
        matches!(self, Self::Upgrade | Self::Bidirectional)
    }

    pub(super) const fn downgrades(self) -> bool {
        matches!(self, Self::Downgrade | Self::Bidirectional)
    }
}

impl Default for Config {
    fn default() -> Self {
        Self {
            members: Membership::new("consumer", usize::MAX),
            assignors: Assignor::ALL.to_vec(),
            migration: Migration::Bidirectional,
        }
    }
}

impl Config {
    /// Errors: [`ConfigError`], naming the first setting that is wrong.
    pub fn validate(&self) -> Result<(), ConfigError> {
        if self.assignors.is_empty() {
            let expected = "at least one of uniform and range";
            return Err(ConfigError::OutOfRange { name: "group.consumer.assignors".to_owned(), expected });
        }
        self.members.validate()
    }
}
