//! Mirrors that need an operator. The metadata has all the facts, so every broker reports the same.

use semel_metadata::mirror::Phase;

use super::Diagnosis;
use crate::health::{
    kind::{self, Kind},
    sample::sample,
};

impl Diagnosis<'_> {
    pub(super) fn mirrors(&mut self) {
        let image = &self.facts.image;
        for (name, mirror) in image.mirrors() {
            let (subject, first_cause) = (format!("mirror {name}"), self.causes.len());
            let mut stopped: Vec<_> = image
                .topics_of_mirror(name)
                .filter_map(|(topic, mirrored)| Some((&topic.name, mirrored.stopped.as_ref()?)))
                .collect();
            stopped.sort_unstable();
            if let Some((first, reason)) = stopped.first() {
                // Deleting a promoted topic would delete the only copy of its new records.
                let remedy = match mirror.phase.precedes_cutover() {
                    true => kind::MIRROR_STOPPED.remedy,
                    false => {
                        "this cluster has the current records, so keep its topics; to compare them again: semel mirror resume NAME; to give up the rollback: semel mirror delete NAME"
                    }
                };
                let message = format!("topics are no longer copied; {first}: {reason}");
                let affected = sample(&stopped, |(topic, _)| topic.to_string());
                self.add(Kind { remedy, ..kind::MIRROR_STOPPED }, &subject, message, Some(affected));
            }
            if mirror.phase == Phase::Forcing {
                let message =
                    "a forced cutover has not finished, so its topics are neither copied nor writable";
                let remedy = "finish it: semel mirror cutover NAME --force";
                self.add(Kind { remedy, ..kind::MIRROR_FAILING }, &subject, message.to_owned(), None);
            } else if let Some(problem) = &mirror.trouble {
                self.add(kind::MIRROR_FAILING, &subject, problem.clone(), None);
            }
            if let Some(alarm) = &mirror.alarm {
                self.add(kind::MIRROR_SOURCE_WRITTEN, &subject, alarm.clone(), None);
            }
            for cause in &mut self.causes[first_cause..] {
                cause.remedy = cause.remedy.replace("NAME", name);
            }
        }
    }

    /// Whether the producers of a partition, named as `topic-0`, are those of a mirror's source.
    pub(super) fn is_copy(&self, partition: &str) -> bool {
        let image = &self.facts.image;
        let topic = partition.rsplit_once('-').and_then(|(topic, _)| image.topic_by_name(topic));
        topic.and_then(|topic| image.mirrored(topic.id)).is_some_and(|topic| topic.cut_offsets.is_empty())
    }
}
