//! Warnings about topics and settings that the cluster accepts, but that protect records less than it may seem.

use semel_client::Cluster;
use semel_metadata::config::{
    Setting, Support,
    topic::{
        FLUSH_MESSAGES, FLUSH_MS, LOCAL_RETENTION_BYTES, LOCAL_RETENTION_MS, REMOTE_STORAGE_ENABLE,
        SEMEL_DURABILITY,
    },
    topic_setting,
};

use crate::{flags::setting_number, lookup::readable_settings, output::Io};

/// Warns about the values that were just `set` on a topic.
pub(crate) async fn warn_of_topic_settings(
    cluster: &Cluster,
    topic: &str,
    set: &[(String, String)],
    io: &mut Io,
) {
    warn_of_inert_settings(set.iter().filter_map(|(name, _)| topic_setting(name)), io);
    warn_of_unsynced_topic(cluster, topic, set, io).await;
    warn_of_unread_headers(topic, set, io);
    warn_of_no_local_retention(cluster, topic, set, io).await;
}

pub(crate) fn warn_of_inert_settings(set: impl Iterator<Item = &'static Setting>, io: &mut Io) {
    for inert in set.filter(|setting| setting.support != Support::Acts) {
        io.tell_line(&format!("{}: {}", inert.def.name, inert.def.doc));
    }
}

/// Warns if the values that were just `set` leave a topic without the syncs that its settings seem to ask for.
async fn warn_of_unsynced_topic(cluster: &Cluster, topic: &str, set: &[(String, String)], io: &mut Io) {
    let names = [SEMEL_DURABILITY.name(), FLUSH_MESSAGES.name(), FLUSH_MS.name()];
    if !set.iter().any(|(name, _)| names.contains(&name.as_str())) {
        return;
    }
    // The broker that responds may not have the change yet, so the new values take precedence.
    let described = readable_settings(cluster, topic).await;
    let [durability, messages, ms] = names.map(|name| {
        let new = set.iter().find(|(one, _)| one == name).map(|(_, value)| value);
        new.or_else(|| described.iter().find(|entry| entry.name == name).map(|entry| &entry.value))
    });
    let limits = [(FLUSH_MESSAGES.name(), messages), (FLUSH_MS.name(), ms)]
        .map(|(name, value)| setting_number(name, value?).map(|limit| limit < i64::MAX));
    let warning = match durability.map(|value| value.trim().to_lowercase()).as_deref() {
        Some("os") if limits.contains(&Some(true)) => {
            "flush.messages and flush.ms have no effect with semel.durability=os; set semel.durability=interval"
        }
        Some("interval") if limits == [Some(false); 2] => {
            "semel.durability=interval sets no limit on unsynced records; set flush.messages or flush.ms"
        }
        _ => return,
    };
    io.tell_line(&format!("warning: topic {topic}: {warning}"));
}

/// Warns if the values that were just `set` stop the broker from reading the headers in compressed batches.
fn warn_of_unread_headers(topic: &str, set: &[(String, String)], io: &mut Io) {
    let is_off = |value: &str| value.trim().eq_ignore_ascii_case("false");
    if set.iter().any(|(name, value)| name == "semel.compressed.validation" && is_off(value)) {
        io.tell_line(&format!(
            "warning: topic {topic}: without validation, the header semel-expected-offset may be ignored in compressed batches"
        ));
    }
}

/// Warns if the values that were just `set` turn tiering on without a local limit, as Kafka's defaults do.
async fn warn_of_no_local_retention(cluster: &Cluster, topic: &str, set: &[(String, String)], io: &mut Io) {
    let new = |name: &str| set.iter().find(|(one, _)| one == name).map(|(_, value)| value);
    if !new(REMOTE_STORAGE_ENABLE.name()).is_some_and(|value| value.trim().eq_ignore_ascii_case("true")) {
        return;
    }
    // The broker that responds may not have the change yet, so the new values take precedence.
    let described = readable_settings(cluster, topic).await;
    let is_unlimited = |name: &str| {
        let value = new(name).or_else(|| described.iter().find(|one| one.name == name).map(|one| &one.value));
        value.and_then(|value| setting_number(name, value)).is_some_and(|limit| limit < 0)
    };
    if is_unlimited(LOCAL_RETENTION_MS.name()) && is_unlimited(LOCAL_RETENTION_BYTES.name()) {
        io.tell_line(&format!(
            "warning: topic {topic}: tiering saves no disk space until you set local.retention.ms or local.retention.bytes"
        ));
    }
}

/// Warns of what breaks when added partitions move keys. Says nothing if the topic's configuration cannot be read.
pub(crate) async fn warn_of_moved_keys(cluster: &Cluster, topic: &str, io: &mut Io) {
    let settings = readable_settings(cluster, topic).await;
    if settings.iter().any(|one| one.name == "cleanup.policy" && one.value.contains("compact")) {
        io.tell_line(&format!(
            "warning: {topic} is compacted, and adding partitions maps many keys to a different partition; their old values stay in the old partition, even after a tombstone"
        ));
    }
}

/// Says, after partitions were added, what that means for the order of records.
pub(crate) fn note_reordered_keys(topic: &str, io: &mut Io) {
    io.tell_line(&format!(
        "note: new records of many keys of {topic} will go to another partition, and can be read before their older ones"
    ));
}
