//! `semel config`: the settings in force for the cluster, a broker, a topic or a group.

use std::collections::BTreeMap;

use clap::{Args, Subcommand};
use semel_client::{
    Cluster, ConfigChange, Resource,
    v1::describe_configs_response::{Entry, Source},
};
use semel_metadata::config::{
    Change, Setting, broker_setting, group_setting, suggestion, topic_setting, topic_setting_of,
};
use semel_model::BrokerId;
use serde_json::{Value, json};

use crate::{
    consent::Yes,
    failure::Failure,
    global::Global,
    losses::{backup_loss, retention_losses},
    output::{Io, Table, list},
    setting_warnings::{warn_of_inert_settings, warn_of_topic_settings},
    topic::{pair, source, with_unit},
};

/// How long one broker may take when all are asked.
const BROKER_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(10);

/// The subcommands of `semel config`.
#[derive(Subcommand, Debug)]
pub enum ConfigCommand {
    /// Show the settings in effect, and where each value comes from
    List {
        #[command(flatten)]
        #[allow(missing_docs)] // clap would print it as the help of the flags
        target: ConfigTarget,
        /// Only settings that were set in a file or by a command
        #[arg(long)]
        changed: bool,
        /// Also show each setting's description, and whether changing it requires a restart
        #[arg(short, long)]
        verbose: bool,
    },
    /// Print the effective value of one setting
    Get {
        /// The setting's name, as in Kafka
        name: String,
        #[command(flatten)]
        #[allow(missing_docs)]
        target: ConfigTarget,
    },
    /// Change settings at run time; the changes are applied atomically
    Set {
        /// Numbers may have units: 30d, 1GiB
        #[arg(value_name = "NAME=VALUE", required = true, value_parser = pair)]
        settings: Vec<(String, String)>,
        #[command(flatten)]
        #[allow(missing_docs)]
        target: ConfigTarget,
        /// Check the change, and change nothing
        #[arg(long, visible_alias = "dry-run")]
        validate_only: bool,
        #[command(flatten)]
        yes: Yes,
    },
    /// Remove settings that were set at run time
    Unset {
        /// The settings' names, as in Kafka
        #[arg(value_name = "NAME", required = true)]
        names: Vec<String>,
        #[command(flatten)]
        #[allow(missing_docs)]
        target: ConfigTarget,
        /// Check the change, and change nothing
        #[arg(long, visible_alias = "dry-run")]
        validate_only: bool,
        #[command(flatten)]
        yes: Yes,
    },
}

/// Whose settings; the cluster's if none is named.
#[derive(Args, Debug)]
#[group(multiple = false)]
pub struct ConfigTarget {
    /// Use this topic's settings instead of the cluster's
    #[arg(short, long)]
    topic: Option<String>,
    /// Use this group's settings
    #[arg(short, long, value_name = "ID")]
    group: Option<String>,
    /// Use this broker's settings
    #[arg(short, long, value_name = "ID")]
    broker: Option<i32>,
}

/// A setting's value, and the brokers that have it where they differ.
struct Row {
    entry: Entry,
    brokers: Vec<i32>,
}

pub(crate) async fn run(command: ConfigCommand, global: &Global, io: &mut Io) -> Result<(), Failure> {
    let cluster = global.connect().await?;
    match command {
        ConfigCommand::List { target, changed, verbose } => {
            let mut rows = in_force(&cluster, &target.resource(), io).await?;
            rows.retain(|row| !changed || row.entry.source() != Source::Default);
            print(&rows, verbose, io)
        }
        ConfigCommand::Get { name, target } => {
            let resource = target.resource();
            let rows = named(in_force(&cluster, &resource, io).await?, &name, &resource)?;
            match &rows[..] {
                [row] if !io.is_json && row.entry.value.is_empty() => {
                    let of_topics = topic_setting_of(&row.entry.name)
                        .map(|topic| format!("; see semel config get {} --topic NAME", topic.def.name));
                    io.tell_line(&format!("{} is not set{}", row.entry.name, of_topics.unwrap_or_default()));
                    io.print("\n")
                }
                [row] if !io.is_json => {
                    io.print(&format!("{}\n", semel_model::input::escaped(&row.entry.value)))
                }
                _ => print(&rows, false, io),
            }
        }
        ConfigCommand::Set { settings, target, validate_only, .. } => {
            let changes = settings.into_iter().map(|(name, value)| (name, Some(value))).collect();
            change(&cluster, &target.resource(), changes, validate_only, io).await
        }
        ConfigCommand::Unset { names, target, validate_only, .. } => {
            let resource = target.resource();
            if let Some(name) = names.iter().find(|name| declared(&resource, name).is_none()) {
                return Err(unknown(name, &resource));
            }
            let is_fixed = |name: &&String| {
                declared(&resource, name).is_some_and(|setting| setting.def.change == Change::ReadOnly)
            };
            if let Some(name) = names.iter().find(is_fixed) {
                return Err(Failure::other(format!(
                    "{name} is set only in configuration files: remove it there, and restart that node"
                )));
            }
            change(
                &cluster,
                &resource,
                names.into_iter().map(|name| (name, None)).collect(),
                validate_only,
                io,
            )
            .await
        }
    }
}

impl ConfigTarget {
    fn resource(self) -> Resource {
        let (topic, group) = (self.topic.map(Resource::Topic), self.group.map(Resource::Group));
        topic
            .or(group)
            .or(self.broker.map(|id| Resource::Broker(BrokerId(id))))
            .unwrap_or(Resource::ClusterDefault)
    }
}

async fn in_force(cluster: &Cluster, resource: &Resource, io: &mut Io) -> Result<Vec<Row>, Failure> {
    if *resource == Resource::ClusterDefault {
        return of_all_brokers(cluster, io).await;
    }
    if let Resource::Broker(id) = resource
        && cluster.brokers().iter().any(|broker| broker.id == *id && broker.fenced)
    {
        return Err(Failure::other(format!("broker {id} is fenced, so its settings cannot be read")));
    }
    let entries = cluster.admin().describe_configs(resource).await?;
    if matches!(resource, Resource::Topic(_)) && cluster.brokers().len() > 1 {
        warn_of_differing_defaults(&entries, &of_all_brokers(cluster, io).await?, io);
    }
    Ok(entries.into_iter().map(|entry| Row { entry, brokers: Vec::new() }).collect())
}

/// One broker describes a topic, and each replica acts by the defaults of its own.
fn warn_of_differing_defaults(of_topic: &[Entry], of_brokers: &[Row], io: &mut Io) {
    for same_name in of_brokers.chunk_by(|a, b| a.entry.name == b.entry.name) {
        let Entry { name, value, .. } = &same_name[0].entry;
        let Some(setting) = topic_setting_of(name).map(|topic| topic.def.name) else { continue };
        let is_inherited =
            of_topic.iter().any(|entry| entry.name == setting && entry.source() != Source::Topic);
        if is_inherited && same_name.iter().any(|row| row.entry.value != *value) {
            io.tell_line(&format!(
                "warning: {setting} may differ between this topic's replicas; see semel config get {name}"
            ));
        }
    }
}

/// Every broker that serves is asked: their files may differ.
async fn of_all_brokers(cluster: &Cluster, io: &mut Io) -> Result<Vec<Row>, Failure> {
    let mut asking = tokio::task::JoinSet::new();
    for id in cluster.brokers().iter().filter(|one| !one.fenced).map(|one| one.id) {
        let admin = cluster.admin();
        asking.spawn(async move {
            (
                id.get(),
                tokio::time::timeout(BROKER_TIMEOUT, admin.describe_configs(&Resource::Broker(id))).await,
            )
        });
    }
    let answers: BTreeMap<_, _> = asking.join_all().await.into_iter().collect();
    let (mut rows, mut brokers) = (BTreeMap::<(String, String, i32), Row>::new(), Vec::new());
    for (id, answer) in answers {
        let Ok(Ok(entries)) = answer else {
            io.tell_line(&format!("warning: broker {id} does not respond, and is left out"));
            continue;
        };
        brokers.push(id);
        for entry in entries {
            let key = (entry.name.clone(), entry.value.clone(), entry.source);
            let row = rows.entry(key).or_insert_with(|| Row { entry: entry.clone(), brokers: Vec::new() });
            if row.entry.file_of != entry.file_of {
                "each broker".clone_into(&mut row.entry.file_of);
            }
            row.brokers.push(id);
        }
    }
    if brokers.is_empty() {
        return Err(Failure::other("no broker has described its settings"));
    }
    rows.values_mut().filter(|row| row.brokers == brokers).for_each(|row| row.brokers.clear());
    Ok(rows.into_values().collect())
}

fn named(mut rows: Vec<Row>, name: &str, resource: &Resource) -> Result<Vec<Row>, Failure> {
    rows.retain(|row| row.entry.name.eq_ignore_ascii_case(name));
    if rows.is_empty() { Err(unknown(name, resource)) } else { Ok(rows) }
}

fn declared(resource: &Resource, name: &str) -> Option<&'static Setting> {
    match resource {
        Resource::Topic(_) => topic_setting(name),
        Resource::Group(_) => group_setting(name),
        _ => broker_setting(name),
    }
}

fn unknown(name: &str, resource: &Resource) -> Failure {
    let kind = match resource {
        Resource::Topic(_) => "topic",
        Resource::Group(_) => "group",
        _ => "broker",
    };
    Failure::other(match (kind, broker_setting(name), topic_setting(name)) {
        ("broker", Some(setting), _) => format!("{name} is not set. {}", setting.def.doc),
        ("broker", None, Some(_)) => format!("{name} is a topic setting: add --topic NAME"),
        _ => format!("there is no {kind} setting {name}{}", suggestion(kind, name)),
    })
}

async fn change(
    cluster: &Cluster,
    resource: &Resource,
    mut changes: Vec<(String, Option<String>)>,
    validate_only: bool,
    io: &mut Io,
) -> Result<(), Failure> {
    // What cannot be read is left to the controller to refuse.
    for (name, value) in changes.iter_mut().filter_map(|(name, value)| Some((&*name, value.as_mut()?))) {
        if let Some(canonical) = declared(resource, name).and_then(|setting| setting.canonical(value).ok()) {
            *value = canonical;
        }
    }
    let admin = cluster.admin();
    let to_change = |(name, value): &(String, Option<String>)| match value {
        Some(value) => ConfigChange::Set(name.clone(), value.clone()),
        None => ConfigChange::Delete(name.clone()),
    };
    let asked: Vec<_> = changes.iter().map(to_change).collect();
    if io.needs_consent() && !validate_only {
        admin.alter_configs(resource, &asked, true).await?;
        let losses = losses(cluster, resource, &changes).await?;
        io.confirm(&losses)?;
    }
    admin.alter_configs(resource, &asked, validate_only).await?;
    if validate_only {
        losses(cluster, resource, &changes)
            .await?
            .iter()
            .for_each(|loss| io.tell_line(&format!("would {loss}")));
    }
    let set: Vec<_> =
        changes.iter().filter_map(|(name, value)| Some((name.clone(), value.clone()?))).collect();
    if let Resource::Topic(topic) = resource {
        warn_of_topic_settings(cluster, topic, &set, io).await;
    } else {
        warn_of_inert_settings(set.iter().filter_map(|(name, _)| declared(resource, name)), io);
    }
    if io.is_json {
        let changes: Vec<Value> =
            changes.iter().map(|(name, value)| json!({"name": name, "value": value})).collect();
        return io
            .json(&json!({"of": resource.to_string(), "changes": changes, "validated_only": validate_only}));
    }
    let verb = if validate_only { "would be" } else { "is" };
    changes.iter().try_for_each(|(name, value)| {
        let now = value.as_ref().map_or_else(|| "unset".to_owned(), |value| with_unit(name, value));
        io.print(&format!("{}\n", semel_model::input::escaped(&format!("{resource}: {name} {verb} {now}"))))
    })
}

/// The changes by which records may be deleted.
async fn losses(
    cluster: &Cluster,
    resource: &Resource,
    changes: &[(String, Option<String>)],
) -> Result<Vec<String>, Failure> {
    let changes: Vec<_> = changes.iter().map(|(name, value)| (name.as_str(), value.as_deref())).collect();
    if let Resource::Topic(topic) = resource {
        return retention_losses(cluster, topic, &changes).await;
    }
    let defaults = changes
        .iter()
        .filter(|(name, _)| name.starts_with("log.retention.") || *name == "log.cleanup.policy");
    let loss = |(name, value): &(&str, Option<&str>)| {
        format!(
            "change {name} of {resource} to {}, which may delete records in any topic that does not override it",
            value.unwrap_or("its default")
        )
    };
    let mut losses: Vec<_> = defaults.filter(|(_, value)| *value != Some("-1")).map(loss).collect();
    losses.extend(backup_loss(cluster, &changes).await?);
    Ok(losses)
}

fn print(rows: &[Row], verbose: bool, io: &mut Io) -> Result<(), Failure> {
    if io.is_json {
        let row = |Row { entry, brokers }: &Row| {
            json!({
                "name": entry.name,
                "value": entry.value,
                "source": source(entry),
                "file_of": Some(&entry.file_of).filter(|owner| !owner.is_empty()),
                "only_on_brokers": Some(brokers).filter(|brokers| !brokers.is_empty()),
                "read_only": entry.read_only,
                "documentation": entry.documentation,
            })
        };
        return io.json(&rows.iter().map(row).collect());
    }
    let mut table =
        Table::new(&["NAME", "VALUE", "SOURCE", "CHANGES", "DESCRIPTION"][..if verbose { 5 } else { 3 }]);
    for Row { entry, brokers } in rows {
        let mut from = source(entry).to_owned();
        if !entry.file_of.is_empty() {
            from = format!("{from} of {}", entry.file_of);
        }
        if !brokers.is_empty() {
            from = format!("{from} (on broker {})", list(brokers));
        }
        table.row([
            entry.name.clone(),
            with_unit(&entry.name, &entry.value),
            from,
            if entry.read_only { "by restart" } else { "while running" }.to_owned(),
            entry.documentation.clone(),
        ]);
    }
    io.print(&table.render())
}
