//! Letters that an earlier leader still owed are written without waiting for a member of their group to come.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use semel_kafka_wire::{KString, messages::describe_share_group_offsets as describe};
use semel_metadata::{ClusterImage, CoordinatorKind, Topic, config::dead_letters::topic_of};
use semel_model::{LeaderEpoch, PartitionIndex, TopicPartition};
use semel_runtime::budget::Principal;

use crate::{context::RequestContext, shares::Shares};

/// The shortest time between two passes.
const PAUSE: Duration = Duration::from_secs(1);

type Leaderships = BTreeSet<(TopicPartition, LeaderEpoch)>;

impl Shares {
    /// Loads the queues that may owe dead letters, whenever this broker begins to lead a partition or a queue has failed. It ends
    /// only with the broker's metadata.
    pub async fn resume_dead_letters(self: Arc<Self>) {
        let (mut changes, mut checked) = (self.membership.metadata.follow(), Leaderships::new());
        loop {
            let image = self.membership.metadata.image();
            self.dead_letters.metrics.retain(|group| topic_of(&image, group).is_some());
            let is_complete = self.resume_new(&image, &mut checked).await;
            drop(image);
            tokio::time::sleep(PAUSE).await;
            if is_complete {
                tokio::select! {
                    () = self.dead_letters.interruptions.notified() => checked.clear(),
                    changed = changes.changed() => if changed.is_err() { return },
                }
            }
        }
    }

    /// One pass over the leaderships that are not `checked`; false if it must be repeated.
    async fn resume_new(self: &Arc<Self>, image: &ClusterImage, checked: &mut Leaderships) -> bool {
        let groups: Vec<_> =
            image.configured_groups().filter(|group| topic_of(image, group).is_some()).collect();
        if groups.is_empty() || image.topic_by_name(CoordinatorKind::Group.topic()).is_none() {
            return true;
        }
        let led = image
            .topics()
            .flat_map(Topic::iter)
            .filter(|(_, state)| state.leader == Some(self.membership.id));
        let led: Leaderships = led.map(|(partition, state)| (partition, state.leader_epoch)).collect();
        let new: BTreeSet<_> = led.difference(checked).map(|(partition, _)| *partition).collect();
        let mut is_complete = true;
        if !new.is_empty() {
            for group in groups {
                is_complete &= self.resume_group(&group.into(), &new).await;
            }
        }
        if is_complete {
            *checked = led;
        }
        is_complete
    }

    /// Records that wait for their letters count as lag, so only partitions with lag are loaded.
    async fn resume_group(self: &Arc<Self>, group: &Arc<str>, among: &BTreeSet<TopicPartition>) -> bool {
        let groups = vec![describe::DescribeShareGroupOffsetsRequestGroup {
            group_id: KString::from(&**group),
            topics: None,
        }];
        let request = describe::DescribeShareGroupOffsetsRequest { groups };
        let response = self.coordinators.call(group, 1, &request, RequestContext::broker()).await;
        let Some(described) = response.ok().and_then(|mut response| response.groups.pop()) else {
            return false;
        };
        let mut is_complete = described.error_code.is_none();
        for topic in &described.topics {
            for behind in topic.partitions.iter().filter(|one| one.start_offset >= 0 && one.lag != 0) {
                let of = TopicPartition {
                    topic: topic.topic_id,
                    partition: PartitionIndex(behind.partition_index),
                };
                is_complete &= !among.contains(&of) || self.queue(&Principal::Node, group, of).is_ok();
            }
        }
        is_complete
    }
}
