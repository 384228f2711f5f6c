//! What restored metadata has yet to learn: the [topic settings that are in force](semel_metadata::retention), those of the
//! backup, and [`ForcedElections`].

use std::sync::atomic::Ordering;

use semel_metadata::{
    Change, ClusterImage, Topic,
    config::{Effective, broker::SEMEL_OBJECT_STORE_URL, resolve_broker, resolve_topic},
    recovery::ForcedElections,
};
use semel_model::{TopicId, causes::one_line};

use super::Partitions;
use crate::directory::Directory;

impl Partitions {
    /// The settings of a topic that is hosted here.
    pub(super) fn resolve(&self, image: &ClusterImage, topic: &Topic) -> Effective {
        let resolve = |configs| resolve_topic(image, self.me, self.settings.statics(), configs);
        let (settings, mut retentions) = (resolve(&topic.configs), self.retentions.lock());
        let mut configs = topic.configs.clone();
        if image.history().awaits_inventory(self.me) {
            if self.has_forgotten && !topic.name.is_internal() {
                retentions.assume_unlimited(topic.id, &settings);
            }
            for (name, value) in retentions.lost(topic.id, &settings, image) {
                configs.insert(name.into(), value.into());
            }
        } else if image.has_recoveries() && retentions.note(topic.id, &settings, image) {
            self.directories.iter().for_each(|directory| directory.checkpoint_soon());
        }
        for (name, value) in
            retentions.suspended(topic.id, image).into_iter().filter(|_| !topic.name.is_internal())
        {
            configs.insert(name.into(), value.into());
        }
        if configs == topic.configs { settings } else { resolve(&configs) }
    }

    /// The topic settings that the restored `image` has lost, and without which records would be removed.
    #[doc(hidden)]
    pub fn lost_settings(&self, image: &ClusterImage) -> Vec<(TopicId, &'static str, String)> {
        let (retentions, mut lost) = (self.retentions.lock(), Vec::new());
        for topic in retentions.topics().filter_map(|id| image.topic(id)) {
            let settings = resolve_topic(image, self.me, self.settings.statics(), &topic.configs);
            let of_topic = retentions.lost(topic.id, &settings, image).into_iter();
            lost.extend(of_topic.map(|(name, value)| (topic.id, name, value.to_owned())));
        }
        lost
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
