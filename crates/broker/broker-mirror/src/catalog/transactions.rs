//! The transactions that are open in either cluster.

use std::collections::{BTreeMap, BTreeSet};

use semel_kafka_wire::{
    ApiKey, ErrorCode,
    messages::{
        DescribeTransactionsRequest, ListTransactionsRequest,
        describe_producers::{DescribeProducersRequest, ProducerState, TopicRequest},
        describe_transactions::TransactionState,
    },
};
use semel_metadata::CoordinatorKind;
use semel_mirror::catalog::some_of;

use super::{BATCH, Side, ask, coordinators::Coordinators, mirrored_names, plan::Uses};
use crate::{
    kafka_client::{Cluster, Position, Target, To},
    node::Node,
};

const OPEN: [&str; 4] = ["Ongoing", "PrepareCommit", "PrepareAbort", "PrepareEpochFence"];
/// Kafka's default for `transaction.max.timeout.ms`.
const HANGING_AFTER_MS: i64 = 15 * 60_000;

/// Describes the transactions in these partitions of the source that no coordinator will end, if there are any.
pub(crate) async fn hanging_transactions(
    source: Coordinators<'_>,
    targets: &[Target],
) -> Result<Option<String>, String> {
    let stable = source.cluster.list_offsets(targets, Position::LastStable).await;
    let ends = source.cluster.list_offsets(targets, Position::HighWatermark).await;
    let offsets = targets.iter().zip(stable.into_iter().zip(ends));
    let held = offsets.filter(|(_, offsets)| matches!(offsets, (Ok(stable), Ok(end)) if stable < end));
    let (mut old, before) = (Vec::new(), source.node.clock.now().0 - HANGING_AFTER_MS);
    each_producer(source.cluster, held.map(|(target, _)| target).collect(), |topic, partition, one| {
        let offset = one.current_txn_start_offset;
        if offset >= 0 && one.last_timestamp < before {
            old.push((one.producer_id, format!("{topic}-{partition} from offset {offset}")));
        }
    })
    .await?;
    if !old.is_empty() {
        // A live transaction can have old timestamps too.
        let live = BTreeSet::from_iter(source.open_transactions().await?.iter().map(|one| one.producer_id));
        old.retain(|(id, _)| !live.contains(id));
    }
    Ok((!old.is_empty()).then(|| {
        format!(
            "a transaction seems to hang at the source, and would prevent the cutover: check it with `kafka-transactions.sh find-hanging`, and abort it in {}",
            some_of(old.iter().map(|(_, place)| place))
        )
    }))
}

/// Visits the producers that the leaders of these partitions remember, with the topic and the partition.
async fn each_producer(
    cluster: &Cluster,
    targets: Vec<&Target>,
    mut visit: impl FnMut(&str, i32, &ProducerState),
) -> Result<(), String> {
    let mut by_leader = BTreeMap::<_, Vec<_>>::new();
    for target in targets.into_iter().filter(|target| target.leader >= 0) {
        by_leader.entry(target.leader).or_default().push(target);
    }
    for (leader, targets) in by_leader {
        for some in targets.chunks(BATCH) {
            let topics = some.chunk_by(|one, next| one.topic == next.topic).map(|same| TopicRequest {
                name: same[0].topic.clone(),
                partition_indexes: same.iter().map(|target| target.partition).collect(),
            });
            let request = DescribeProducersRequest { topics: topics.collect() };
            for topic in ask(cluster, To::Broker(leader), 0..=0, request).await?.topics {
                for partition in &topic.partitions {
                    partition
                        .active_producers
                        .iter()
                        .for_each(|one| visit(&topic.name, partition.partition_index, one));
                }
            }
        }
    }
    Ok(())
}

/// The ids of the transactions that are ongoing or completing with a mirrored partition; empty if the source cannot or may not say.
pub(crate) async fn open_transactions(
    node: &Node,
    cluster: &Cluster,
    side: Side,
    name: &str,
) -> Result<Vec<String>, String> {
    let (open, image) = (Coordinators { node, cluster, side }.open_transactions().await?, node.image());
    let mirrored = mirrored_names(&image, name);
    let open = open.iter().filter(|one| one.topics.iter().any(|data| mirrored.contains(data.topic.as_str())));
    Ok(open.map(|one| one.transactional_id.to_string()).collect())
}

impl Coordinators<'_> {
    /// From open transactions, and from what the source remembers of the `targets`.
    pub(super) async fn topics_of_producers(self, targets: &[Target]) -> Result<Uses, String> {
        let mut uses = Uses::new();
        for open in self.open_transactions().await? {
            let topics = open.topics.iter().map(|data| data.topic.to_string());
            uses.entry(open.transactional_id.to_string()).or_default().extend(topics);
        }
        if targets.is_empty() {
            return Ok(uses);
        }
        let lists = self.call_all(0..=0, ListTransactionsRequest::default()).await?;
        let known = lists.iter().flat_map(|list| &list.transaction_states);
        let names: BTreeMap<_, _> = known.map(|one| (one.producer_id, &one.transactional_id)).collect();
        each_producer(self.cluster, targets.iter().collect(), |topic, _, one| {
            if let Some(name) = names.get(&one.producer_id) {
                uses.entry(name.to_string()).or_default().insert(topic.to_owned());
            }
        })
        .await?;
        Ok(uses)
    }

    /// Sorted by id.
    pub(super) async fn open_transactions(self) -> Result<Vec<TransactionState>, String> {
        if !self.supports(ApiKey::ListTransactions, 0).await?
            || !self.supports(ApiKey::DescribeTransactions, 0).await?
        {
            return Ok(Vec::new());
        }
        let request =
            ListTransactionsRequest { state_filters: OPEN.map(Into::into).into(), ..Default::default() };
        let lists = self.call_all(0..=0, request).await?;
        lists.iter().try_for_each(|list| self.tolerate(list.error_code))?;
        let ids = Vec::from_iter(
            lists.iter().flat_map(|list| &list.transaction_states).map(|one| one.transactional_id.as_str()),
        );
        let routes = self.locate(CoordinatorKind::Transaction, &ids).await?;
        let (mut by_route, mut open) = (BTreeMap::<_, Vec<&str>>::new(), BTreeMap::new());
        for (id, route) in ids.into_iter().zip(routes) {
            match route {
                Ok(route) => by_route.entry(route).or_default().push(id),
                Err(code) => self.tolerate(code)?,
            }
        }
        for (route, ids) in by_route {
            for ids in ids.chunks(BATCH) {
                let request = DescribeTransactionsRequest {
                    transactional_ids: ids.iter().map(|&id| id.into()).collect(),
                };
                for one in self.call(route, ids[0], 0..=0, request).await?.transaction_states {
                    self.tolerate(one.error_code)?;
                    if OPEN.contains(&one.transaction_state.as_str()) {
                        open.insert(one.transactional_id.to_string(), one);
                    }
                }
            }
        }
        Ok(open.into_values().collect())
    }

    /// Errors: the coordinator may know of a transaction that it would report later.
    fn tolerate(self, code: ErrorCode) -> Result<(), String> {
        match code {
            ErrorCode::None
            | ErrorCode::TransactionalIdNotFound
            | ErrorCode::TransactionalIdAuthorizationFailed
            | ErrorCode::ClusterAuthorizationFailed
            | ErrorCode::UnsupportedVersion => Ok(()),
            code => Err(format!("cannot list the transactions {}: {code}", self.side)),
        }
    }
}
