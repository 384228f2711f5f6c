//! The changes that lose records, replicas or backups, and so need a confirmation.

use semel_client::{At, Cluster, Isolation, OffsetQuery, PartitionIndex, Resource, Timestamp, v1};
use semel_metadata::config::broker::SEMEL_BACKUP_RETENTION_MS;

use crate::{failure::Failure, flags::setting_number, moves, output::span};

/// The changes of a topic's settings by which it would lose records. `None` is a setting that goes back to its default.
pub(crate) async fn retention_losses(
    cluster: &Cluster,
    topic: &str,
    changes: &[(&str, Option<&str>)],
) -> Result<Vec<String>, Failure> {
    if changes.is_empty() {
        return Ok(Vec::new());
    }
    let entries = cluster.admin().describe_configs(&Resource::Topic(topic.to_owned())).await?;
    let loss = |&(name, value): &(&str, Option<&str>)| {
        let entry = entries.iter().find(|entry| entry.name.eq_ignore_ascii_case(name))?;
        let (name, now) = (entry.name.as_str(), entry.value.as_str());
        // A negative limit is none.
        let limit = |value| setting_number(name, value).map(|limit| u64::try_from(limit).unwrap_or(u64::MAX));
        let loses = match (name, value) {
            ("retention.ms" | "retention.bytes" | "cleanup.policy", None) => {
                entry.source() == v1::describe_configs_response::Source::Topic
            }
            ("retention.ms" | "retention.bytes", Some(value)) => limit(value)? < limit(now)?,
            ("semel.idempotency.keys", Some(value)) if value.trim().eq_ignore_ascii_case("false") => {
                now.eq_ignore_ascii_case("true")
                    || entry.source() == v1::describe_configs_response::Source::Default
            }
            ("remote.storage.enable" | "semel.idempotency.keys", _) => {
                let is_true = |value: &str| value.trim().eq_ignore_ascii_case("true");
                is_true(now) && !value.is_some_and(is_true)
            }
            ("cleanup.policy", Some(value)) => {
                semel_model::input::list(value).any(|one| !now.contains(&one.to_lowercase()))
            }
            _ => false,
        };
        let value = value.unwrap_or("its default");
        let now = if now.eq_ignore_ascii_case(value) { "its default" } else { now };
        let what = if name == "semel.idempotency.keys" { "its idempotency keys" } else { "records" };
        loses
            .then(|| format!("change {name} of topic {topic} from {now} to {value}, which may delete {what}"))
    };
    let mut losses: Vec<String> = changes.iter().filter_map(loss).collect();
    // The default keeps older records for groups that have not read them, and a time that is set does not.
    let is_default = |entry: &v1::describe_configs_response::Entry| {
        entry.source() == v1::describe_configs_response::Source::Default
    };
    let time = changes
        .iter()
        .find(|(name, _)| name.eq_ignore_ascii_case("retention.ms"))
        .and_then(|(_, value)| *value);
    if let Some(ms) = time.and_then(|value| setting_number("retention.ms", value)).filter(|ms| *ms >= 0)
        && losses.is_empty()
        && entries.iter().any(|entry| entry.name == "retention.ms" && is_default(entry))
        && has_records_before(cluster, topic, Timestamp(cluster.now().get().saturating_sub(ms).max(0)))
            .await?
    {
        losses.push(format!(
            "set retention.ms of topic {topic}, which deletes its records that are older than {}",
            span(ms)
        ));
    }
    Ok(losses)
}

async fn has_records_before(cluster: &Cluster, topic: &str, time: Timestamp) -> Result<bool, Failure> {
    for partition in cluster.admin().describe_topic(topic).await?.partitions {
        let (partition, isolation) = (PartitionIndex(partition.partition), Isolation::ReadUncommitted);
        let log = cluster.offsets(topic, partition, isolation).await?;
        let query = OffsetQuery { topic: topic.to_owned(), partition, at: At::Time(time) };
        if cluster.find_offset(&query, isolation).await?.offset.unwrap_or(log.end) > log.start {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The change of the cluster's settings by which cuts would expire sooner.
pub(crate) async fn backup_loss(
    cluster: &Cluster,
    changes: &[(&str, Option<&str>)],
) -> Result<Option<String>, Failure> {
    let name = SEMEL_BACKUP_RETENTION_MS.name();
    let Some((_, value)) = changes.iter().find(|(changed, _)| changed.eq_ignore_ascii_case(name)) else {
        return Ok(None);
    };
    let entries = cluster.admin().describe_configs(&Resource::ClusterDefault).await?;
    let now =
        entries.iter().find(|entry| entry.name == name).and_then(|entry| setting_number(name, &entry.value));
    // Without an entry, the controllers' file may have any value.
    let is_kept =
        now.zip(value.and_then(|value| setting_number(name, value))).is_some_and(|(now, next)| next >= now);
    let value = value.and_then(|value| setting_number(name, value)).map_or("its default".to_owned(), span);
    Ok((!is_kept).then(|| format!("change {name} to {value}, which deletes all older backup cuts")))
}

/// The loss of replicas, if `factor` is below what a partition of the topic has.
pub(crate) fn replica_loss(topic: &v1::Topic, factor: u16) -> Option<String> {
    let now = topic.partitions.iter().map(|one| moves::target(one).len()).max()?;
    (usize::from(factor) < now)
        .then(|| format!("lower the replication factor of topic {} from {now} to {factor}", topic.name))
}
