//! The topic settings by which records are removed, as a broker remembers them for every topic.
//!
//! Metadata that is restored from a backup may have earlier values, and one pass of retention or compaction would then remove what
//! was meant to stay. So the broker goes on with the values that keep more, and gives them to the controllers with its inventory.
//! It may have been down when they changed, so it removes nothing until every broker has done that.

use std::{collections::BTreeMap, fmt};

use semel_model::{MetadataIndex, TopicId};

use crate::{
    ClusterImage, Topic,
    config::{Effective, topic::*},
    history::{Lineage, Seen, awaited_brokers, lineage},
};

const COUNT: usize = 8;

/// In the order in which they are stored.
fn names() -> [&'static str; COUNT] {
    [
        CLEANUP_POLICY.name(),
        RETENTION_MS.name(),
        RETENTION_BYTES.name(),
        DELETE_RETENTION_MS.name(),
        MIN_COMPACTION_LAG_MS.name(),
        SEMEL_IDEMPOTENCY_WINDOW_MS.name(),
        SEMEL_IDEMPOTENCY_KEYS.name(),
        REMOTE_STORAGE_ENABLE.name(),
    ]
}

/// The settings with which a topic loses no record.
fn unlimited() -> [(&'static str, &'static str); 3] {
    [
        (RETENTION_MS.name(), "-1"),
        (RETENTION_BYTES.name(), "-1"),
        (MIN_COMPACTION_LAG_MS.name(), "9223372036854775807"),
    ]
}

/// Its text has a line for each topic: its id and the fields of [`Noted`], with tabs between them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Retentions(BTreeMap<TopicId, Noted>);

/// A topic's values, and the metadata that first had them.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Noted {
    index: MetadataIndex,
    leadership: u64,
    values: [String; COUNT],
}

impl Retentions {
    /// Takes note of a topic's settings in `image`. Returns whether they are new.
    pub fn note(&mut self, topic: TopicId, settings: &Effective, image: &ClusterImage) -> bool {
        let values = names().map(|name| settings.text(name).unwrap_or_default().to_owned());
        let (index, leadership) =
            (image.index(), image.history().last_leadership().map_or(0, |last| last.id));
        let is_new = self.0.get(&topic).is_none_or(|known| known.index < index && known.values != values);
        if is_new {
            self.0.insert(topic, Noted { index, leadership, values });
        }
        is_new
    }

    /// For a topic whose last settings this broker has lost: they may have kept everything.
    pub fn assume_unlimited(&mut self, topic: TopicId, settings: &Effective) {
        let text = |name| settings.text(name).unwrap_or_default();
        let matters =
            |name| name != MIN_COMPACTION_LAG_MS.name() || text(CLEANUP_POLICY.name()).contains("compact");
        let values = names().map(|name| {
            let unlimited = unlimited().into_iter().find(|(of, _)| *of == name && matters(name));
            unlimited.map_or(text(name), |(_, value)| value).to_owned()
        });
        self.0.entry(topic).or_insert(Noted { index: MetadataIndex::ZERO, leadership: 0, values });
    }

    /// Forgets the topics that are not `wanted`.
    pub fn retain(&mut self, wanted: impl Fn(TopicId) -> bool) {
        self.0.retain(|topic, _| wanted(*topic));
    }

    /// The index of the metadata in which a topic got the values that it has.
    #[must_use]
    pub fn since(&self, topic: TopicId) -> Option<MetadataIndex> {
        self.0.get(&topic).map(|noted| noted.index)
    }

    /// The names and values that the restored `image` has lost, and that keep more than the topic's `settings` in it.
    #[must_use]
    pub fn lost(
        &self,
        topic: TopicId,
        settings: &Effective,
        image: &ClusterImage,
    ) -> Vec<(&'static str, String)> {
        let (Some(noted), Some(restore)) = (self.0.get(&topic), image.history().restore()) else {
            return Vec::new();
        };
        let seen = Seen { index: noted.index, leadership: noted.leadership, ..Seen::default() };
        let is_newer = lineage(image, &seen) == Lineage::Restored;
        let lost = names().into_iter().zip(&noted.values).filter_map(|(name, had)| {
            let now = settings.text(name).unwrap_or_default();
            // Each policy removes what the other keeps. Once a broker has reported, nobody knows whose value is the later one.
            let value = if name == CLEANUP_POLICY.name() && !restore.inventoried.is_empty() {
                common_policies(had, now)
            } else {
                is_newer.then(|| had.clone())?
            };
            keeps_more(name, &value, now).then_some((name, value))
        });
        lost.collect()
    }

    /// Adds what [`Display`](fmt::Display) wrote, where that is newer.
    pub fn merge(&mut self, text: &str) {
        let parse = |line: &str| {
            let mut fields = line.split('\t');
            let (topic, index) =
                (TopicId::parse(fields.next()?)?, MetadataIndex(fields.next()?.parse().ok()?));
            let leadership = fields.next()?.parse().ok()?;
            // Earlier formats lack the last one.
            let values =
                fields.chain(["false"]).take(COUNT).map(str::to_owned).collect::<Vec<_>>().try_into().ok()?;
            Some((topic, Noted { index, leadership, values }))
        };
        for (topic, noted) in text.lines().filter_map(parse) {
            if self.0.get(&topic).is_none_or(|known| known.index < noted.index) {
                self.0.insert(topic, noted);
            }
        }
    }
}

impl fmt::Display for Retentions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|(topic, Noted { index, leadership, values })| {
            writeln!(f, "{topic}\t{index}\t{leadership}\t{}", values.join("\t"))
        })
    }
}

/// Whether there are [`awaited_brokers`].
#[must_use]
pub fn awaits_settings(image: &ClusterImage) -> bool {
    !awaited_brokers(image).is_empty()
}

/// The settings with which a topic loses no record, if a broker may yet tell the restored `image` of later ones than it has.
#[must_use]
pub fn suspended(topic: &Topic, image: &ClusterImage) -> Vec<(&'static str, &'static str)> {
    if predates_recovery(topic, image) && !topic.name.is_internal() && awaits_settings(image) {
        unlimited().into()
    } else {
        Vec::new()
    }
}

/// The topics that a recovery has left with an empty `cleanup.policy`, because each value might have removed what was meant to stay.
pub fn without_policy(image: &ClusterImage) -> impl Iterator<Item = &Topic> {
    let is_empty =
        |topic: &Topic| topic.configs.get(CLEANUP_POLICY.name()).is_some_and(|policy| policy.is_empty());
    image.topics().filter(move |topic| predates_recovery(topic, image) && is_empty(topic))
}

fn predates_recovery(topic: &Topic, image: &ClusterImage) -> bool {
    // A topic that was created since begins with the first epoch.
    image.history().restore().is_some_and(|restore| {
        topic.iter().next().is_some_and(|(_, first)| first.leader_epoch.get() >= restore.first_epoch)
    })
}

fn common_policies(had: &str, now: &str) -> String {
    let is_common = |policy: &&str| had.split(',').any(|kept| kept.trim() == *policy);
    now.split(',').map(str::trim).filter(is_common).collect::<Vec<_>>().join(",")
}

/// Whether the setting `name` keeps records or idempotency keys with the value `had` that it removes with the value `now`.
#[must_use]
pub fn keeps_more(name: &str, had: &str, now: &str) -> bool {
    // A negative limit is none.
    let limit = |text: &str| text.parse().ok().map(|limit: i64| limit.max(-1).cast_unsigned());
    if name == CLEANUP_POLICY.name() {
        now.split(',')
            .any(|policy| !policy.is_empty() && had.split(',').all(|kept| kept.trim() != policy.trim()))
    } else if name == SEMEL_IDEMPOTENCY_KEYS.name() || name == REMOTE_STORAGE_ENABLE.name() {
        had == "true" && now != "true"
    } else {
        names().contains(&name) && limit(had) > limit(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_values_that_keep_more_count() {
        for (name, more, less) in [
            ("retention.ms", "2000", "1000"),
            ("retention.bytes", "-1", "9223372036854775807"),
            ("cleanup.policy", "compact", "compact,delete"),
            ("semel.idempotency.keys", "true", "false"),
        ] {
            assert!(keeps_more(name, more, less), "{name}");
            assert!(!keeps_more(name, less, more) && !keeps_more(name, more, more), "{name}");
        }
        assert!(keeps_more("cleanup.policy", "delete", "compact"));
        assert!(!keeps_more("segment.ms", "2000", "1000"));
    }

    #[test]
    fn only_common_policies_remain() {
        assert_eq!(common_policies("compact", "delete"), "");
        assert_eq!(common_policies("delete, compact", "compact"), "compact");
        assert_eq!(common_policies("delete", "compact, delete"), "delete");
        assert!(keeps_more("cleanup.policy", "", "compact") && !keeps_more("cleanup.policy", "delete", ""));
    }
}
