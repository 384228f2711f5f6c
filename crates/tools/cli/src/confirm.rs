//! `--dry-run`, and the confirmation, before a command destroys something.
//!
//! [`actions`] describes a command before it runs. One that must work out its changes first, such as `topic apply`, calls
//! [`Io::confirm`] itself.

use semel_client::{Admin, Cluster, Isolation, v1};
use semel_model::PartitionIndex;

use crate::{
    balance,
    cluster::ClusterCommand,
    command::Command,
    dry_run::print_dry_run,
    election,
    failure::Failure,
    global::Global,
    group::GroupCommand,
    lookup::named_or_all,
    moves,
    output::{Io, count, list, many},
    position::Position,
    queue::losses,
    topic::{TopicCommand, chosen},
    trash,
    txn::TxnCommand,
    user,
    user::UserCommand,
};

/// What a command would do.
#[derive(Default)]
struct Actions {
    /// Each completes "this will …".
    descriptions: Vec<String>,
    /// Whether nothing is lost by them, so that there is no question.
    are_harmless: bool,
}

/// Whether the command is to run: not after `--dry-run` was answered here.
///
/// Errors: the user declined, or the command itself would fail.
pub(crate) async fn clear(command: &Command, global: &Global, io: &mut Io) -> Result<bool, Failure> {
    let has_own_dry_run = matches!(
        command,
        Command::Topic(TopicCommand::Apply(_))
            | Command::Profile(_)
            | Command::Queue(_)
            | Command::Schema(_)
            | Command::Mirror(_)
    );
    if io.flags.dry_run && !has_own_dry_run {
        if let Command::Topic(TopicCommand::ElectLeaders { topics, unclean: true, .. }) = command {
            let planned = global.connect().await?.admin().describe_recoveries(topics.clone()).await?;
            return election::print_dry_run(&planned, io).map(|()| false);
        }
        let actions = actions(command, global).await?;
        return print_dry_run(&actions.descriptions, io).map(|()| false);
    }
    let is_harmless = matches!(command, Command::Topic(TopicCommand::ElectLeaders { unclean: false, .. }))
        || matches!(command, Command::Topic(TopicCommand::Reassign(args)) if args.cancel);
    if io.needs_consent() && !is_harmless {
        let actions = actions(command, global).await?;
        if !actions.are_harmless {
            io.confirm(&actions.descriptions)?;
        }
    }
    Ok(true)
}

async fn actions(command: &Command, global: &Global) -> Result<Actions, Failure> {
    let description = match command {
        Command::Topic(command) => return of_topic(command, global).await,
        Command::Cluster(command) => return of_cluster(command, global).await,
        Command::Group(GroupCommand::Delete { group: id, .. }) => {
            let group = global.connect().await?.group(id);
            if !group.describe().await?.members.is_empty() {
                return Err(Failure::advised(
                    format!("group {id} has members"),
                    "stop its consumers first, and wait for their sessions to expire",
                ));
            }
            let offsets = many(group.positions(Vec::new()).await?.len() as i64, "committed offset");
            Some(format!("delete group {id} with {offsets}"))
        }
        Command::Txn(TxnCommand::Abort { id: Some(id), .. }) => {
            let transaction = global.connect().await?.describe_transaction(id).await?;
            let partitions = many(transaction.partitions.len() as i64, "partition");
            (transaction.state() == v1::TransactionState::Ongoing)
                .then(|| format!("abort the transaction of {id} in {partitions}, and fence its producer"))
        }
        Command::Txn(TxnCommand::Abort {
            topic: Some(topic),
            partition: Some(partition),
            producer: Some(producer),
            offset: Some(offset),
            ..
        }) => {
            let known = global
                .connect()
                .await?
                .describe_producers(topic, PartitionIndex(*partition))
                .await?
                .producers;
            let transaction =
                format!("transaction of producer {producer} from offset {offset} in {topic}-{partition}");
            if !known.iter().any(|one| one.producer_id == *producer && one.open_from_offset == Some(*offset))
            {
                return Err(Failure::advised(
                    format!("there is no open {transaction}"),
                    "list hanging transactions: semel txn find-hanging",
                ));
            }
            Some(format!("abort the {transaction}"))
        }
        Command::User(UserCommand::Delete { name, .. }) => {
            user::find(&global.connect().await?.admin(), name).await?;
            Some(format!("delete user {name}"))
        }
        _ => None,
    };
    Ok(Actions { descriptions: description.into_iter().collect(), are_harmless: false })
}

async fn of_topic(command: &TopicCommand, global: &Global) -> Result<Actions, Failure> {
    let mut actions = Actions::default();
    let all = &mut actions.descriptions;
    match command {
        TopicCommand::Delete { topics, if_exists, .. } => {
            let admin = global.connect().await?.admin();
            let mut found = Vec::new();
            for name in topics {
                match admin.describe_topic(name).await {
                    Ok(topic) => found.push(topic),
                    Err(error)
                        if *if_exists && error.code() == Some(v1::ErrorCode::UnknownTopicOrPartition) => {}
                    Err(error) => return Err(error.into()),
                }
            }
            *all = deletions(&admin, &found).await;
        }
        TopicCommand::Purge { topic, id, .. } => {
            for one in trash::named(&global.connect().await?, topic, id.as_deref()).await? {
                all.push(format!(
                    "purge deleted topic {topic} ({}), so that it cannot be restored",
                    one.topic_id
                ));
            }
        }
        TopicCommand::Restore(args) => {
            let cluster = global.connect().await?;
            let deleted = trash::one(&cluster, args).await?;
            match cluster.admin().describe_topics(vec![args.topic.clone()]).await?.first() {
                Some(topic) if topic.error.is_none() && args.replace => {
                    *all = deletions(&cluster.admin(), std::slice::from_ref(topic)).await;
                }
                Some(topic) if topic.error.is_none() => {
                    return Err(trash::name_taken(format!("topic {} already exists", args.topic)));
                }
                _ => actions.are_harmless = true,
            }
            all.push(format!("restore deleted topic {} ({})", args.topic, deleted.topic_id));
        }
        TopicCommand::DeleteRecords { topic, partition, before, .. } => {
            *all = record_losses(&global.connect().await?, topic, partition, *before).await?;
        }
        TopicCommand::ElectLeaders { topics, unclean, .. } => {
            *all = elections(&global.connect().await?, topics, *unclean).await?;
        }
        TopicCommand::Reassign(args) => {
            let (cluster, topic, index) = (global.connect().await?, &args.topic, args.partition);
            chosen(&cluster, topic, &[index]).await?;
            let described = cluster.admin().describe_topic(topic).await?;
            let now = described
                .partitions
                .iter()
                .find(|one| one.partition == index)
                .map(moves::target)
                .unwrap_or_default();
            actions.are_harmless = args.replicas.len() >= now.len();
            all.push(if args.cancel {
                format!("cancel the reassignment of {topic}-{index}")
            } else {
                format!("reassign {topic}-{index} from brokers {} to {}", list(&now), list(&args.replicas))
            });
        }
        _ => {}
    }
    Ok(actions)
}

async fn of_cluster(command: &ClusterCommand, global: &Global) -> Result<Actions, Failure> {
    let descriptions = match command {
        ClusterCommand::RemoveController { id, .. } => {
            let controllers = global.connect().await?.admin().describe_cluster().await?.controllers;
            if !controllers.iter().any(|one| one.id == *id) {
                return Err(Failure::advised(
                    format!("there is no controller {id}"),
                    "see the controllers: semel cluster quorum",
                ));
            }
            let left = controllers.iter().filter(|one| !one.observer && one.id != *id).count();
            vec![format!(
                "remove controller {id} from the quorum, which leaves {}",
                many(left as i64, "voter")
            )]
        }
        ClusterCommand::Unregister { broker, force, .. } => {
            let held = balance::check_unregister(&global.connect().await?, *broker, *force).await?;
            vec![format!("unregister broker {broker}, which holds {}", many(held as i64, "replica"))]
        }
        ClusterCommand::Features { set, allow_downgrade, .. } if !set.is_empty() => {
            let features = set.iter().map(|(name, level)| v1::update_features_request::Feature {
                name: name.clone(),
                level: *level,
                allow_downgrade: *allow_downgrade,
            });
            let request = v1::UpdateFeaturesRequest { features: features.collect(), validate_only: true };
            global.connect().await?.admin().update_features(request).await?;
            set.iter().map(|(name, level)| format!("set feature {name} to level {level}")).collect()
        }
        _ => Vec::new(),
    };
    Ok(Actions { descriptions, are_harmless: false })
}

async fn record_losses(
    cluster: &Cluster,
    topic: &str,
    partitions: &[i32],
    before: Position,
) -> Result<Vec<String>, Failure> {
    let before = before.for_deletion(cluster.now())?;
    let mut losses = Vec::new();
    for partition in chosen(cluster, topic, partitions).await? {
        let until = before.resolve(cluster, topic, partition, Isolation::ReadUncommitted).await?;
        let log = cluster.offsets(topic, partition, Isolation::ReadUncommitted).await?;
        if until > log.end {
            return Err(Failure::other(format!(
                "offset {until} is past the end of {topic}-{partition}, {}",
                log.end
            )));
        }
        if until > log.start {
            let (lost, all) = (count(until.since(log.start)), many(log.end.since(log.start), "offset"));
            let time =
                before.time().map(|time| format!(" and {}", crate::time::format(time))).unwrap_or_default();
            losses.push(format!(
                "delete the records of {topic}-{partition} before offset {until}{time}: {lost} of {all}"
            ));
        }
    }
    Ok(losses)
}

async fn elections(cluster: &Cluster, names: &[String], unclean: bool) -> Result<Vec<String>, Failure> {
    if unclean {
        let planned = cluster.admin().describe_recoveries(names.to_vec()).await?;
        return Ok(planned.iter().map(election::action).collect());
    }
    let mut elections = Vec::new();
    for topic in named_or_all(cluster, names).await? {
        for one in &topic.partitions {
            let partition = format!("{}-{}", topic.name, one.partition);
            let preferred = one.replicas.first().filter(|id| **id != one.leader && one.isr.contains(id));
            if let Some(id) = preferred {
                elections.push(format!("elect broker {id} as leader of {partition}"));
            }
        }
    }
    Ok(elections)
}

/// The losses of queues come first, because a question shows only the first actions.
async fn deletions(admin: &Admin, topics: &[v1::Topic]) -> Vec<String> {
    let names: Vec<_> = topics.iter().map(|topic| topic.name.clone()).collect();
    let mut actions = losses::of_deleting(admin, &names).await;
    actions.extend(topics.iter().map(deletion));
    actions
}

fn deletion(topic: &v1::Topic) -> String {
    format!(
        "delete topic {} with {} and all its records",
        topic.name,
        many(topic.partitions.len() as i64, "partition")
    )
}
