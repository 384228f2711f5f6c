//! Replicas whose log or directory has failed: taken offline, and opened again when that is possible.

use std::{collections::BTreeSet, sync::Arc};

use semel_log::{Known, PartitionDir, PartitionName};
use semel_metadata::ClusterImage;
use semel_model::{Offset, TopicPartition};

use super::{FoundLog, Partitions, hosted::Hosted};
use crate::partition::Partition;

impl Partitions {
    /// Takes the partitions of failed directories offline, gives up logs that failed by themselves or are damaged, and opens what
    /// could not be opened before.
    pub(crate) fn heal(&self) {
        // An older one would give a log that is opened now a role that is over, and nobody would give it another.
        let obeyed = self.obeyed.lock();
        let image = &*obeyed;
        self.directories.iter().for_each(|directory| directory.dir.recount_strays());
        self.count_damaged();
        for partition in self.all() {
            if partition.directory().dir.has_failed() {
                partition.go_offline();
                self.given_up.look();
            } else if partition.has_failed() && !partition.is_retired() {
                tracing::warn!(partition = partition.name(), "log has failed and is opened again");
                self.give_up(&partition);
            } else if self.is_to_step_out(&partition, image) {
                self.give_up(&partition);
            }
        }
        let again: Vec<TopicPartition> = self.unopened.lock().iter().copied().collect();
        if again.is_empty() {
            return;
        }
        self.host_all(&again, image);
        for id in again {
            self.take_role(id, image);
        }
    }

    /// A log is closed as a crash would, to be opened and recovered.
    fn give_up(&self, partition: &Arc<Partition>) {
        let name = PartitionName { topic: partition.topic.clone(), partition: partition.id.partition };
        let log = partition.tend(|replica, log| FoundLog {
            directory: Arc::clone(&partition.directory()),
            at: PartitionDir {
                name: name.clone(),
                path: log.dir().to_owned(),
                topic_id: Some(partition.id.topic),
            },
            known: Known {
                recovery_point: Some(log.flushed_end()),
                log_start_offset: log.log_start_offset(),
                clean: false,
            },
            high_watermark: replica.high_watermark(),
            cleaned_to: log.cleaned_to(),
        });
        let Some(log) = log else { return };
        self.given_up.log_failed(partition.id);
        self.fetchers.leave(partition.id);
        partition.retire();
        let mut hosted = Hosted::clone(&self.hosted.load());
        hosted.remove(partition.id);
        self.hosted.store(Arc::new(hosted));
        self.found.lock().insert(name, log);
        self.unopened.lock().insert(partition.id);
    }

    /// Replicas of this broker that it can't serve now, or not before the controllers know that they had failed.
    pub fn unserved(&self, image: &ClusterImage) -> BTreeSet<TopicPartition> {
        let mut unserved = self.unopened.lock().clone();
        if self.directories.iter().any(|directory| directory.dir.has_failed()) {
            let offline = self.all().into_iter().filter(|partition| partition.directory().dir.has_failed());
            unserved.extend(offline.map(|partition| partition.id));
        }
        unserved.extend(self.given_up.failed.lock().untold(self.me, image));
        // Held back because a log directory is new, and rightly: nothing was found here, and others may have more.
        let is_empty = |id: &TopicPartition| {
            let hosted = self.hosted.load().by_id.get(id).cloned();
            hosted.is_some_and(|partition| partition.watermarks().log_end_offset == Offset::ZERO)
        };
        let has_no_leader = |id: &TopicPartition| {
            image.partition(*id).is_some_and(|state| state.leader.is_none() && state.replicas.len() > 1)
        };
        unserved.extend(image.offline_replicas_of(self.me).filter(|id| has_no_leader(id) && is_empty(id)));
        unserved
    }
}
