//! `semel topic apply`: makes topics as a file says, and changes those that are there already.

use std::{collections::BTreeMap, path::PathBuf};

use clap::Args;
use semel_client::{Cluster, ConfigChange, Resource, v1};
use serde::{Deserialize, Deserializer, de::Error as _};
use serde_json::{Value, json};

use crate::{
    consent::Confirm,
    failure::Failure,
    flags::setting_number,
    json::whole_number,
    losses::{replica_loss, retention_losses},
    output::{Io, many},
    reassign,
    setting_warnings::{note_reordered_keys, warn_of_moved_keys, warn_of_topic_settings},
};

/// The JSON output for a topic that needs no change. Scripts compare it, so it must not be reworded.
const UNCHANGED: &str = "as it should be";

/// What `apply` takes.
#[derive(Args, Debug)]
pub struct ApplyArgs {
    /// JSON: [{"name": "orders", "partitions": 6, "replicationFactor": 3, "config": {"retention.ms": "7d"}}, …]; - is
    /// standard input
    #[arg(value_name = "FILE")]
    file: PathBuf,
    #[command(flatten)]
    pub(crate) confirm: Confirm,
}

/// A topic as it shall be. What isn't said is the cluster's default for a new topic, and stays as it is for another.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Wanted {
    name: String,
    #[serde(default, deserialize_with = "count")]
    partitions: Option<i32>,
    #[serde(default, deserialize_with = "count", alias = "replication_factor", alias = "replication-factor")]
    replication_factor: Option<u16>,
    #[serde(default, deserialize_with = "settings", alias = "configs")]
    config: BTreeMap<String, String>,
}

fn count<'de, D: Deserializer<'de>, T: TryFrom<i64>>(from: D) -> Result<Option<T>, D::Error> {
    let read =
        |value| whole_number(&value).ok_or_else(|| D::Error::custom(format!("{value} is not a count")));
    Option::<Value>::deserialize(from)?.map(read).transpose()
}

/// Values as `--set` takes them, from strings, numbers, booleans and lists.
fn settings<'de, D: Deserializer<'de>>(from: D) -> Result<BTreeMap<String, String>, D::Error> {
    fn text(value: &Value) -> Option<String> {
        match value {
            Value::String(text) => Some(text.clone()),
            // Templates and YAML converters write 3600000 as 3.6e+06.
            Value::Number(number) => {
                Some(whole_number::<i64>(value).map_or_else(|| number.to_string(), |n| n.to_string()))
            }
            Value::Bool(flag) => Some(flag.to_string()),
            Value::Array(list) => Some(list.iter().map(text).collect::<Option<Vec<_>>>()?.join(",")),
            Value::Null | Value::Object(_) => None,
        }
    }
    let setting = |(name, value): (String, Value)| match text(&value) {
        Some(text) => Ok((name, text)),
        None => Err(D::Error::custom(format!(
            "{name} must be a string, a number, a boolean or a list, not {value}"
        ))),
    };
    Option::<BTreeMap<String, Value>>::deserialize(from)?.into_iter().flatten().map(setting).collect()
}

pub(crate) async fn apply(cluster: &Cluster, args: &ApplyArgs, io: &mut Io) -> Result<(), Failure> {
    let text = io.read(&args.file)?;
    let is_single = text.trim_start().starts_with('{');
    let wanted = if is_single {
        serde_json::from_str(&text).map(|one| vec![one])
    } else {
        serde_json::from_str(&text)
    };
    let wanted: Vec<Wanted> =
        wanted.map_err(|error| Failure::other(format!("{}: {error}", args.file.display())))?;
    let dry_run = io.flags.dry_run;
    if io.needs_consent() && !dry_run {
        io.confirm(&losses(cluster, &wanted).await?)?;
    }
    let mut rows = Vec::new();
    for topic in &wanted {
        let done = one(cluster, topic, dry_run, io).await?;
        if !io.is_json {
            io.print(&format!(
                "topic {}{}: {}\n",
                topic.name,
                if dry_run { " (dry run)" } else { "" },
                if done == [UNCHANGED] { "up to date".to_owned() } else { done.join(", ") }
            ))?;
        }
        rows.push(json!({"name": topic.name, "done": done, "dry_run": dry_run}));
    }
    if io.is_json { io.json(&Value::Array(rows)) } else { Ok(()) }
}

/// The changes by which existing topics would lose records or replicas.
async fn losses(cluster: &Cluster, wanted: &[Wanted]) -> Result<Vec<String>, Failure> {
    let existing = cluster.admin().list_topics().await?;
    let mut losses = Vec::new();
    for wanted in wanted {
        let Some(topic) = existing.iter().find(|topic| topic.name == wanted.name) else { continue };
        let changes: Vec<_> =
            wanted.config.iter().map(|(name, value)| (name.as_str(), Some(value.as_str()))).collect();
        losses.extend(retention_losses(cluster, &topic.name, &changes).await?);
        losses.extend(wanted.replication_factor.and_then(|factor| replica_loss(topic, factor)));
    }
    Ok(losses)
}

/// Makes or changes one topic; what was done.
async fn one(cluster: &Cluster, wanted: &Wanted, dry_run: bool, io: &mut Io) -> Result<Vec<String>, Failure> {
    let admin = cluster.admin();
    let new = v1::NewTopic {
        name: wanted.name.clone(),
        partitions: wanted.partitions.unwrap_or(0),
        replication_factor: wanted.replication_factor.map_or(0, i32::from),
        configs: wanted.config.clone().into_iter().collect(),
        assignments: Vec::new(),
    };
    match admin.create_topic(new, dry_run).await {
        Ok(made) => {
            if !dry_run {
                let set: Vec<_> = wanted.config.clone().into_iter().collect();
                warn_of_topic_settings(cluster, &wanted.name, &set, io).await;
            }
            let partitions = many(made.partitions.into(), "partition");
            return Ok(vec![format!(
                "created with {partitions}, {} of each",
                many(made.replication_factor.into(), "replica")
            )]);
        }
        Err(error) if error.code() == Some(v1::ErrorCode::TopicAlreadyExists) => {}
        Err(error) => return Err(error.into()),
    }
    let mut done = Vec::new();
    let topic = admin.describe_topic(&wanted.name).await?;
    let partitions = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
    match wanted.partitions {
        Some(count) if count < partitions => {
            return Err(Failure::advised(
                format!(
                    "topic {} has {} and cannot be reduced to {count}",
                    wanted.name,
                    many(partitions.into(), "partition")
                ),
                "the number of partitions cannot be lowered: create another topic",
            ));
        }
        Some(count) if count > partitions => {
            let topic = wanted.name.clone();
            warn_of_moved_keys(cluster, &topic, io).await;
            admin
                .create_partitions(v1::CreatePartitionsRequest {
                    topic,
                    count,
                    validate_only: dry_run,
                    ..Default::default()
                })
                .await?;
            note_reordered_keys(&wanted.name, io);
            done.push(format!("{} instead of {partitions}", many(count.into(), "partition")));
        }
        _ => {}
    }
    if let Some(factor) = wanted.replication_factor
        && topic.partitions.iter().any(|one| crate::moves::target(one).len() != usize::from(factor))
    {
        reassign::give_replicas(cluster, &wanted.name, factor, dry_run, io).await?;
        done.push(format!("{} of each partition", many(factor.into(), "replica")));
    }
    let resource = Resource::Topic(wanted.name.clone());
    let entries = admin.describe_configs(&resource).await?;
    // The broker reports `7d` as 604800000, and `ZSTD` as zstd.
    let has = |name: &str, value: &str| {
        let is_same = |now: &str| {
            now.eq_ignore_ascii_case(value.trim())
                || setting_number(name, now).is_some_and(|now| setting_number(name, value) == Some(now))
        };
        entries.iter().any(|entry| entry.name == name && is_same(&entry.value))
    };
    let set: Vec<_> = wanted.config.clone().into_iter().filter(|(name, value)| !has(name, value)).collect();
    if !set.is_empty() {
        let changes: Vec<_> =
            set.iter().cloned().map(|(name, value)| ConfigChange::Set(name, value)).collect();
        admin.alter_configs(&resource, &changes, dry_run).await?;
        warn_of_topic_settings(cluster, &wanted.name, &set, io).await;
        done.extend(set.iter().map(|(name, value)| format!("{name}={value}")));
    }
    if done.is_empty() {
        done.push(UNCHANGED.to_owned());
    }
    Ok(done)
}
