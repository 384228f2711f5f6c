//! The evidence that a broker has about the cluster and its clients.

use std::{collections::BTreeSet, sync::Arc};

use semel_broker_replicas::{Failure, Isolation, PartitionMetrics, membership::Membership};
use semel_metadata::{
    CoordinatorId, CoordinatorKind,
    acl::{Operation, Resource},
};
use semel_proto::{
    diagnosis_v1::{DescribeActivityRequest, DescribeActivityResponse},
    recovery_v1::PartitionRecovery,
    v1::{self, list_shards_response as shards},
};
use semel_runtime::metrics::cumulative_buckets;

use crate::{
    access::Access, context::RequestContext, health::describe_recoveries, quotas::Quotas, records::Records,
    shares::Shares,
};

/// Tells operators what the broker has seen.
pub struct Inspection {
    pub(crate) membership: Arc<Membership>,
    pub(crate) access: Arc<Access>,
    pub(crate) quotas: Arc<Quotas>,
    pub(crate) metrics: Arc<PartitionMetrics>,
    pub(crate) records: Arc<Records>,
    pub(crate) shares: Arc<Shares>,
}

impl Inspection {
    /// The coordinators, and the owner of each shard. Errors: CLUSTER_AUTHORIZATION_FAILED.
    pub fn shards(&self, context: &RequestContext) -> Result<v1::ListShardsResponse, Failure> {
        self.access.require_on_cluster(context, Operation::Describe)?;
        let (image, mut listed) = (self.membership.metadata.image(), v1::ListShardsResponse::default());
        let name = |id: Option<CoordinatorId>| id.map(|id| id.to_string()).unwrap_or_default();
        for (kind, r#type) in [
            (CoordinatorKind::Transaction, v1::CoordinatorType::Transaction.into()),
            (CoordinatorKind::Group, v1::CoordinatorType::Group.into()),
        ] {
            listed.coordinators.extend(image.coordinators(kind).map(|one| shards::Coordinator {
                id: one.id.to_string(),
                r#type,
                grpc_address: one.grpc_address.to_string(),
                stopping: one.stopping,
            }));
            listed.shards.extend(image.shards(kind).map(|shard| {
                let lease = image.lease(shard);
                shards::Shard {
                    r#type,
                    index: shard.index.get(),
                    owner: name(lease.and_then(|lease| lease.owner)),
                    successor: name(lease.and_then(|lease| lease.successor)),
                    lease_epoch: lease.map_or(-1, |lease| lease.lease_epoch.get()),
                }
            }));
        }
        Ok(listed)
    }

    /// The partitions that an unclean election is for, of these topics or of all that the client may describe. Looks at every partition.
    ///
    /// Errors: TOPIC_AUTHORIZATION_FAILED, UNKNOWN_TOPIC_OR_PARTITION.
    pub fn recoveries(
        &self,
        context: &RequestContext,
        names: &[String],
    ) -> Result<Vec<PartitionRecovery>, Failure> {
        let image = self.membership.metadata.image();
        let (rights, mut topics) = (self.access.by(&image, context), Vec::new());
        for name in BTreeSet::from_iter(names) {
            rights.require(Operation::Describe, Resource::topic(name))?;
            topics.push(image.topic_by_name(name).ok_or_else(|| Failure::unknown_topic(name))?);
        }
        if names.is_empty() {
            topics.extend(image.topics().filter(|topic| rights.sees(topic.name.as_str())));
            topics.sort_by_key(|topic| &topic.name);
        }
        Ok(topics.into_iter().flat_map(|topic| describe_recoveries(&image, topic)).collect())
    }

    /// Recent refusals and consumers, as far as the caller may see them. Blocks. Errors: INVALID_REQUEST.
    pub fn activity(
        &self,
        context: &RequestContext,
        request: &DescribeActivityRequest,
    ) -> Result<DescribeActivityResponse, Failure> {
        let mut uncommitted =
            self.records.inspect(context, &request.uncommitted, Isolation::ReadUncommitted)?;
        uncommitted.retain(|partition| partition.error.is_none());
        let (rights, _timed) = (self.access.of(context), self.quotas.time(context));
        let group = request
            .share_group
            .as_deref()
            .filter(|group| rights.permits(Operation::Describe, Resource::group(group)));
        Ok(DescribeActivityResponse {
            uncommitted,
            share_read_committed: group.map(|group| self.shares.settings(group).reads_committed),
            ..self.records.activity.describe(context, &rights, request)
        })
    }

    /// This broker's running totals. Errors: CLUSTER_AUTHORIZATION_FAILED.
    pub fn traffic(&self, context: &RequestContext) -> Result<v1::DescribeTrafficResponse, Failure> {
        self.access.require_on_cluster(context, Operation::Describe)?;
        let (buckets, produce_count) = cumulative_buckets(&self.metrics.produce_seconds);
        let bucket = |(upper_bound_seconds, count)| v1::describe_traffic_response::Bucket {
            upper_bound_seconds,
            count,
        };
        Ok(v1::DescribeTrafficResponse {
            records_in: self.metrics.records_in.get(),
            bytes_in: self.metrics.bytes_in.get(),
            bytes_out: self.metrics.bytes_out.get(),
            produce_latency: buckets.into_iter().map(bucket).collect(),
            produce_count,
        })
    }

    /// The clients that were throttled lately, as far as the asking one may see them.
    #[must_use]
    pub fn throttles(&self, context: &RequestContext) -> Vec<v1::Throttle> {
        self.quotas.recent_throttles(context, &self.access.of(context))
    }

    /// The requests that were denied lately, as far as the asking client may see them.
    #[must_use]
    pub fn denials(&self, context: &RequestContext) -> Vec<v1::Denial> {
        self.access.recent_denials(context)
    }
}
