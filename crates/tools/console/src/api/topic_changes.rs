//! Creating, changing, deleting and restoring topics.

use std::{collections::BTreeMap, num::NonZeroU32};

use semel_client::{ConfigChange, Resource, v1};
use serde::Deserialize;

use crate::{
    error::{Failure, Reply, Result},
    extract::{Body, Caller, confirmed, done},
};

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct Create {
    name: String,
    partitions: Option<NonZeroU32>,
    replication_factor: Option<NonZeroU32>,
    #[serde(default)]
    settings: BTreeMap<String, String>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Settings {
    name: String,
    settings: BTreeMap<String, Option<String>>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Partitions {
    name: String,
    count: i32,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Delete {
    pub(super) name: String,
    pub(super) confirm: String,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Restore {
    id: String,
}

pub(crate) async fn create(Caller(session): Caller, Body(given): Body<Create>) -> Reply {
    let topic = v1::NewTopic {
        name: given.name,
        partitions: count_or_default(given.partitions)?,
        replication_factor: count_or_default(given.replication_factor)?,
        configs: given.settings.into_iter().collect(),
        assignments: Vec::new(),
    };
    session.cluster.admin().create_topic(topic, false).await?;
    done()
}

pub(crate) async fn settings(Caller(session): Caller, Body(given): Body<Settings>) -> Reply {
    session
        .cluster
        .admin()
        .alter_configs(&Resource::Topic(given.name), &changes(given.settings), false)
        .await?;
    done()
}

pub(crate) async fn partitions(Caller(session): Caller, Body(given): Body<Partitions>) -> Reply {
    let request = v1::CreatePartitionsRequest { topic: given.name, count: given.count, ..Default::default() };
    session.cluster.admin().create_partitions(request).await?;
    done()
}

pub(crate) async fn delete(Caller(session): Caller, Body(given): Body<Delete>) -> Reply {
    confirmed(&given.name, &given.confirm)?;
    session.cluster.admin().delete_topic(&given.name).await?;
    done()
}

pub(crate) async fn restore(Caller(session): Caller, Body(Restore { id }): Body<Restore>) -> Reply {
    let admin = session.cluster.admin();
    let topic = admin.list_deleted_topics().await?.into_iter().find(|topic| topic.topic_id == id);
    let topic = topic.ok_or_else(|| Failure::not_found("that topic can no longer be restored"))?;
    admin.restore_topic(&topic.name, v1::RestoreTopicRequest { topic_id: id, replace: false }).await?;
    done()
}

/// `None` takes an entry back to its default.
pub(super) fn changes(entries: impl IntoIterator<Item = (String, Option<String>)>) -> Vec<ConfigChange> {
    let change = |(name, value)| match value {
        Some(value) => ConfigChange::Set(name, value),
        None => ConfigChange::Delete(name),
    };
    entries.into_iter().map(change).collect()
}

/// To the cluster 0 means its default.
fn count_or_default(count: Option<NonZeroU32>) -> Result<i32> {
    let count = count.map_or(0, NonZeroU32::get);
    i32::try_from(count).map_err(|_| Failure::bad_request(format!("the number {count} is too large")))
}
