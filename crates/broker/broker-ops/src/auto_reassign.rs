//! Automatic reassignment as clients and other brokers see it. [`planning`] runs it, and [`semel_metadata::planner::auto`] decides.

mod planning;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use semel_broker_replicas::{DirectoryInfo, Failure, membership::Membership};
use semel_env::Clock;
use semel_kafka_wire::ErrorCode;
use semel_metadata::{
    ClusterImage,
    acl::Operation,
    config::{FOLLOWER_RATE, LEADER_RATE, throttled_rate},
    planner::auto::{Plan, Policy, Usage, Watch},
    version::SAFE_DEFAULTS,
};
use semel_model::{MetadataIndex, TopicPartition};
use semel_node::{
    controller_client::Repeat,
    transport::grpc::{ChannelPool, forwarded},
};
use semel_proto::{
    availability_v1::{
        ChangeAutoMovesRequest, DescribeDisksResponse,
        availability_service_client::AvailabilityServiceClient, describe_disks_response,
    },
    reassign_v1 as pb,
};

use crate::{context::RequestContext, log_dirs::LogDirAdmin, peers::BRIEF};

/// How long the controller may take, and then the metadata here.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Repairs and balances the cluster, and this broker's log directories.
pub struct AutoReassign {
    membership: Arc<Membership>,
    log_dirs: Arc<LogDirAdmin>,
    clock: Arc<dyn Clock>,
    watch: Mutex<Watch>,
    disks: Mutex<planning::Disks>,
    channels: ChannelPool,
}

impl AutoReassign {
    pub(crate) fn new(
        membership: Arc<Membership>,
        log_dirs: Arc<LogDirAdmin>,
        clock: Arc<dyn Clock>,
    ) -> Self {
        Self {
            membership,
            log_dirs,
            clock,
            watch: Mutex::default(),
            disks: Mutex::default(),
            channels: ChannelPool::default(),
        }
    }

    /// Brings the disks up to date that [`describe`](Self::describe) goes by. Errors: CLUSTER_AUTHORIZATION_FAILED.
    pub async fn look_at_disks(&self, context: &RequestContext) -> Result<(), Failure> {
        self.log_dirs.access.require_on_cluster(context, Operation::Describe)?;
        let image = self.membership.metadata.image();
        if self.cluster_disks(&image, false, BRIEF).await.is_any_filling(&Policy::of(&image)) {
            self.cluster_disks(&image, true, BRIEF).await;
        }
        Ok(())
    }

    /// Visits every partition. Errors: CLUSTER_AUTHORIZATION_FAILED.
    pub fn describe(&self, context: &RequestContext) -> Result<pb::DescribeAutoReassignResponse, Failure> {
        self.log_dirs.access.require_on_cluster(context, Operation::Describe)?;
        let (image, watch) = self.observe();
        let policy = Policy::of(&image);
        let disks = self.disks.lock().by_broker.clone();
        let Plan { obstacles, mut countdowns, begin, .. } =
            watch.plan(&image, &disks, self.clock.monotonic());
        if !begin.is_empty() && image.auto_moves().next().is_none() {
            countdowns.push(semel_metadata::planner::auto::ABOUT_TO_BEGIN.to_owned());
        }
        let moves = image.auto_moves().filter_map(|(id, moved)| {
            let (topic, goal) = (image.topic(id.topic)?.name.to_string(), moved.goal.name().to_owned());
            Some(pb::AutoMove {
                topic,
                partition: id.partition.get(),
                goal,
                from: moved.from.get(),
                to: moved.to.get(),
            })
        });
        let mut moves: Vec<pb::AutoMove> = moves.collect();
        moves.sort_by(|a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));
        let states = [
            ("off", !policy.is_enabled && moves.is_empty()),
            ("paused", image.are_auto_moves_paused()),
            ("moving", !moves.is_empty()),
            ("blocked", !obstacles.is_empty()),
            ("waiting", !countdowns.is_empty()),
        ];
        Ok(pb::DescribeAutoReassignResponse {
            state: states.into_iter().find(|(_, is_so)| *is_so).map_or("idle", |(state, _)| state).to_owned(),
            reasons: [obstacles, countdowns, throttle_note(&image).into_iter().collect()].concat(),
            moves,
            drained_brokers: image.drained_brokers().map(|id| id.get()).collect(),
            balances: policy.balances,
            rate: policy.rate,
        })
    }

    /// Errors: CLUSTER_AUTHORIZATION_FAILED, BROKER_ID_NOT_REGISTERED, INVALID_REQUEST; UNSUPPORTED_VERSION from an earlier controller.
    pub async fn alter(
        &self,
        context: &RequestContext,
        request: pb::AlterAutoReassignRequest,
    ) -> Result<(), Failure> {
        self.log_dirs.access.require_on_cluster(context, Operation::Alter)?;
        let mut drained: BTreeMap<i32, bool> = request.drain.iter().map(|id| (*id, true)).collect();
        if let Some(id) = request.undrain.iter().find(|id| drained.insert(**id, false) == Some(true)) {
            return Err(Failure::new(
                ErrorCode::InvalidRequest,
                format!("broker {id} is in both drain and undrain"),
            ));
        }
        let (paused, cancel_all) = (request.paused, request.cancel_moves);
        let keep_factor = request.keep_replication_factor;
        // An earlier controller would ignore the field.
        if !keep_factor.is_empty() && self.membership.metadata.image().metadata_version() < SAFE_DEFAULTS {
            return Err(Failure::new(
                ErrorCode::UnsupportedVersion,
                format!(
                    "confirming a replication factor needs metadata.version {SAFE_DEFAULTS}: run semel cluster upgrade"
                ),
            ));
        }
        let change =
            ChangeAutoMovesRequest { paused, cancel_all, drained, keep_factor, ..Default::default() };
        self.change(context, &change).await?;
        let ChangeAutoMovesRequest { drained, keep_factor, .. } = &change;
        context.audit(
            "alter_auto_reassign",
            format_args!(
                "paused {paused:?}, cancel {cancel_all}, drained {drained:?}, keep factor {keep_factor:?}"
            ),
        );
        Ok(())
    }

    /// This broker's disks. Blocks.
    #[must_use]
    pub fn disks(&self, with_replicas: bool) -> DescribeDisksResponse {
        let (image, mut response) = (self.membership.metadata.image(), DescribeDisksResponse::default());
        for directory in self.working_directories() {
            let Usage { total, used } = usage(&directory);
            response.total_bytes += total;
            response.used_bytes += used;
            let sized = sizes(&image, &directory).take_while(|_| with_replicas);
            response.replicas.extend(
                sized.map(|(id, bytes)| describe_disks_response::Replica {
                    partition: Some(id.into()),
                    bytes,
                }),
            );
        }
        response
    }

    fn working_directories(&self) -> Vec<DirectoryInfo> {
        let mut directories = self.log_dirs.partitions.describe_directories();
        directories.retain(|directory| directory.failure.is_none());
        directories
    }

    /// The metadata, and the watch that has seen it. Visits every partition.
    fn observe(&self) -> (Arc<ClusterImage>, Watch) {
        let mut watch = self.watch.lock();
        let image = self.membership.metadata.image();
        watch.observe(&image, self.clock.monotonic());
        (image, watch.clone())
    }

    /// Returns when the change is in force here.
    async fn change(
        &self,
        context: &RequestContext,
        request: &ChangeAutoMovesRequest,
    ) -> Result<(), Failure> {
        let caller = &context.forwarded();
        let call = |channel| async move {
            AvailabilityServiceClient::new(channel)
                .change_auto_moves(forwarded::request(request.clone(), caller))
                .await
        };
        let response = self.membership.controller.call_on(TIMEOUT, Repeat::Safe, call).await?;
        self.membership.metadata.wait_for(MetadataIndex(response.metadata_index), TIMEOUT).await;
        Ok(())
    }
}

/// An interrupted `--throttle` leaves Kafka's throttle in place, and the cluster finishes its drain without the command.
fn throttle_note(image: &ClusterImage) -> Option<String> {
    let is_throttled =
        |id: &_| [LEADER_RATE, FOLLOWER_RATE].iter().any(|name| throttled_rate(image, *id, name).is_some());
    let brokers: Vec<String> =
        image.brokers().map(|one| one.id).filter(is_throttled).map(|id| id.to_string()).collect();
    (!brokers.is_empty()).then(|| {
        format!(
            "a replication throttle on broker {} also slows moves and restarted replicas; to remove it, run for each: semel config \
             unset --broker ID {LEADER_RATE} {FOLLOWER_RATE}",
            brokers.join(",")
        )
    })
}

fn usage(directory: &DirectoryInfo) -> Usage {
    Usage { total: directory.total_bytes, used: directory.total_bytes.saturating_sub(directory.usable_bytes) }
}

fn sizes(image: &ClusterImage, directory: &DirectoryInfo) -> impl Iterator<Item = (TopicPartition, u64)> {
    directory.replicas.iter().filter_map(|one| {
        let topic = image.topic_by_name(one.topic.as_str())?.id;
        Some((TopicPartition { topic, partition: one.partition }, one.size_bytes))
    })
}
