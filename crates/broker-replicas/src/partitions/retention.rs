//! The topic settings that are in force here, also while restored metadata has yet to learn them: see [`semel_metadata::retention`].

use std::sync::atomic::Ordering;

use semel_metadata::{
    ClusterImage, Topic,
    config::{Effective, resolve_topic},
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

    pub(super) fn store_retentions(&self, directory: &Directory) {
        let image = self.metadata.image();
        if !image.has_recoveries() || !self.is_up_to_date.load(Ordering::Relaxed) {
            return;
        }
        let text = {
            let mut retentions = self.retentions.lock();
            retentions.retain(|topic| !image.was_deleted(topic));
            retentions.to_string()
        };
        if let Err(error) = directory.reserve().cover(|| directory.dir.write_retention(&text)) {
            tracing::warn!(error = one_line(&error), "cannot store the topics' retention settings");
        }
    }
}
