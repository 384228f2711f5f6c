//! Who leads and who holds partitions, as operators change it: forwarded to the controller, with the topics' names as ids.

use std::{collections::BTreeMap, time::Duration};

use futures::future::BoxFuture;
use semel_broker_replicas::Failure;
use semel_metadata::{ClusterImage, acl::Operation};
use semel_model::{MetadataIndex, PartitionIndex, TopicPartition};
use semel_node::controller_client::Repeat;
use semel_proto::{
    internal::v1 as internal,
    metadata::{topic_id, topic_id_bytes},
    v1,
};

use super::Admin;
use crate::context::RequestContext;

/// How long to wait for news when a client names a topic that is not known here.
const NEWS_WAIT: Duration = Duration::from_secs(2);

/// A partition as clients name it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Named {
    /// Its topic's name.
    pub topic: String,
    /// Its index.
    pub partition: i32,
}

impl Named {
    /// Before one is made for each partition of a request, which names a topic once for any number of them.
    ///
    /// Errors: INVALID_REQUEST if they would take more memory than those of any cluster.
    pub fn check_sizes<'a>(topics: impl Iterator<Item = (&'a str, usize)>) -> Result<(), Failure> {
        const BYTES_MAX: usize = 128 << 20;
        let each =
            topics.map(|(name, partitions)| (size_of::<Self>() + name.len()).saturating_mul(partitions));
        if each.fold(0, usize::saturating_add) > BYTES_MAX {
            return Err(Failure::new(
                semel_kafka_wire::ErrorCode::InvalidRequest,
                "the request contains too many partitions: split it",
            ));
        }
        Ok(())
    }
}

/// What became of one partition.
pub type Outcome = (Named, Result<(), Failure>);

/// Who shall hold a partition, the preferred leader first; `None`: as before the move that is under way.
pub(crate) type Target = Option<Vec<i32>>;

fn resolve(image: &ClusterImage, named: &Named) -> Option<TopicPartition> {
    let topic = image.topic_by_name(&named.topic)?;
    let partition = PartitionIndex(named.partition);
    topic.partition(partition).map(|_| TopicPartition { topic: topic.id, partition })
}

fn name(image: &ClusterImage, id: TopicPartition) -> Option<Named> {
    let topic = image.topic(id.topic)?;
    Some(Named { topic: topic.name.to_string(), partition: id.partition.get() })
}

/// The partition of a controller's result, if it has one.
fn partition_of(topic: &[u8], partition: i32) -> Option<TopicPartition> {
    Some(TopicPartition { topic: topic_id(topic).ok()?, partition: PartitionIndex(partition) })
}

fn outcome(error: Option<v1::Error>) -> Result<(), Failure> {
    error.map_or(Ok(()), |error| Err(Failure::from(error)))
}

/// A line for each topic.
fn audit(context: &RequestContext, action: &str, outcomes: &[Outcome]) {
    let mut topics = BTreeMap::<&str, Vec<i32>>::new();
    for (named, _) in outcomes.iter().filter(|(_, result)| result.is_ok()) {
        topics.entry(&named.topic).or_default().push(named.partition);
    }
    for (topic, partitions) in topics {
        context.audit(action, format_args!("topic {topic:?}, partitions {partitions:?}"));
    }
}

impl Admin {
    /// The partitions that exist, and the others as outcomes.
    ///
    /// One that is not known here may have been created a moment ago through another broker: then this one first hears
    /// what the controllers have committed by now.
    async fn resolve<T>(
        &self,
        mut asked: Vec<(Named, T)>,
    ) -> (BTreeMap<TopicPartition, (Named, T)>, Vec<Outcome>) {
        let image = self.membership.metadata.image();
        if asked.iter().any(|(named, _)| resolve(&image, named).is_none())
            && let Ok(quorum) = self.describe_quorum_by_leader(RequestContext::broker()).await
        {
            self.membership.metadata.wait_for(MetadataIndex(quorum.committed_index), NEWS_WAIT).await;
        }
        let image = self.membership.metadata.image();
        let mut known = BTreeMap::new();
        let mut unknown = Vec::new();
        for (named, with) in asked.drain(..) {
            match resolve(&image, &named) {
                Some(id) => {
                    known.insert(id, (named, with));
                }
                None => {
                    let failure = Failure::unknown_partition(&named.topic, named.partition);
                    unknown.push((named, Err(failure)));
                }
            }
        }
        (known, unknown)
    }

    /// Moves leaderships of these partitions, `None`: of all (KIP-460).
    ///
    /// Errors, for a partition: ELECTION_NOT_NEEDED, PREFERRED_LEADER_NOT_AVAILABLE, ELIGIBLE_LEADERS_NOT_AVAILABLE,
    /// UNKNOWN_TOPIC_OR_PARTITION. Of all, only those are told whose leader is not the right one already.
    pub async fn elect_leaders(
        &self,
        context: &RequestContext,
        partitions: Option<Vec<Named>>,
        unclean: bool,
        within: Duration,
    ) -> Result<Vec<Outcome>, Failure> {
        self.elect_leaders_boxed(context, partitions, unclean, within).await
    }

    fn elect_leaders_boxed<'a>(
        &'a self,
        context: &'a RequestContext,
        partitions: Option<Vec<Named>>,
        unclean: bool,
        within: Duration,
    ) -> BoxFuture<'a, Result<Vec<Outcome>, Failure>> {
        Box::pin(async move {
            self.access.require_on_cluster(context, Operation::Alter)?;
            let (known, mut outcomes) = match partitions {
                None => (BTreeMap::new(), Vec::new()),
                Some(named) => {
                    let (known, unknown) =
                        self.resolve(named.into_iter().map(|one| (one, ())).collect()).await;
                    // An empty list would mean all.
                    if known.is_empty() {
                        return Ok(unknown);
                    }
                    (known, unknown)
                }
            };
            let partition = |id: &TopicPartition| internal::elect_leaders_request::Partition {
                topic_id: topic_id_bytes(id.topic),
                partition: id.partition.get(),
            };
            let request =
                internal::ElectLeadersRequest { partitions: known.keys().map(partition).collect(), unclean };
            let response = self
                .forward(context, within, Repeat::Safe, &request, |mut client, request| async move {
                    client.elect_leaders(request).await
                })
                .await?;
            self.applied(response.metadata_index).await;
            let image = self.membership.metadata.image();
            outcomes.extend(response.results.into_iter().filter_map(|result| {
                let named = name(&image, partition_of(&result.topic_id, result.partition)?)?;
                Some((named, outcome(result.error)))
            }));
            audit(context, if unclean { "elect_unclean_leaders" } else { "elect_leaders" }, &outcomes);
            Ok(outcomes)
        })
    }

    /// Begins, changes or cancels the move of partitions to other brokers (KIP-455). `allow_factor_change`: whether one
    /// may get another number of replicas (KIP-860).
    ///
    /// Errors, for a partition: INVALID_REPLICA_ASSIGNMENT, INVALID_REPLICATION_FACTOR, NO_REASSIGNMENT_IN_PROGRESS,
    /// UNKNOWN_TOPIC_OR_PARTITION.
    pub async fn reassign(
        &self,
        context: &RequestContext,
        targets: Vec<(Named, Target)>,
        allow_factor_change: bool,
        within: Duration,
    ) -> Result<Vec<Outcome>, Failure> {
        self.reassign_boxed(context, targets, allow_factor_change, within).await
    }

    fn reassign_boxed<'a>(
        &'a self,
        context: &'a RequestContext,
        targets: Vec<(Named, Target)>,
        allow_factor_change: bool,
        within: Duration,
    ) -> BoxFuture<'a, Result<Vec<Outcome>, Failure>> {
        Box::pin(async move {
            self.access.require_on_cluster(context, Operation::Alter)?;
            let (known, mut outcomes) = self.resolve(targets).await;
            if known.is_empty() {
                return Ok(outcomes);
            }
            let request = internal::AlterPartitionReassignmentsRequest {
                partitions: known
                    .iter()
                    .map(|(id, (_, target))| internal::alter_partition_reassignments_request::Partition {
                        topic_id: topic_id_bytes(id.topic),
                        partition: id.partition.get(),
                        replicas: target.clone().unwrap_or_default(),
                    })
                    .collect(),
                allow_replication_factor_change: allow_factor_change,
            };
            // To move a partition where it goes already changes nothing; to cancel twice is an error.
            let cancels = known.values().any(|(_, target)| target.is_none());
            let repeat = if cancels { Repeat::OnlyIfNotSent } else { Repeat::Safe };
            let response = self
                .forward(context, within, repeat, &request, |mut client, request| async move {
                    client.alter_partition_reassignments(request).await
                })
                .await?;
            self.applied(response.metadata_index).await;
            outcomes.extend(response.results.into_iter().filter_map(|result| {
                let (named, _) = known.get(&partition_of(&result.topic_id, result.partition)?)?;
                Some((named.clone(), outcome(result.error)))
            }));
            audit(context, "reassign_partitions", &outcomes);
            Ok(outcomes)
        })
    }
}
