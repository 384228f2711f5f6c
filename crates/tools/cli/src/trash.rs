//! `semel topic deleted`, `restore` and `purge`.

use clap::Args;
use semel_client::{
    Cluster,
    v1::{self, ErrorCode, list_deleted_topics_response::Topic},
};
use semel_model::{Offset, PartitionIndex, Timestamp};
use serde_json::json;

use crate::{
    consent::Confirm,
    failure::Failure,
    output::{Io, Table, many},
    time, txn,
};

/// What `restore` takes.
#[derive(Args, Debug)]
pub struct RestoreArgs {
    /// The topic
    pub(crate) topic: String,
    /// The topic id, if several topics of this name were deleted; `semel topic deleted` lists them
    #[arg(long, value_name = "ID", allow_hyphen_values = true)]
    id: Option<String>,
    /// Also delete the existing topic with this name, in the same step
    #[arg(long)]
    pub(crate) replace: bool,
    #[command(flatten)]
    pub(crate) confirm: Confirm,
}

/// In words: until when a deleted topic can be restored.
pub(crate) fn until(topic: &Topic) -> String {
    match topic.restorable_until_ms {
        i64::MAX => "it is purged".to_owned(),
        ms => time::format(Timestamp(ms)),
    }
}

pub(crate) async fn list(cluster: &Cluster, io: &mut Io) -> Result<(), Failure> {
    let topics = cluster.admin().list_deleted_topics().await?;
    if io.is_json {
        let row = |topic: &Topic| {
            json!({
                "name": topic.name, "topic_id": topic.topic_id, "partitions": topic.partitions,
                "deleted_at_ms": topic.deleted_at_ms, "restorable_until_ms": topic.restorable_until_ms,
            })
        };
        return io.json(&topics.iter().map(row).collect());
    }
    if topics.is_empty() {
        io.tell("no deleted topic can be restored\n");
        return Ok(());
    }
    let mut table = Table::new(&["TOPIC", "ID", ">PARTITIONS", "DELETED", "RESTORABLE UNTIL"]);
    for topic in &topics {
        let deleted = time::format(Timestamp(topic.deleted_at_ms));
        table.row([
            topic.name.clone(),
            topic.topic_id.clone(),
            topic.partitions.to_string(),
            deleted,
            until(topic),
        ]);
    }
    io.print(&table.render())
}

pub(crate) async fn restore(cluster: &Cluster, args: RestoreArgs, io: &mut Io) -> Result<(), Failure> {
    let topic = one(cluster, &args).await?;
    let RestoreArgs { topic: name, replace, .. } = args;
    let request = v1::RestoreTopicRequest { topic_id: topic.topic_id.clone(), replace };
    cluster.admin().restore_topic(&name, request).await.map_err(|error| match error.code() {
        Some(ErrorCode::TopicAlreadyExists) => name_taken(Failure::chain(&error).to_string()),
        _ => error.into(),
    })?;
    if replace {
        io.tell_line(&format!(
            "note: restart the clients that have used the replaced {name}; groups continue at their offsets in the restored one"
        ));
    }
    let aborted = abort_orphans(cluster, &name).await.map_err(|cause| Failure::Partly {
        done: format!(
            "topic {name} is restored, but transactions may hang in it: see `semel txn find-hanging --topic {name} --open-for 0`"
        ),
        cause: Box::new(cause),
    })?;
    if io.is_json {
        let row = |one: &txn::Open| json!({"partition": one.partition, "producer_id": one.producer.producer_id, "open_from_offset": one.from});
        return io.json(&json!({
            "name": name, "topic_id": topic.topic_id, "partitions": topic.partitions,
            "aborted_transactions": aborted.iter().map(row).collect::<Vec<_>>(),
        }));
    }
    io.print(&format!("topic {name} restored: {}\n", many(topic.partitions.into(), "partition")))?;
    aborted.iter().try_for_each(|one| {
        io.print(&format!(
            "{name}-{}: the transaction of producer {} from offset {} ended while the topic was deleted, and was aborted in this partition\n",
            one.partition, one.producer.producer_id, one.from
        ))
    })
}

/// The deleted topic that is to be restored.
pub(crate) async fn one(cluster: &Cluster, args: &RestoreArgs) -> Result<Topic, Failure> {
    match &named(cluster, &args.topic, args.id.as_deref()).await?[..] {
        [topic] => Ok(topic.clone()),
        several => Err(Failure::advised(
            format!("{} deleted topics had the name {}", several.len(), args.topic),
            "choose one with --id; `semel topic deleted` lists them",
        )),
    }
}

pub(crate) fn name_taken(what: String) -> Failure {
    let next = "to delete the existing topic and restore the deleted one in one step, add --replace";
    Failure::advised(what, next)
}

/// Aborts the transactions whose markers are lost: they would hold readers back, and join their producers' next ones.
/// One that no coordinator lists to this user gets its own outcome, which an abort here could contradict.
pub(crate) async fn abort_orphans(cluster: &Cluster, topic: &str) -> Result<Vec<txn::Open>, Failure> {
    let mut aborted = Vec::new();
    let hanging = txn::hanging(cluster, Some(topic), i64::MAX).await?;
    for (one, _) in hanging.into_iter().filter(|(_, id)| id.is_some()) {
        let partition = PartitionIndex(one.partition);
        if let Err(error) =
            cluster.abort_hanging(topic, partition, one.producer.producer_id, Offset(one.from)).await
        {
            // Its marker may have come since it was looked at.
            let producers = cluster.describe_producers(topic, partition).await?.producers;
            if producers.iter().any(|known| known.open_from_offset == Some(one.from)) {
                return Err(error.into());
            }
            continue;
        }
        aborted.push(one);
    }
    Ok(aborted)
}

pub(crate) async fn purge(
    cluster: &Cluster,
    name: &str,
    id: Option<&str>,
    io: &mut Io,
) -> Result<(), Failure> {
    let topics = named(cluster, name, id).await?;
    for topic in &topics {
        cluster.admin().purge_topic(&topic.topic_id).await?;
        if !io.is_json {
            io.print(&format!("deleted topic {name} ({}) was permanently removed\n", topic.topic_id))?;
        }
    }
    let row = |topic: &Topic| json!({"name": topic.name, "topic_id": topic.topic_id});
    if io.is_json { io.json(&topics.iter().map(row).collect()) } else { Ok(()) }
}

/// The deleted topics of a name; one at least.
pub(crate) async fn named(cluster: &Cluster, name: &str, id: Option<&str>) -> Result<Vec<Topic>, Failure> {
    let admin = cluster.admin();
    let mut topics = admin.list_deleted_topics().await?;
    topics.retain(|topic| topic.name == name && id.is_none_or(|id| topic.topic_id == id));
    if !topics.is_empty() {
        return Ok(topics);
    }
    let next = "`semel topic deleted` lists restorable topics and their ids; the broker setting semel.topic.restore.window.ms sets how long they are kept";
    let which = id.map_or_else(String::new, |id| format!(" with id {id}"));
    Err(Failure::advised(format!("no deleted topic {name}{which} can be restored"), next))
}
