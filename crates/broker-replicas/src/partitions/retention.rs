//! What restored metadata has yet to learn: the [topic settings that are in force](semel_metadata::retention), those of the
//! backup, and [`ForcedElections`].

use std::sync::atomic::Ordering;

use semel_metadata::{
    Change, ClusterImage, Topic,
    config::{Effective, broker::SEMEL_OBJECT_STORE_URL, resolve_broker, resolve_topic},
    recovery::ForcedElections,
    retention::suspended,
};
use semel_model::{TopicId, causes::one_line};

use super::Partitions;
use crate::directory::Directory;

impl Partitions {
    /// The settings of a topic that is hosted here.
    pub(super) fn resolve(&self, image: &ClusterImage, topic: &Topic) -> Effective {
        let mut configs = topic.configs.clone();
        if image.history().awaits_inventory(self.me) {
            for (name, value) in self.lost_of(image, topic) {
                configs.insert(name.into(), value.into());
            }
        }
        for (name, value) in suspended(topic, image) {
            configs.insert(name.into(), value.into());
        }
        resolve_topic(image, self.me, self.settings.statics(), &configs)
    }

    /// The topic settings that the restored `image` has lost, and without which records would be removed.
    #[doc(hidden)]
    pub fn lost_settings(&self, image: &ClusterImage) -> Vec<(TopicId, &'static str, String)> {
        let topics = image.topics().chain(image.trash().map(|trashed| &trashed.topic));
        topics
            .flat_map(|topic| {
                self.lost_of(image, topic).into_iter().map(|(name, value)| (topic.id, name, value))
            })
            .collect()
    }

    fn lost_of(&self, image: &ClusterImage, topic: &Topic) -> Vec<(&'static str, String)> {
        let settings = resolve_topic(image, self.me, self.settings.statics(), &topic.configs);
        let mut retentions = self.retentions.lock();
        if self.has_forgotten && !topic.name.is_internal() {
            retentions.assume_unlimited(topic.id, &settings);
        }
        retentions.lost(topic.id, &settings, image)
    }

    /// Also of topics that are not hosted here: their replicas may be down while the settings change.
    pub(super) fn note_topic_settings<'a>(
        &self,
        image: &ClusterImage,
        topics: impl Iterator<Item = &'a Topic>,
    ) {
        if !image.has_recoveries() || image.history().awaits_inventory(self.me) {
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
    #[doc(hidden)]
    pub fn lost_backup_settings(&self, image: &ClusterImage) -> Vec<(&'static str, u64)> {
        let (statics, mut remembered) = (self.settings.statics(), self.backup_settings.lock());
        if self.has_forgotten && statics.contains_key(SEMEL_OBJECT_STORE_URL.name()) {
            remembered.assume_unlimited();
        }
        remembered.lost(&resolve_broker(image, self.me, statics), image)
    }

    /// The unclean elections that this broker has heard of.
    #[doc(hidden)]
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
        if image.has_recoveries() && self.is_up_to_date.load(Ordering::Relaxed) {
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
