//! The loop of automatic reassignment. Every broker watches the metadata and relieves its own directories; one plans for the cluster.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::future::{BoxFuture, join_all};
use semel_metadata::{
    Broker, ClusterImage,
    planner::auto::{Disk, Plan, Policy, Usage, Watch, is_opted_in},
};
use semel_model::{BrokerId, TopicPartition};
use semel_proto::availability_v1::{
    ChangeAutoMovesRequest, DescribeDisksRequest, change_auto_moves_request::Move,
    disk_service_client::DiskServiceClient,
};
use tokio::{task::spawn_blocking, time::timeout};

use super::{AutoReassign, TIMEOUT, sizes, usage};
use crate::context::RequestContext;

/// The shortest time between two rounds. A round visits every partition, so it grows with them.
const PAUSE: Duration = Duration::from_millis(250);
const PAUSE_PER_PARTITION: Duration = Duration::from_micros(20);

/// The brokers' disks, as they were last asked for.
#[derive(Clone, Default)]
pub(crate) struct Disks {
    pub(crate) by_broker: Arc<BTreeMap<BrokerId, Disk>>,
    has_replicas: bool,
    asked: Vec<BrokerId>,
    asked_at: Duration,
}

impl Disks {
    pub(super) fn is_any_filling(&self, policy: &Policy) -> bool {
        self.by_broker.values().any(|disk| policy.is_filling(disk.usage))
    }
}

impl AutoReassign {
    /// Runs until it is dropped.
    pub fn run(self: Arc<Self>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let mut applied = self.membership.metadata.follow();
            let mut directories_due_at = Duration::ZERO;
            loop {
                applied.mark_unchanged();
                let this = self.clone();
                let Ok((image, watch)) = spawn_blocking(move || this.observe()).await else { return };
                let policy = Policy::of(&image);
                if !image.are_auto_moves_paused() {
                    if (policy.is_enabled || watch.has_growing_topics())
                        && image.duty_broker() == Some(self.membership.id)
                        && image.brokers().nth(1).is_some()
                    {
                        self.move_replicas(&image, &watch).await;
                    }
                    if policy.is_enabled
                        && self.clock.monotonic() >= directories_due_at
                        && self.log_dirs.partitions.directories().len() > 1
                    {
                        let (this, image) = (self.clone(), image.clone());
                        let is_moving = spawn_blocking(move || this.relieve_directory(&image, &policy))
                            .await
                            .unwrap_or(false);
                        directories_due_at = self.clock.monotonic()
                            + if is_moving { policy.deletion_time() } else { policy.interval() };
                    }
                }
                let _ = timeout(policy.interval(), applied.changed()).await;
                let partitions = u32::try_from(image.partition_count()).unwrap_or(u32::MAX);
                tokio::time::sleep(PAUSE.max(PAUSE_PER_PARTITION * partitions)).await;
            }
        })
    }

    async fn move_replicas(&self, image: &Arc<ClusterImage>, watch: &Watch) {
        let disks = self.cluster_disks(image, false, TIMEOUT).await;
        let mut plan = self.plan(image, watch, &disks).await;
        // Listing every replica is worth it only if something may move.
        if !disks.has_replicas && (!plan.begin.is_empty() || disks.is_any_filling(&Policy::of(image))) {
            plan = self.plan(image, watch, &self.cluster_disks(image, true, TIMEOUT).await).await;
        }
        if plan.begin.is_empty() && plan.cancel.is_empty() {
            return;
        }
        let begin = plan.begin.iter().map(|(id, epoch, moved)| Move {
            partition: Some((*id).into()),
            partition_epoch: epoch.get(),
            goal: moved.goal.name().to_owned(),
            from: moved.from.get(),
            to: moved.to.get(),
        });
        let cancel = plan.cancel.iter().map(|id| (*id).into()).collect();
        let request = ChangeAutoMovesRequest { begin: begin.collect(), cancel, ..Default::default() };
        if let Err(failure) = self.change(RequestContext::broker(), &request).await {
            tracing::info!(error = failure.message, "cannot begin automatic reassignments yet");
        }
    }

    async fn plan(&self, image: &Arc<ClusterImage>, watch: &Watch, disks: &Disks) -> Plan {
        let (image, watch, disks, now) =
            (image.clone(), watch.clone(), disks.by_broker.clone(), self.clock.monotonic());
        spawn_blocking(move || watch.plan(&image, &disks, now)).await.unwrap_or_default()
    }

    /// Without the brokers that do not respond `within` that time. They are asked once in an interval.
    pub(crate) async fn cluster_disks(
        &self,
        image: &ClusterImage,
        with_replicas: bool,
        within: Duration,
    ) -> Disks {
        let (policy, now, known) = (&Policy::of(image), self.clock.monotonic(), self.disks.lock().clone());
        let asked: Vec<BrokerId> = image.connected_brokers().map(|one| one.id).collect();
        if known.asked == asked
            && now < known.asked_at + policy.interval()
            && (known.has_replicas || !with_replicas)
        {
            return known;
        }
        let watch = &self.watch.lock().clone();
        let ask = |Broker { id, grpc_address, .. }: &Broker| {
            let (id, channel) = (*id, self.channels.get(grpc_address));
            async move {
                let mut client = DiskServiceClient::new(channel.ok()?).max_decoding_message_size(usize::MAX);
                let call = client.describe_disks(DescribeDisksRequest { with_replicas });
                let response = timeout(within, call).await.ok()?.ok()?.into_inner();
                let replicas = response
                    .replicas
                    .into_iter()
                    .filter_map(|one| Some((one.partition?.try_into().ok()?, one.bytes)));
                let usage = Usage { total: response.total_bytes, used: response.used_bytes };
                Some((
                    id,
                    Disk {
                        usage,
                        replicas: replicas.collect(),
                        has_settled: watch.has_settled(id, policy, now),
                    },
                ))
            }
        };
        let calls: Vec<_> = image.connected_brokers().map(ask).collect();
        let by_broker = Arc::new(join_all(calls).await.into_iter().flatten().collect());
        let disks = Disks { by_broker, has_replicas: with_replicas, asked, asked_at: now };
        *self.disks.lock() = disks.clone();
        disks
    }

    /// Begins to move a replica from a directory that is filling to one with room; whether any replica is moving. Blocks.
    fn relieve_directory(&self, image: &ClusterImage, policy: &Policy) -> bool {
        let (partitions, relocations) = (&self.log_dirs.partitions, &self.log_dirs.relocations);
        if relocations.is_moving_any() {
            return true;
        }
        let directories = self.working_directories();
        let emptiest = directories.iter().max_by_key(|one| one.usable_bytes);
        let target = |_, bytes| emptiest.filter(|to| policy.may_fill(usage(to), bytes));
        let may_move = |(id, _): &(TopicPartition, u64)| image.topic(id.topic).is_some_and(is_opted_in);
        let mut filling = directories.iter().filter(|one| policy.is_filling(usage(one)));
        let relief = filling.find_map(|from| {
            policy.relief(usage(from), from.replicas.len(), sizes(image, from).filter(may_move), target)
        });
        let Some((id, to)) = relief else { return false };
        let Ok(partition) = partitions.by_id(id) else { return false };
        tracing::info!(partition = partition.name(), to = %to.path.display(), "moving a replica off a log directory that is filling up");
        let begun = relocations.relocate_at(
            partitions,
            partition.topic.as_str(),
            id.partition.get(),
            &to.path,
            policy.rate,
        );
        begun
            .inspect_err(|failure| {
                tracing::warn!(partition = partition.name(), error = failure.message, "cannot move log")
            })
            .is_ok()
    }
}
