//! The enumerations of an ACL, with Kafka's numbers and names.

use std::fmt;

macro_rules! kinds {
    ($(#[$doc:meta])* $kind:ident { $($variant:ident = $code:literal $name:literal,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum $kind {
            $(#[doc = concat!("`", $name, "`.")] $variant = $code,)*
        }

        impl $kind {
            /// Every value.
            pub const VALUES: &[Self] = &[$(Self::$variant),*];

            /// By its number in Kafka's protocol.
            #[must_use]
            pub fn of(code: i32) -> Option<Self> {
                Self::VALUES.iter().copied().find(|value| *value as i32 == code)
            }
        }

        impl fmt::Display for $kind {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(match self { $(Self::$variant => $name),* })
            }
        }
    };
}

kinds! {
    /// A kind of resource.
    ResourceType {
        Topic = 2 "topic",
        Group = 3 "group",
        Cluster = 4 "cluster",
        TransactionalId = 5 "transactional id",
        DelegationToken = 6 "delegation token",
        User = 7 "user",
    }
}

kinds! {
    /// How a pattern's name is compared with a resource's.
    PatternType {
        Literal = 3 "literal",
        Prefixed = 4 "prefixed",
    }
}

kinds! {
    /// Something that is done to a resource.
    Operation {
        All = 2 "ALL",
        Read = 3 "READ",
        Write = 4 "WRITE",
        Create = 5 "CREATE",
        Delete = 6 "DELETE",
        Alter = 7 "ALTER",
        Describe = 8 "DESCRIBE",
        ClusterAction = 9 "CLUSTER_ACTION",
        DescribeConfigs = 10 "DESCRIBE_CONFIGS",
        AlterConfigs = 11 "ALTER_CONFIGS",
        IdempotentWrite = 12 "IDEMPOTENT_WRITE",
        CreateTokens = 13 "CREATE_TOKENS",
        DescribeTokens = 14 "DESCRIBE_TOKENS",
        TwoPhaseCommit = 15 "TWO_PHASE_COMMIT",
    }
}

kinds! {
    /// Whether an ACL allows or denies.
    Permission {
        Deny = 2 "DENY",
        Allow = 3 "ALLOW",
    }
}

impl ResourceType {
    /// The operations that the `authorized operations` of a response are chosen from.
    #[must_use]
    pub const fn operations(self) -> &'static [Operation] {
        use Operation::*;
        match self {
            Self::Topic => &[Read, Write, Create, Describe, Delete, Alter, DescribeConfigs, AlterConfigs],
            Self::Group => &[Read, Describe, Delete, DescribeConfigs, AlterConfigs],
            Self::Cluster => {
                &[Create, ClusterAction, DescribeConfigs, AlterConfigs, IdempotentWrite, Alter, Describe]
            }
            Self::TransactionalId => &[Describe, Write, TwoPhaseCommit],
            Self::DelegationToken => &[Describe],
            Self::User => &[CreateTokens, DescribeTokens],
        }
    }
}

impl Operation {
    /// Whether who is allowed this is thereby allowed `asked`.
    pub(crate) fn implies(self, asked: Self) -> bool {
        self == asked
            || matches!(
                (self, asked),
                (Self::All, _)
                    | (Self::Read | Self::Write | Self::Delete | Self::Alter, Self::Describe)
                    | (Self::AlterConfigs, Self::DescribeConfigs)
            )
    }
}
