//! Which resource's ACLs govern a subject.

use semel_model::TopicName;

/// What a request does to a subject or to the registry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// Reading schemas.
    Read,
    /// Registering schemas.
    Write,
    /// Deleting versions.
    Delete,
    /// Reading the configuration or the mode.
    ReadConfig,
    /// Changing the configuration or the mode.
    WriteConfig,
}

/// The resource whose ACLs apply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resource<'a> {
    /// Topic `T`, for the subjects `T-key` and `T-value`.
    Topic(&'a str),
    /// The cluster, for other subjects and for the registry as a whole.
    Cluster,
}

/// The caller's rights.
pub trait Rights {
    /// This also filters lists, so it must not log a denial.
    fn allows(&self, access: Access, resource: Resource<'_>) -> bool;
}

/// Rights that allow everything.
#[derive(Clone, Copy, Debug)]
pub struct Unrestricted;

/// The right that a refused request lacked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Denial {
    /// What was attempted.
    pub access: Access,
    /// The topic, or `None` for the cluster.
    pub topic: Option<String>,
}

impl Rights for Unrestricted {
    fn allows(&self, _: Access, _: Resource<'_>) -> bool {
        true
    }
}

impl<'a> Resource<'a> {
    pub(crate) fn of(subject: Option<&'a str>) -> Self {
        let topic =
            subject.and_then(|name| name.strip_suffix("-key").or_else(|| name.strip_suffix("-value")));
        topic.filter(|topic| TopicName::new(topic).is_ok()).map_or(Self::Cluster, Self::Topic)
    }
}

impl Denial {
    pub(crate) fn new(access: Access, subject: Option<&str>) -> Self {
        match Resource::of(subject) {
            Resource::Topic(topic) => Self { access, topic: Some(topic.to_owned()) },
            Resource::Cluster => Self { access, topic: None },
        }
    }
}

impl std::fmt::Display for Denial {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let operation = match (self.access, &self.topic) {
            (Access::Read | Access::ReadConfig, _) => "Describe",
            (Access::Write, Some(_)) => "Write",
            (Access::Delete, Some(_)) => "Delete",
            (Access::Write | Access::Delete, None) => "Alter",
            (Access::WriteConfig, _) => "AlterConfigs",
        };
        match &self.topic {
            Some(topic) => write!(f, "{operation} on topic '{topic}'"),
            None => write!(f, "{operation} on the cluster"),
        }
    }
}
