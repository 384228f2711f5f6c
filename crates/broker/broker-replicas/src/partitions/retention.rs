//! What restored metadata has yet to learn: the [topic settings that are in force](semel_metadata::retention), those of the
//! backup, and [`ForcedElections`].

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::atomic::Ordering,
};

use semel_metadata::{
    Change, ClusterImage, Topic,
    config::{Effective, broker::SEMEL_OBJECT_STORE_URL, resolve_broker, resolve_topic, topic::*},
    recovery::ForcedElections,
    retention::suspended,
};
use semel_model::{MetadataIndex, TopicId, causes::one_line};

use super::Partitions;
use crate::directory::Directory;

impl Partitions {
    /// The settings of a topic that is hosted here.
    pub(super) fn resolve(&self, image: &ClusterImage, topic: &Topic) -> Effective {
        let mut configs = topic.configs.clone();
        if image.history().awaits_inventory(self.me) {
            for (name, value) in self.lost_of(image, topic, false) {
                configs.insert(name.into(), value.into());
            }
        }
        for (name, value) in suspended(topic, image) {
            configs.insert(name.into(), value.into());
        }
        resolve_topic(image, self.me, self.settings.statics(), &configs)
    }

    /// Whether only the object store can tell which topics were tiered.
    pub fn has_forgotten_tiering(&self, image: &ClusterImage) -> bool {
        let retentions = self.retentions.lock();
        let is_assumed = |topic: &Topic| retentions.since(topic.id) == Some(MetadataIndex::ZERO);
        self.settings.statics().contains_key(SEMEL_OBJECT_STORE_URL.name())
            && (self.has_forgotten || image.topics().any(is_assumed))
    }

    /// The topic settings that the restored `image` has lost, and without which records would be removed.
    /// The topics in `stored` have tiered objects, and count as tiered.
    pub fn lost_settings(
        &self,
        image: &ClusterImage,
        stored: &BTreeSet<TopicId>,
    ) -> Vec<(TopicId, &'static str, String)> {
        let mut lost = Vec::new();
        for topic in image.topics().chain(image.trash().map(|trashed| &trashed.topic)) {
            let of_topic = self.lost_of(image, topic, stored.contains(&topic.id));
            lost.extend(of_topic.into_iter().map(|(name, value)| (topic.id, name, value)));
        }
        lost
    }

    fn lost_of(
        &self,
        image: &ClusterImage,
        topic: &Topic,
        is_stored: bool,
    ) -> BTreeMap<&'static str, String> {
        let settings = resolve_topic(image, self.me, self.settings.statics(), &topic.configs);
        let mut retentions = self.retentions.lock();
        if self.has_forgotten && !topic.name.is_internal() {
            retentions.assume_unlimited(topic.id, &settings);
        }
        let mut lost: BTreeMap<_, _> = retentions.lost(topic.id, &settings, image).into_iter().collect();
        if is_stored && !settings.value(REMOTE_STORAGE_ENABLE) {
            lost.insert(REMOTE_STORAGE_ENABLE.name(), "true".to_owned());
        }
        make_valid(&mut lost, &settings);
        lost
    }

    /// Also of topics that are not hosted here: their replicas may be down while the settings change.
    pub(super) fn note_topic_settings<'a>(
        &self,
        image: &ClusterImage,
        topics: impl Iterator<Item = &'a Topic>,
    ) {
        if image.history().awaits_inventory(self.me) {
            return;
        }
        let mut has_new = false;
        for topic in topics {
            let settings = resolve_topic(image, self.me, self.settings.statics(), &topic.configs);
            has_new |= self.retentions.lock().note(topic.id, &settings, image);
        }
        if has_new {
            self.directories.iter().for_each(|directory| directory.checkpoint_soon());
        }
    }

    /// After a change of the broker's settings, or of whether it has reported its inventory.
    pub(super) fn note_backup_settings(&self, image: &ClusterImage) {
        let settings = resolve_broker(image, self.me, self.settings.statics());
        if !image.history().awaits_inventory(self.me) && self.backup_settings.lock().note(&settings, image) {
            self.directories.iter().for_each(|directory| directory.checkpoint_soon());
        }
    }

    /// The backup's settings that the restored `image` has lost.
    pub fn lost_backup_settings(&self, image: &ClusterImage) -> Vec<(&'static str, u64)> {
        let (statics, mut remembered) = (self.settings.statics(), self.backup_settings.lock());
        if self.has_forgotten && statics.contains_key(SEMEL_OBJECT_STORE_URL.name()) {
            remembered.assume_unlimited();
        }
        remembered.lost(&resolve_broker(image, self.me, statics), image)
    }

    /// The unclean elections that this broker has heard of.
    pub fn forced_elections(&self) -> ForcedElections {
        self.elections.lock().clone()
    }

    /// Stores the unclean elections among `changes`, before a replica here acts on them.
    pub(super) fn store_elections(&self, changes: &[Change], image: &ClusterImage) {
        let is_new = |id| self.elections.lock().note(id, image);
        let has_new = changes.iter().any(|change| match change {
            Change::Partition(id) => is_new(*id),
            Change::TopicCreated(id) => {
                image.topic(*id).is_some_and(|topic| topic.iter().any(|(id, _)| is_new(id)))
            }
            _ => false,
        });
        for directory in self.directories.iter().filter(|directory| has_new && !directory.dir.has_failed()) {
            let _only_writer = directory.checkpoints.lock();
            self.store_remembered(directory, image);
        }
    }

    pub(super) fn store_retentions(&self, directory: &Directory) {
        let image = self.metadata.image();
        if self.is_up_to_date.load(Ordering::Relaxed) {
            self.store_remembered(directory, &image);
        }
    }

    fn store_remembered(&self, directory: &Directory, image: &ClusterImage) {
        let text = {
            let mut retentions = self.retentions.lock();
            retentions.retain(|topic| !image.was_deleted(topic));
            let mut elections = self.elections.lock();
            elections.note_all(image);
            format!("{retentions}{elections}{}", self.backup_settings.lock())
        };
        if let Err(error) = directory.reserve().cover(|| directory.dir.write_retention(&text)) {
            tracing::warn!(
                error = one_line(&error),
                "cannot store the topics' retention settings and unclean elections"
            );
        }
    }
}

/// Changes more of a topic's `settings`, where the `lost` ones contradict them. It removes no more records for that.
fn make_valid(lost: &mut BTreeMap<&'static str, String>, settings: &Effective) {
    let lag = lost.get(MIN_COMPACTION_LAG_MS.name()).and_then(|lag| lag.parse().ok());
    if lag.is_some_and(|lag: i64| lag > settings.value(MAX_COMPACTION_LAG_MS)) {
        lost.insert(MAX_COMPACTION_LAG_MS.name(), i64::MAX.to_string());
    }
    let policy = lost.get(CLEANUP_POLICY.name()).map(String::as_str).or(settings.text(CLEANUP_POLICY.name()));
    let was_tiered = settings.value(REMOTE_STORAGE_ENABLE);
    if policy.is_some_and(|policy| policy.contains("compact"))
        && (was_tiered || lost.contains_key(REMOTE_STORAGE_ENABLE.name()))
    {
        lost.insert(CLEANUP_POLICY.name(), String::new());
        // Tiering was turned off since. Doing that again must not delete what the disks have now.
        if was_tiered {
            lost.insert(REMOTE_LOG_COPY_DISABLE.name(), "true".to_owned());
            lost.extend([LOCAL_RETENTION_MS, LOCAL_RETENTION_BYTES].map(|key| (key.name(), "-2".to_owned())));
        }
    }
}
