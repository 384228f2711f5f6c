//! Configuration changes of topics, brokers, groups, users, quotas and client metrics, entry by entry or as a whole (KIP-339).

use std::{collections::BTreeSet, sync::Arc};

use semel_metadata::{
    ClusterImage, ConfigResource, Configs, Record,
    config::{
        ConfigDef, FileOwner, InvalidConfig, Kind, Support,
        broker::{SEMEL_BACKUP_INTERVAL_MS, SEMEL_OBJECT_STORE_URL},
        broker_def, broker_setting, client_metrics, dead_letters,
        group::ERRORS_DEADLETTERQUEUE_TOPIC_NAME,
        group_setting, quota, split_list,
        topic::CLEANUP_POLICY,
        topic_def,
        validate::{canonical_broker, canonical_group, canonical_topic},
        validate_topic_together, validation_turned_off,
    },
};
use semel_model::{BrokerId, MetadataIndex, TopicName};
use semel_rsm::{Ctx, Outcome};
use semel_sasl::{Credential, Mechanism};

use crate::{
    election::{reelect_all, reelect_topic},
    error::Error,
    machine::{Changes, Control, Reply},
    ops::{mirrors, repeated},
};

/// In bytes, as in Kafka.
pub(crate) const CONFIG_VALUE_LENGTH_MAX: usize = i16::MAX as usize;

/// Resources to configure: each succeeds or fails on its own and as a whole.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AlterConfigs {
    /// No resource twice.
    pub resources: Vec<AlterResource>,
    /// Only check.
    pub validate_only: bool,
}

/// What is to become of one resource's configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AlterResource {
    /// Which.
    pub resource: ResourceRef,
    /// By name; no name twice.
    pub changes: Vec<(String, ConfigOperation)>,
    /// `changes` are the whole configuration: what they do not name goes back to its default.
    pub replace: bool,
}

/// A resource as it is asked for.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ResourceRef {
    /// A topic's name.
    Topic(String),
    /// A broker's id as text; empty is every broker.
    Broker(String),
    /// A group's id.
    Group(String),
    /// A user's name.
    User(String),
    /// The text of a [`quota::Entity`].
    Quota(String),
    /// The name of a subscription to clients' metrics.
    ClientMetrics(String),
}

/// A change of one entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConfigOperation {
    /// Give it a value.
    Set(String),
    /// Back to the default.
    Delete,
    /// Add entries to a list, those that are not in it.
    Append(String),
    /// Take entries out of a list.
    Subtract(String),
}

/// What became of each resource, in the order asked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AlteredConfigs {
    /// By resource.
    pub results: Vec<(ResourceRef, Result<(), Error>)>,
    /// A node that has applied this has the changes.
    pub index: MetadataIndex,
}

impl Control {
    pub(crate) fn alter_configs(&self, ctx: &Ctx, request: &AlterConfigs) -> Result<Outcome<Self>, Error> {
        let mut changes = Changes::on(self, ctx);
        let mut results = Vec::with_capacity(request.resources.len());
        let twice = super::all_repeated(request.resources.iter().map(|asked| &asked.resource));
        for asked in &request.resources {
            let result = if twice.contains(&asked.resource) {
                Err(Error::InvalidRequest("a resource is in the request twice".to_owned()))
            } else {
                alter(&mut changes, asked, false)
            };
            results.push((asked.resource.clone(), result));
        }
        let index = if request.validate_only { self.image.index() } else { changes.index() };
        let reply = Reply::AlteredConfigs(AlteredConfigs { results, index });
        Ok(changes.finish(request.validate_only, reply))
    }
}

pub(crate) fn alter(
    changes: &mut Changes<'_>,
    asked: &AlterResource,
    is_from_mirror: bool,
) -> Result<(), Error> {
    if let Some(name) = repeated(asked.changes.iter().map(|(name, _)| name)) {
        return Err(Error::InvalidRequest(format!("configuration {name} is given twice")));
    }
    let resource = find(changes, &asked.resource)?;
    let now = match &resource {
        ConfigResource::Topic(name) => changes.image().topic_configs(name.as_str()).clone(),
        ConfigResource::Broker(id) => changes.image().broker_configs(*id).clone(),
        ConfigResource::Cluster => changes.image().cluster_configs().clone(),
        ConfigResource::Group(id) => changes.image().group_configs_with_notes(id),
        ConfigResource::User(name) => changes.image().user_configs(name).clone(),
        ConfigResource::Quota(entity) => changes.image().quota(entity).clone(),
        ConfigResource::AddressQuota(address) => changes.image().address_quota(*address).clone(),
        ConfigResource::ClientMetrics(name) => changes.image().client_metrics(name).clone(),
    };
    let mut next = if asked.replace { Configs::new() } else { now.clone() };
    for (name, operation) in &asked.changes {
        if let (ConfigResource::Topic(_), ConfigOperation::Set(value)) = (&resource, operation)
            && let Some((own, off)) = validation_turned_off(name, value)
        {
            if asked.changes.iter().all(|(given, _)| given != own) {
                next.insert(own.into(), off.into());
            }
            continue;
        }
        match value(&resource, name, operation, now.get(name.as_str()))? {
            Some(value) => {
                let value = canonical(&resource, name, value)?;
                check_supported(changes.image(), name, &value)?;
                next.insert(name.as_str().into(), value.into());
            }
            None => drop(next.remove(name.as_str())),
        }
    }
    if let ConfigResource::Topic(topic) = &resource {
        let policy = CLEANUP_POLICY.name();
        if !is_from_mirror && now.get(policy) != next.get(policy) {
            mirrors::check_is_writable(changes.image(), topic.as_str(), policy)?;
        }
        validate_topic_together(|name| next.get(name).map(|value| &**value))?;
        super::tiers::check_settings(changes.image(), topic, &next)?;
    }
    if matches!(resource, ConfigResource::ClientMetrics(_)) && now.is_empty() && !next.is_empty() {
        check_new_subscription(changes.image())?;
    }
    let gone = now.keys().filter(|key| !next.contains_key(*key)).map(|key| (key, None));
    let set = next.iter().filter(|(key, value)| now.get(*key) != Some(*value));
    let differing: Vec<(Arc<str>, Option<Arc<str>>)> = gone
        .chain(set.map(|(key, value)| (key, Some(value))))
        .map(|(key, value)| (Arc::clone(key), value.cloned()))
        .collect();
    // These decide who may lead. The ELR must be right in the same batch: with a smaller minimum the high watermark moves
    // on, and who is not in sync has no longer all that is committed.
    let may_elect = differing
        .iter()
        .any(|(key, _)| matches!(&**key, "unclean.leader.election.enable" | "min.insync.replicas"));
    for (key, value) in differing {
        changes.push(Record::ConfigChange { resource: resource.clone(), key, value });
    }
    if let ConfigResource::Topic(name) = &resource {
        mirrors::note_compaction(changes, name.as_str());
    }
    match &resource {
        ConfigResource::Topic(name) if may_elect => reelect_topic(changes, name.as_str()),
        ConfigResource::Broker(_) | ConfigResource::Cluster if may_elect => reelect_all(changes),
        ConfigResource::Topic(_)
        | ConfigResource::Broker(_)
        | ConfigResource::Cluster
        | ConfigResource::Group(_)
        | ConfigResource::User(_)
        | ConfigResource::Quota(_)
        | ConfigResource::AddressQuota(_)
        | ConfigResource::ClientMetrics(_) => {}
    }
    Ok(())
}

fn check_new_subscription(image: &ClusterImage) -> Result<(), Error> {
    let count = image.client_metrics_subscriptions().len();
    if count >= client_metrics::SUBSCRIPTIONS_MAX {
        return Err(Error::InvalidRequest(format!(
            "the cluster has {count} subscriptions to client metrics, which is the limit: delete one"
        )));
    }
    Ok(())
}

/// Errors: [`Error::InvalidConfig`] for a setting that needs an object store or a feature that the cluster lacks.
pub(crate) fn check_supported(image: &ClusterImage, name: &str, value: &str) -> Result<(), Error> {
    let enables_backups = name == SEMEL_BACKUP_INTERVAL_MS.name() && value != "0";
    let url = SEMEL_OBJECT_STORE_URL.name();
    let has_store = |id| {
        image.file(FileOwner::Broker(id)).and_then(|file| file.get(url)).is_some_and(|url| !url.is_empty())
    };
    if enables_backups && let Some(broker) = image.alive_brokers().find(|broker| !has_store(broker.id)) {
        return Err(Error::InvalidConfig(format!(
            "{name} needs an object store, and broker {} has no {url}",
            broker.id
        )));
    }
    if name == ERRORS_DEADLETTERQUEUE_TOPIC_NAME.name()
        && !value.is_empty()
        && !dead_letters::are_enabled(image)
    {
        return Err(Error::InvalidConfig(format!(
            "{name} needs share.version {level}: run semel cluster features --set share.version={level}",
            level = dead_letters::SHARE_LEVEL
        )));
    }
    Ok(())
}

fn find(changes: &Changes<'_>, resource: &ResourceRef) -> Result<ConfigResource, Error> {
    match resource {
        ResourceRef::Topic(name) if name.is_empty() => {
            Err(Error::InvalidRequest("the topic's name is empty".to_owned()))
        }
        ResourceRef::Topic(name) => {
            let name = TopicName::new(name)?;
            if changes.image().topic_by_name(name.as_str()).is_none() {
                return Err(Error::UnknownTopicOrPartition(format!("there is no topic '{name}'")));
            }
            Ok(ConfigResource::Topic(name))
        }
        ResourceRef::Group(name)
        | ResourceRef::User(name)
        | ResourceRef::Quota(name)
        | ResourceRef::ClientMetrics(name)
            if !(1..=CONFIG_VALUE_LENGTH_MAX).contains(&name.len()) =>
        {
            Err(Error::InvalidRequest("the name is empty or too long".to_owned()))
        }
        ResourceRef::Group(id) => Ok(ConfigResource::Group(id.as_str().into())),
        ResourceRef::ClientMetrics(name) => Ok(ConfigResource::ClientMetrics(name.as_str().into())),
        ResourceRef::User(name) => Ok(ConfigResource::User(name.as_str().into())),
        ResourceRef::Quota(text) if let Some(address) = quota::Address::parse(text) => {
            Ok(ConfigResource::AddressQuota(address))
        }
        ResourceRef::Quota(text) => quota::Entity::parse(text).map(ConfigResource::Quota).ok_or_else(|| {
            Error::InvalidRequest(format!(
                "'{text}' is not users/NAME, clients/NAME, users/NAME/clients/NAME or ips/ADDRESS"
            ))
        }),
        ResourceRef::Broker(name) if name.is_empty() => Ok(ConfigResource::Cluster),
        ResourceRef::Broker(name) => {
            let id = name
                .parse()
                .map(BrokerId)
                .map_err(|_| Error::InvalidRequest(format!("'{name}' is not a broker id")))?;
            if changes.image().broker(id).is_none() {
                return Err(Error::BrokerIdNotRegistered(format!("there is no broker {id}")));
            }
            Ok(ConfigResource::Broker(id))
        }
    }
}

fn definition(resource: &ConfigResource, name: &str) -> Option<&'static ConfigDef> {
    match resource {
        ConfigResource::Topic(_) => topic_def(name),
        ConfigResource::Broker(_) | ConfigResource::Cluster => broker_def(name),
        ConfigResource::ClientMetrics(_) => client_metrics::definition(name),
        ConfigResource::Group(_) => group_setting(name).map(|setting| &setting.def),
        // They have no lists.
        ConfigResource::User(_) | ConfigResource::Quota(_) | ConfigResource::AddressQuota(_) => None,
    }
}

/// The value as it is stored.
fn canonical(resource: &ConfigResource, name: &str, value: String) -> Result<String, Error> {
    if value.len() > CONFIG_VALUE_LENGTH_MAX {
        return Err(Error::InvalidConfig(format!("the value of configuration {name} is too long")));
    }
    Ok(match resource {
        ConfigResource::Topic(_) => canonical_topic(name, &value)?,
        ConfigResource::Broker(_) | ConfigResource::Cluster => {
            let value = canonical_broker(name, &value, *resource == ConfigResource::Cluster)?;
            if let Some(setting) = broker_setting(name).filter(|setting| setting.support == Support::NoEffect)
            {
                tracing::warn!("ignored: {name}. {}", setting.def.doc);
            }
            value
        }
        ConfigResource::Group(_) => {
            let value = canonical_group(name, &value, None)?;
            if semel_metadata::group_notes::GroupNote::parse(name, &value)
                .is_some_and(|note| note.to_string() != value)
            {
                return Err(Error::InvalidConfig(format!("{name} is malformed; brokers set it themselves")));
            }
            value
        }
        ConfigResource::AddressQuota(_) => quota::Address::validate(name, &value).map(|()| value)?,
        ConfigResource::Quota(_) => quota::validate(name, &value).map(|()| value)?,
        ConfigResource::ClientMetrics(_) => {
            client_metrics::canonical(name, &value).map_err(|why| match why {
                // Kafka's codes differ from those of other resources here.
                InvalidConfig::UnknownName { .. } => Error::InvalidRequest(why.to_string()),
                InvalidConfig::OutOfBounds { .. } if name == client_metrics::INTERVAL_MS.name() => {
                    Error::InvalidRequest(why.to_string())
                }
                other => other.into(),
            })?
        }
        ConfigResource::User(_) => {
            let mechanism = Mechanism::named(name)
                .ok_or_else(|| Error::InvalidConfig(format!("there is no mechanism {name}")))?;
            Credential::parse(mechanism, &value).map_err(|why| Error::InvalidConfig(why.to_string()))?;
            value
        }
    })
}

/// The entry's new value; `None`: its default.
fn value(
    resource: &ConfigResource,
    name: &str,
    operation: &ConfigOperation,
    now: Option<&Arc<str>>,
) -> Result<Option<String>, Error> {
    let list = || -> Result<Vec<String>, Error> {
        let def = definition(resource, name)
            .filter(|def| def.kind == Kind::List)
            .ok_or_else(|| Error::InvalidConfig(format!("configuration {name} is not a list")))?;
        Ok(split_list(now.map_or(def.default, |value| value)).map(str::to_owned).collect())
    };
    Ok(match operation {
        ConfigOperation::Set(value) => Some(value.clone()),
        ConfigOperation::Delete => None,
        ConfigOperation::Append(list) | ConfigOperation::Subtract(list)
            if list.len() > CONFIG_VALUE_LENGTH_MAX =>
        {
            return Err(Error::InvalidConfig(format!("a value may have {CONFIG_VALUE_LENGTH_MAX} bytes")));
        }
        ConfigOperation::Append(more) => {
            let mut entries = list()?;
            let mut known: BTreeSet<_> = entries.iter().cloned().collect();
            entries.extend(split_list(more).map(str::to_owned).filter(|entry| known.insert(entry.clone())));
            Some(entries.join(","))
        }
        ConfigOperation::Subtract(less) => {
            let mut entries = list()?;
            let gone: BTreeSet<_> = split_list(less).collect();
            entries.retain(|entry| !gone.contains(entry.as_str()));
            Some(entries.join(","))
        }
    })
}
