//! Copies that leave clients their share: the settings that Kafka's own tools use (KIP-73), set before a plan is carried out and
//! removed after it.

use std::collections::{BTreeMap, BTreeSet};

use semel_client::{Cluster, ConfigChange, Resource};
use semel_metadata::planner::Move;
use semel_model::BrokerId;

use crate::{failure::Failure, output::Io};

const RATES: [&str; 2] = ["leader.replication.throttled.rate", "follower.replication.throttled.rate"];
const LISTS: [&str; 2] = ["leader.replication.throttled.replicas", "follower.replication.throttled.replicas"];

/// Lets every broker send and take at most `rate` bytes a second for the replicas that `moves` fill.
pub(crate) async fn hold(cluster: &Cluster, moves: &[Move], rate: u64) -> Result<(), Failure> {
    let admin = cluster.admin();
    // By topic: who sends, and who is filled.
    let mut topics: BTreeMap<&str, [Vec<String>; 2]> = BTreeMap::new();
    for one in moves {
        let [leaders, followers] = topics.entry(&one.topic).or_default();
        let name = |broker: &i32| format!("{}:{broker}", one.index);
        leaders.extend(one.from.iter().map(name));
        followers.extend(one.to.iter().filter(|broker| !one.from.contains(broker)).map(name));
    }
    for (topic, lists) in topics {
        let changes = LISTS.into_iter().zip(lists);
        let changes: Vec<_> =
            changes.map(|(name, list)| ConfigChange::Set(name.to_owned(), list.join(","))).collect();
        admin.alter_configs(&Resource::Topic(topic.to_owned()), &changes, false).await?;
    }
    let changes = RATES.map(|name| ConfigChange::Set(name.to_owned(), rate.to_string()));
    change_brokers(cluster, &changes).await
}

/// Removes what [`hold`] set. Also after an interrupted run: without a rate nothing is held back.
pub(crate) async fn lift(cluster: &Cluster, moves: &[Move]) -> Result<(), Failure> {
    change_brokers(cluster, &RATES.map(|name| ConfigChange::Delete(name.to_owned()))).await?;
    let changes = LISTS.map(|name| ConfigChange::Delete(name.to_owned()));
    for topic in moves.iter().map(|one| &one.topic).collect::<BTreeSet<_>>() {
        cluster.admin().alter_configs(&Resource::Topic(topic.clone()), &changes, false).await?;
    }
    Ok(())
}

/// Warns of a throttle that an interrupted command may have left. Says nothing to a user who may not read the brokers' settings.
pub(crate) async fn tell_if_set(cluster: &Cluster, io: &mut Io) {
    let Some(broker) = cluster.brokers().iter().find(|broker| !broker.fenced).map(|broker| broker.id) else {
        return;
    };
    let entries = cluster.admin().describe_configs(&Resource::Broker(broker)).await.unwrap_or_default();
    let is_limit = |value: &str| value.parse::<i64>().is_ok_and(|rate| rate < i64::MAX);
    if entries.iter().any(|entry| RATES.contains(&&*entry.name) && is_limit(&entry.value)) {
        io.tell_line("note: a replication throttle is in force; to replace and then remove it, run this with --throttle");
    }
}

async fn change_brokers(cluster: &Cluster, changes: &[ConfigChange]) -> Result<(), Failure> {
    let admin = cluster.admin();
    for broker in admin.describe_cluster().await?.brokers {
        admin.alter_configs(&Resource::Broker(BrokerId(broker.id)), changes, false).await?;
    }
    Ok(())
}
