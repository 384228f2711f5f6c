//! `semel txn …`

use std::{collections::BTreeMap, time::Duration};

use clap::Subcommand;
use semel_client::{
    Cluster,
    v1::{self, ErrorCode},
};
use semel_model::{Offset, PartitionIndex, input::escaped};
use semel_troubleshoot::explain::mirror::{of_topic, precedes_cutover};
use serde_json::json;

use crate::{
    consent::Confirm,
    failure::{Failure, none_on},
    global::Global,
    lookup::named_or_all,
    open_transactions::{self, Owners, includes},
    output::{Io, Table, count, many, span},
    time,
};

/// The subcommands of `semel txn`.
#[derive(Subcommand, Debug)]
pub enum TxnCommand {
    /// List transactional ids with their state, and the age of open transactions
    List {
        /// Only transactions that have been open this long, such as 90 (seconds) or 5m
        #[arg(long, value_name = "DURATION", default_value_t = 0, value_parser = crate::flags::any_seconds)]
        open_for: u64,
    },
    /// Describe a transaction: its state at the coordinator and in each partition's log
    Describe {
        /// The transactional id
        id: String,
    },
    /// Find transactions that block read_committed consumers and are unknown to their coordinator
    FindHanging {
        /// Only in this topic
        #[arg(short, long)]
        topic: Option<String>,
        /// Only transactions idle for this long, such as 900 (seconds) or 15m; use at least the longest transaction timeout
        #[arg(long, value_name = "DURATION", default_value_t = 900, value_parser = crate::flags::any_seconds)]
        open_for: u64,
    },
    /// Abort the open transaction of a transactional id, or a hanging transaction in one partition
    Abort {
        /// The transactional id; its producer is fenced
        #[arg(required_unless_present = "topic", conflicts_with = "topic")]
        id: Option<String>,
        /// The topic of a hanging transaction
        #[arg(short, long, requires_all = ["partition", "producer", "offset"])]
        topic: Option<String>,
        /// Its partition
        #[arg(short, long, value_name = "NUMBER")]
        partition: Option<i32>,
        /// Its producer id, as find-hanging shows it
        #[arg(long, value_name = "ID")]
        producer: Option<i64>,
        /// Its first offset, as find-hanging shows it
        #[arg(long, value_name = "OFFSET")]
        offset: Option<i64>,
        #[command(flatten)]
        confirm: Confirm,
    },
}

pub(crate) async fn run(command: TxnCommand, global: &Global, io: &mut Io) -> Result<(), Failure> {
    let cluster = global.connect().await?;
    match command {
        TxnCommand::List { open_for } => list(&cluster, Duration::from_secs(open_for), io).await,
        TxnCommand::Describe { id } => describe(&cluster, &id, io).await,
        TxnCommand::FindHanging { topic, open_for } => {
            find_hanging(&cluster, topic.as_deref(), open_for, io).await
        }
        TxnCommand::Abort { id: Some(id), .. } => {
            let aborted = cluster.abort_transaction(&id).await?;
            let said = if aborted {
                format!("aborted the open transaction of {id}; its producer is fenced")
            } else {
                format!("{id} has no open transaction")
            };
            io.report(&said, &json!({"transactional_id": id, "aborted": aborted}))
        }
        TxnCommand::Abort { topic, partition, producer, offset, .. } => {
            // clap lets nothing through that lacks one of these.
            let (Some(topic), Some(partition), Some(producer), Some(offset)) =
                (topic, partition, producer, offset)
            else {
                return Err(Failure::other(
                    "specify a transactional id, or --topic, --partition, --producer and --offset",
                ));
            };
            // A coordinator that does not answer must not keep the operator from ending what hangs.
            match owner_of(&cluster, (&topic, partition), producer, offset).await.ok().flatten() {
                Some(id) if cluster.abort_transaction(&id).await? => io.tell_line(&format!(
                    "the transaction is still open at its coordinator: it is aborted in all its partitions, and {} is fenced", escaped(&id)
                )),
                Some(id) => return Err(Failure::other(format!("the coordinator is completing the transaction of {}, so it is not hanging", escaped(&id)))),
                None => cluster.abort_hanging(&topic, PartitionIndex(partition), producer, Offset(offset)).await?,
            }
            let result = json!({
                "topic": topic, "partition": partition, "producer_id": producer, "open_from_offset": offset, "aborted": true,
            });
            io.report(
                &format!("aborted the transaction of producer {producer} in {topic}-{partition}"),
                &result,
            )
        }
    }
}

/// Kafka's name of a state.
fn state(state: i32) -> &'static str {
    use v1::TransactionState as S;
    match S::try_from(state) {
        Ok(S::Empty) => "Empty",
        Ok(S::Ongoing) => "Ongoing",
        Ok(S::PrepareCommit) => "PrepareCommit",
        Ok(S::PrepareAbort) => "PrepareAbort",
        Ok(S::CompleteCommit) => "CompleteCommit",
        Ok(S::CompleteAbort) => "CompleteAbort",
        Ok(S::Unspecified) | Err(_) => "unknown",
    }
}

async fn list(cluster: &Cluster, open_for: Duration, io: &mut Io) -> Result<(), Failure> {
    let all = cluster.list_transactions(open_for).await?;
    let identity = |producer: &Option<v1::Producer>| producer.unwrap_or_default();
    let open = open_transactions::describe(cluster, &all).await?;
    let started = |producer: v1::Producer| open.get(&producer.producer_id).map(|one| one.started_ms);
    let now = cluster.now().get();
    let age = |producer| started(producer).map(|started| (now - started).max(0));
    if io.is_json {
        let row = |one: &v1::list_transactions_response::Transaction| {
            let producer = identity(&one.producer);
            json!({
                "transactional_id": one.transactional_id, "state": state(one.state),
                "producer_id": producer.producer_id, "producer_epoch": producer.producer_epoch,
                "started": started(producer).map(|ms| time::format(semel_model::Timestamp(ms))),
                "open_for_ms": age(producer),
            })
        };
        return io.json(&all.iter().map(row).collect());
    }
    let mut table = Table::new(&["TRANSACTIONAL ID", "STATE", ">PRODUCER", ">EPOCH", ">OPEN FOR"]);
    for one in all {
        let producer = identity(&one.producer);
        table.row([
            one.transactional_id,
            state(one.state).to_owned(),
            producer.producer_id.to_string(),
            producer.producer_epoch.to_string(),
            age(producer).map_or_else(|| "-".to_owned(), span),
        ]);
    }
    io.print(&table.render())
}

async fn describe(cluster: &Cluster, id: &str, io: &mut Io) -> Result<(), Failure> {
    let one = cluster.describe_transaction(id).await?;
    let producer = one.producer.unwrap_or_default();
    let mut logs = Vec::new();
    for at in &one.partitions {
        let Some(seen) = producers(cluster, &at.topic, at.partition).await? else {
            logs.push((at, None, false, true));
            continue;
        };
        let of = seen.producers.iter().find(|known| known.producer_id == producer.producer_id);
        let open = of.and_then(|known| known.open_from_offset);
        logs.push((at, open, open == Some(seen.last_stable_offset), false));
    }
    let started = (one.started_ms >= 0).then(|| time::format(semel_model::Timestamp(one.started_ms)));
    if io.is_json {
        let partitions = logs.iter().map(|(at, open, holds, is_deleted)| {
            json!({
                "topic": at.topic, "partition": at.partition, "open_from_offset": open,
                "holds_last_stable_offset": holds, "topic_deleted": is_deleted,
            })
        });
        return io.json(&json!({
            "transactional_id": one.transactional_id, "state": state(one.state),
            "producer_id": producer.producer_id, "producer_epoch": producer.producer_epoch,
            "timeout_ms": one.timeout_ms, "started": started, "partitions": partitions.collect::<Vec<_>>(),
        }));
    }
    io.print(&format!(
        "transactional id  {}\nstate             {}\nproducer          {} in epoch {}\ntimeout           {}\nopen since        {}\n",
        escaped(&one.transactional_id),
        state(one.state),
        producer.producer_id,
        producer.producer_epoch,
        span(one.timeout_ms.into()),
        started.as_deref().unwrap_or("-"),
    ))?;
    if logs.is_empty() {
        return Ok(());
    }
    let mut table = Table::new(&["TOPIC", ">PARTITION", ">OPEN FROM", "IN THE LOG"]);
    for (at, open, holds, is_deleted) in logs {
        let view = match (open, holds) {
            (None, _) if is_deleted => "topic deleted",
            (None, _) => "nothing open",
            (Some(_), false) => "open",
            (Some(_), true) => "open, blocks read_committed consumers",
        };
        let from = open.map_or_else(|| "-".to_owned(), count);
        table.row([at.topic.clone(), at.partition.to_string(), from, view.to_owned()]);
    }
    io.print(&format!("\n{}", table.render()))
}

/// The producers of a partition; `None` if its topic was deleted.
async fn producers(
    cluster: &Cluster,
    topic: &str,
    partition: i32,
) -> Result<Option<v1::DescribeProducersResponse>, Failure> {
    let described = cluster.describe_producers(topic, PartitionIndex(partition)).await;
    none_on(ErrorCode::UnknownTopicOrPartition, described)
}

/// An open transaction in a log.
#[derive(Clone)]
pub(crate) struct Open {
    topic: String,
    pub(crate) partition: i32,
    pub(crate) producer: v1::describe_producers_response::Producer,
    pub(crate) from: i64,
}

/// The transactions that are open in logs and at no coordinator, each with its transactional id if it has one. `oldest`: only
/// those with no later record.
pub(crate) async fn hanging(
    cluster: &Cluster,
    topic: Option<&str>,
    oldest: i64,
) -> Result<Vec<(Open, Option<String>)>, Failure> {
    let mut open = open_in_logs(cluster, topic).await?;
    remove_mirrored(cluster, &mut open).await?;
    unowned(cluster, &open, oldest).await
}

/// Removes and counts the transactions of mirrors' sources. No coordinator here knows them, but they do not hang.
async fn remove_mirrored(cluster: &Cluster, open: &mut Vec<Open>) -> Result<usize, Failure> {
    if open.is_empty() {
        return Ok(0);
    }
    let mut mirrors = crate::mirror::visible(cluster).await?;
    mirrors.retain(|mirror| precedes_cutover(mirror.phase()));
    Ok(open.extract_if(.., |one| of_topic(&mirrors, &one.topic).is_some()).count())
}

/// The transactional id that may yet commit what a producer has open from `offset`. An abort in one partition would split that commit.
async fn owner_of(
    cluster: &Cluster,
    (topic, partition): (&str, i32),
    producer_id: i64,
    offset: i64,
) -> Result<Option<String>, Failure> {
    let in_log = producers(cluster, topic, partition).await?.unwrap_or_default().producers;
    if !in_log.iter().any(|one| (one.producer_id, one.open_from_offset) == (producer_id, Some(offset))) {
        return Ok(None);
    }
    let mut known = cluster.list_transactions(Duration::ZERO).await?.into_iter();
    let Some(known) = known.find(|one| one.producer.is_some_and(|own| own.producer_id == producer_id)) else {
        return Ok(None);
    };
    let view = cluster.describe_transaction(&known.transactional_id).await?;
    Ok(includes(&view, topic, partition).then_some(known.transactional_id))
}

async fn open_in_logs(cluster: &Cluster, topic: Option<&str>) -> Result<Vec<Open>, Failure> {
    let topics = named_or_all(cluster, topic.as_slice()).await?;
    let mut open = Vec::new();
    for topic in &topics {
        for partition in &topic.partitions {
            let Some(seen) = producers(cluster, &topic.name, partition.partition).await? else { break };
            open.extend(seen.producers.into_iter().filter_map(|producer| {
                let from = producer.open_from_offset?;
                Some(Open { topic: topic.name.clone(), partition: partition.partition, producer, from })
            }));
        }
    }
    Ok(open)
}

async fn unowned(
    cluster: &Cluster,
    open: &[Open],
    oldest: i64,
) -> Result<Vec<(Open, Option<String>)>, Failure> {
    // Its last record is older than any transaction may be.
    let open: Vec<_> = open.iter().filter(|one| one.producer.last_timestamp_ms <= oldest).cloned().collect();
    if open.is_empty() {
        return Ok(Vec::new());
    }
    // Only now: what the coordinators know must not be older than what the logs show.
    let known: BTreeMap<i64, String> = cluster
        .list_transactions(Duration::ZERO)
        .await?
        .into_iter()
        .filter_map(|one| Some((one.producer?.producer_id, one.transactional_id)))
        .collect();
    let mut hanging = Vec::new();
    for one in open {
        let id = known.get(&one.producer.producer_id);
        let owned = match id {
            None => false,
            Some(id) => includes(&cluster.describe_transaction(id).await?, &one.topic, one.partition),
        };
        if !owned {
            hanging.push((one, id.cloned()));
        }
    }
    Ok(hanging)
}

/// Tells of transactions that are open and do not count as hanging, the oldest first: they block consumers all the same.
async fn still_open(cluster: &Cluster, open: &mut [Open], now: i64) -> String {
    const LISTED_MAX: usize = 10;
    let owners = Owners::look_up(cluster, open.iter().map(|one| one.producer.producer_id).collect()).await;
    open.sort_by_key(|one| {
        owners.of(one.producer.producer_id, &one.topic, one.partition).map(|known| known.started_ms)
    });
    let mut text = format!(
        "{} known to a coordinator or newer than --open-for, and blocking read_committed consumers:\n",
        many(open.len() as i64, "open transaction")
    );
    for one in open.iter().take(LISTED_MAX) {
        let whose = owners.explain(one.producer.producer_id, &one.topic, one.partition, now);
        text += &format!("  {}-{} from offset {}: {whose}\n", one.topic, one.partition, one.from);
    }
    text + "to list them with their age: semel txn list; to abort one: semel txn abort ID\n"
}

async fn find_hanging(
    cluster: &Cluster,
    topic: Option<&str>,
    open_for: u64,
    io: &mut Io,
) -> Result<(), Failure> {
    let now = cluster.now().get();
    let oldest = now - i64::try_from(open_for).unwrap_or(i64::MAX / 1000).saturating_mul(1000);
    let mut open = open_in_logs(cluster, topic).await?;
    let mirrored = remove_mirrored(cluster, &mut open).await?;
    if mirrored > 0 {
        io.tell_line(&format!(
            "skipped {} in mirrored topics, which only the source cluster can end; see semel mirror list",
            many(mirrored as i64, "open transaction")
        ));
    }
    let hanging = unowned(cluster, &open, oldest).await?;
    open.retain(|one| {
        !hanging.iter().any(|(other, _)| {
            (&other.topic, other.partition, other.from) == (&one.topic, one.partition, one.from)
        })
    });
    if !open.is_empty() {
        io.tell(&still_open(cluster, &mut open, now).await);
    }
    if io.is_json {
        let row = |(one, id): &(Open, Option<String>)| {
            json!({
                "topic": one.topic, "partition": one.partition, "producer_id": one.producer.producer_id,
                "producer_epoch": one.producer.producer_epoch, "open_from_offset": one.from,
                "last_written_ms": one.producer.last_timestamp_ms, "transactional_id": id,
            })
        };
        return io.json(&hanging.iter().map(row).collect());
    }
    if hanging.is_empty() {
        if open.is_empty() && mirrored == 0 {
            io.tell("no hanging transactions: no transaction is open\n");
        }
        return Ok(());
    }
    let mut table =
        Table::new(&["TOPIC", ">PARTITION", ">PRODUCER", ">OPEN FROM", "LAST WRITTEN", "TRANSACTIONAL ID"]);
    for (one, id) in &hanging {
        table.row([
            one.topic.clone(),
            one.partition.to_string(),
            one.producer.producer_id.to_string(),
            one.from.to_string(),
            format!("{} ago", span((now - one.producer.last_timestamp_ms).max(0))),
            id.clone().unwrap_or_else(|| "unknown".to_owned()),
        ]);
    }
    io.print(&table.render())?;
    io.tell(
        "to abort one: semel txn abort --topic TOPIC --partition NUMBER --producer ID --offset OPEN-FROM\n",
    );
    Ok(())
}
