//! The evidence that nodes keep for diagnosis: many partitions, groups or transactions in few calls.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures::future::{BoxFuture, join_all};
use semel_model::BrokerId;
use semel_proto::diagnosis_v1::{self as diagnosis, diagnosis_service_client::DiagnosisServiceClient};
use semel_proto::v1::{
    self, CoordinatorType, ErrorCode, broker_inspection_service_client::BrokerInspectionServiceClient,
    group_inspection_service_client::GroupInspectionServiceClient,
    transaction_inspection_service_client::TransactionInspectionServiceClient,
};
use tonic::{Response, Status};

use crate::{
    Cluster, Error,
    channel::Channel,
    coordinator::{ANSWER_BYTES_MAX, Coordinator},
    error::{Failed, Safety},
};

/// The time that one node has to respond. It is short, since diagnosis is most wanted while nodes are down.
const NODE_TIMEOUT: Duration = Duration::from_secs(5);
/// The time limit for refreshing a known list of brokers. Without a controller quorum, a refresh takes several seconds.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(1);
/// The partitions, and the offsets to count from, that a broker takes in one call.
const QUERIES_MAX: usize = 20_000;

/// The calls by which tools diagnose a cluster. Cheap to clone.
///
/// ```no_run
/// # async fn example(cluster: semel_client::Cluster) -> Result<(), Box<dyn std::error::Error>> {
/// let open = cluster.inspector().open_transactions().await?;
/// # Ok(()) }
/// ```
#[derive(Clone, Debug)]
pub struct Inspector {
    cluster: Cluster,
}

/// The result of asking one of several nodes.
///
/// ```no_run
/// # async fn example(inspector: semel_client::Inspector) {
/// let silent: Vec<_> = inspector.throttles().await.into_iter().filter(|node| node.result.is_err()).collect();
/// # }
/// ```
#[derive(Debug)]
#[non_exhaustive]
pub struct NodeResult<T> {
    /// The node's gRPC address; empty if its kind of node could not be looked up.
    pub address: String,
    /// Its id, if it is a broker.
    pub broker: Option<BrokerId>,
    /// Its response to one attempt.
    pub result: Result<T, Error>,
}

impl Cluster {
    /// The calls for diagnosis.
    ///
    /// ```no_run
    /// # async fn example(cluster: semel_client::Cluster) -> Result<(), Box<dyn std::error::Error>> {
    /// let shards = cluster.inspector().shards().await?;
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn inspector(&self) -> Inspector {
        Inspector { cluster: self.clone() }
    }
}

impl Inspector {
    /// The offsets and readable records of partitions, in the order of `queries`. All leaders are asked at the same time, and once: a
    /// partition whose leader is missing or silent has an `error`.
    ///
    /// ```no_run
    /// # async fn example(inspector: semel_client::Inspector) -> Result<(), Box<dyn std::error::Error>> {
    /// let query = semel_client::v1::PartitionQuery { topic: "orders".into(), partition: 0, count_from: vec![42] };
    /// let lag = inspector.partitions(&[query]).await?[0].readable.first().map(|readable| readable.records);
    /// # Ok(()) }
    /// ```
    pub async fn partitions(
        &self,
        queries: &[v1::PartitionQuery],
    ) -> Result<Vec<v1::PartitionInspection>, Error> {
        let names: BTreeSet<&str> = queries.iter().map(|query| query.topic.as_str()).collect();
        let names = names.into_iter().map(str::to_owned).collect();
        let topics = self.cluster.admin().describe_topics(names).await?;
        Ok(self.partitions_of(&topics, queries).await)
    }

    /// As [`partitions`](Self::partitions), for a caller that has just described their topics.
    ///
    /// ```no_run
    /// # async fn example(cluster: semel_client::Cluster) -> Result<(), Box<dyn std::error::Error>> {
    /// let query = semel_client::v1::PartitionQuery { topic: "orders".into(), partition: 0, count_from: Vec::new() };
    /// let partitions = cluster.inspector().partitions_of(&cluster.admin().list_topics().await?, &[query]).await;
    /// # Ok(()) }
    /// ```
    pub async fn partitions_of(
        &self,
        topics: &[v1::Topic],
        queries: &[v1::PartitionQuery],
    ) -> Vec<v1::PartitionInspection> {
        self.partitions_of_boxed(topics, queries).await
    }

    fn partitions_of_boxed<'a>(
        &'a self,
        topics: &'a [v1::Topic],
        queries: &'a [v1::PartitionQuery],
    ) -> BoxFuture<'a, Vec<v1::PartitionInspection>> {
        Box::pin(async move {
            if queries.is_empty() {
                return Vec::new();
            }
            let topics: BTreeMap<&str, &v1::Topic> =
                topics.iter().map(|topic| (&*topic.name, topic)).collect();
            let mut results = vec![v1::PartitionInspection::default(); queries.len()];
            let mut by_leader = BTreeMap::<BrokerId, Vec<usize>>::new();
            for (at, query) in queries.iter().enumerate() {
                match leader(topics.get(&*query.topic).copied(), query) {
                    Ok(leader) => by_leader.entry(leader).or_default().push(at),
                    Err(error) => results[at] = failed(query, error),
                }
            }
            let brokers = &self.brokers().await;
            let calls = by_leader.into_iter().map(|(leader, positions)| async move {
                let mut inspected = Vec::new();
                for chunk in chunks(&positions, queries) {
                    let partitions = chunk.iter().map(|at| queries[*at].clone()).collect();
                    let result = self.ask_leader(brokers.get(&leader), partitions).await;
                    let mut result = result.map(Vec::into_iter);
                    for at in chunk {
                        let missing = || {
                            v1::Error::new(
                                ErrorCode::UnknownServerError,
                                "a partition is missing from the broker's response",
                            )
                        };
                        let one = result
                            .as_mut()
                            .map_err(|error| error.clone())
                            .and_then(|rest| rest.next().ok_or_else(missing));
                        inspected.push((*at, one.unwrap_or_else(|error| failed(&queries[*at], error))));
                    }
                }
                inspected
            });
            for (at, inspected) in join_all(calls).await.into_iter().flatten() {
                results[at] = inspected;
            }
            results
        })
    }

    /// Groups of all kinds with their offsets, by id. It does not wait for transactions.
    ///
    /// ```no_run
    /// # async fn example(inspector: semel_client::Inspector) -> Result<(), Box<dyn std::error::Error>> {
    /// let filter = semel_client::v1::InspectGroupsRequest { topic: Some("orders".into()), ..Default::default() };
    /// let readers = inspector.groups(filter).await?.groups;
    /// # Ok(()) }
    /// ```
    pub async fn groups(&self, filter: v1::InspectGroupsRequest) -> Result<v1::InspectGroupsResponse, Error> {
        self.groups_boxed(filter).await
    }

    fn groups_boxed(
        &self,
        filter: v1::InspectGroupsRequest,
    ) -> BoxFuture<'_, Result<v1::InspectGroupsResponse, Error>> {
        Box::pin(async move {
            let (filter, kind) = (&filter, CoordinatorType::Group);
            let call = |channel| async move { groups(channel).inspect_groups(filter.clone()).await };
            if let Some(id) = &filter.group_id {
                let doing = format!("inspect group {id}");
                return Coordinator::new(&self.cluster, kind, id).call(&doing, Safety::Read, call).await;
            }
            let mut all = v1::InspectGroupsResponse::default();
            for response in self.cluster.every_coordinator("inspect groups", kind, call).await? {
                all.groups.extend(response.groups);
                all.truncated |= response.truncated;
            }
            all.groups.sort_by(|a, b| a.group_id.cmp(&b.group_id));
            // A shard that moves between two calls is listed by both of its owners.
            all.groups.dedup_by(|a, b| a.group_id == b.group_id);
            Ok(all)
        })
    }

    /// One group, with its last rebalances and the members that it waits for; `None` if it does not exist.
    ///
    /// ```no_run
    /// # async fn example(inspector: semel_client::Inspector) -> Result<(), Box<dyn std::error::Error>> {
    /// let rebalances = inspector.group("billing").await?.map(|group| group.rebalances);
    /// # Ok(()) }
    /// ```
    pub async fn group(&self, group_id: &str) -> Result<Option<v1::GroupInspection>, Error> {
        let filter = v1::InspectGroupsRequest { group_id: Some(group_id.to_owned()), ..Default::default() };
        Ok(self.groups_boxed(filter).await?.groups.pop())
    }

    /// Every transaction that is open or still owes markers, the oldest first.
    ///
    /// ```no_run
    /// # async fn example(inspector: semel_client::Inspector) -> Result<(), Box<dyn std::error::Error>> {
    /// let oldest_ms = inspector.open_transactions().await?.first().and_then(|oldest| oldest.open_for_ms);
    /// # Ok(()) }
    /// ```
    pub async fn open_transactions(&self) -> Result<Vec<v1::TransactionInspection>, Error> {
        self.open_transactions_boxed().await
    }

    fn open_transactions_boxed(&self) -> BoxFuture<'_, Result<Vec<v1::TransactionInspection>, Error>> {
        Box::pin(async move {
            let call = |channel| inspect_transactions(channel, None);
            let responses = self
                .cluster
                .every_coordinator("inspect transactions", CoordinatorType::Transaction, call)
                .await?;
            let id = |one: &v1::TransactionInspection| {
                one.transaction.as_ref().map(|it| it.transactional_id.clone())
            };
            let all = responses.into_iter().flat_map(|response| response.transactions);
            let by_id: BTreeMap<_, _> = all.map(|one| (id(&one), one)).collect();
            let mut all: Vec<_> = by_id.into_values().collect();
            all.sort_by_key(|one| std::cmp::Reverse(one.open_for_ms));
            Ok(all)
        })
    }

    /// One transactional id, with its client and its last fencing; `None` if it does not exist.
    ///
    /// ```no_run
    /// # async fn example(inspector: semel_client::Inspector) -> Result<(), Box<dyn std::error::Error>> {
    /// let fencing = inspector.transaction("billing-0").await?.and_then(|id| id.fencing);
    /// # Ok(()) }
    /// ```
    pub async fn transaction(
        &self,
        transactional_id: &str,
    ) -> Result<Option<v1::TransactionInspection>, Error> {
        self.transaction_boxed(transactional_id).await
    }

    fn transaction_boxed<'a>(
        &'a self,
        transactional_id: &'a str,
    ) -> BoxFuture<'a, Result<Option<v1::TransactionInspection>, Error>> {
        Box::pin(async move {
            let doing = format!("inspect transactional id {transactional_id}");
            let coordinator = Coordinator::new(&self.cluster, CoordinatorType::Transaction, transactional_id);
            let call = |channel| inspect_transactions(channel, Some(transactional_id.to_owned()));
            Ok(coordinator.call(&doing, Safety::Read, call).await?.transactions.pop())
        })
    }

    /// The coordinators, and the owner of each shard. Needs DESCRIBE on the cluster.
    ///
    /// ```no_run
    /// # async fn example(inspector: semel_client::Inspector) -> Result<(), Box<dyn std::error::Error>> {
    /// let moving = inspector.shards().await?.shards.iter().filter(|shard| !shard.successor.is_empty()).count();
    /// # Ok(()) }
    /// ```
    pub async fn shards(&self) -> Result<v1::ListShardsResponse, Error> {
        let call = |channel| async move { broker(channel).list_shards(v1::ListShardsRequest {}).await };
        self.cluster.admin().call_any("list the shards", Safety::Read, call).await
    }

    /// The running totals of each broker that is in service. Needs DESCRIBE on the cluster.
    ///
    /// ```no_run
    /// # async fn example(inspector: semel_client::Inspector) {
    /// let records: u64 = inspector.traffic().await.into_iter().flat_map(|node| node.result).map(|it| it.records_in).sum();
    /// # }
    /// ```
    pub async fn traffic(&self) -> Vec<NodeResult<v1::DescribeTrafficResponse>> {
        let call =
            |channel| async move { broker(channel).describe_traffic(v1::DescribeTrafficRequest {}).await };
        self.ask_brokers("describe a broker's traffic", &call).await
    }

    /// The clients that each broker has throttled lately.
    ///
    /// ```no_run
    /// # async fn example(inspector: semel_client::Inspector) {
    /// let throttles = inspector.throttles().await.into_iter().flat_map(|node| node.result).flat_map(|it| it.throttles);
    /// # }
    /// ```
    pub async fn throttles(&self) -> Vec<NodeResult<v1::ListThrottlesResponse>> {
        let call = |channel| async move { broker(channel).list_throttles(v1::ListThrottlesRequest {}).await };
        self.ask_brokers("list throttled clients", &call).await
    }

    /// The requests that each broker and coordinator has denied lately.
    ///
    /// ```no_run
    /// # async fn example(inspector: semel_client::Inspector) {
    /// let denials = inspector.denials().await.into_iter().flat_map(|node| node.result).flatten();
    /// # }
    /// ```
    pub async fn denials(&self) -> Vec<NodeResult<Vec<v1::Denial>>> {
        const DOING: &str = "list denied requests";
        let of_broker = |channel| async move {
            let response = broker(channel).list_broker_denials(v1::ListBrokerDenialsRequest {}).await?;
            Ok(response.map(|response| response.denials))
        };
        let of_groups = |channel| async move {
            let response = groups(channel).list_group_denials(v1::ListGroupDenialsRequest {}).await?;
            Ok(response.map(|response| response.denials))
        };
        let of_transactions = |channel| async move {
            let response =
                transactions(channel).list_transaction_denials(v1::ListTransactionDenialsRequest {}).await?;
            Ok(response.map(|response| response.denials))
        };
        let (brokers, groups, transactions) = tokio::join!(
            self.ask_brokers(DOING, &of_broker),
            self.ask_coordinators(DOING, CoordinatorType::Group, &of_groups),
            self.ask_coordinators(DOING, CoordinatorType::Transaction, &of_transactions)
        );
        brokers.into_iter().chain(groups).chain(transactions).collect()
    }

    /// The requests that each broker has recently refused, and the isolation levels of its consumers.
    #[doc(hidden)]
    pub async fn activity(
        &self,
        request: &diagnosis::DescribeActivityRequest,
    ) -> Vec<NodeResult<diagnosis::DescribeActivityResponse>> {
        let call = |channel| async move {
            let mut client = DiagnosisServiceClient::new(channel).max_decoding_message_size(ANSWER_BYTES_MAX);
            client.describe_activity(request.clone()).await
        };
        self.ask_brokers("list refused requests", &call).await
    }

    /// Makes each broker connect to its own advertised Kafka addresses. Needs DESCRIBE on the cluster.
    #[doc(hidden)]
    pub async fn listeners(&self) -> Vec<NodeResult<diagnosis::CheckListenersResponse>> {
        let call = |channel| async move {
            DiagnosisServiceClient::new(channel).check_listeners(diagnosis::CheckListenersRequest {}).await
        };
        self.ask_brokers("check a broker's listeners", &call).await
    }

    /// The addresses of the brokers that are in service, as fresh as they can be had.
    async fn brokers(&self) -> BTreeMap<BrokerId, String> {
        let timeout = if self.cluster.brokers().is_empty() { NODE_TIMEOUT } else { REFRESH_TIMEOUT };
        if let Ok(Err(failed)) =
            tokio::time::timeout(timeout, Box::pin(self.cluster.look_at(&self.cluster.any()))).await
        {
            tracing::debug!(error = %failed.error, "the brokers stay as last seen");
        }
        self.cluster
            .brokers()
            .into_iter()
            .filter(|one| !one.fenced)
            .map(|one| (one.id, one.address))
            .collect()
    }

    async fn ask_leader(
        &self,
        address: Option<&String>,
        partitions: Vec<v1::PartitionQuery>,
    ) -> Result<Vec<v1::PartitionInspection>, v1::Error> {
        let address = address
            .ok_or_else(|| v1::Error::new(ErrorCode::BrokerNotAvailable, "the leader is out of service"))?;
        let call = |channel| async move {
            broker(channel).inspect_partitions(v1::InspectPartitionsRequest { partitions }).await
        };
        Ok(self.attempt(address, call).await.map_err(|failed| *failed.error)?.partitions)
    }

    pub(crate) async fn ask_brokers<T, Call: Future<Output = Result<Response<T>, Status>>>(
        &self,
        doing: &str,
        call: &impl Fn(Channel) -> Call,
    ) -> Vec<NodeResult<T>> {
        let mut calls = Vec::new();
        for (id, address) in self.brokers().await {
            calls.push(self.ask_node(doing, address, Some(id), call));
        }
        join_all(calls).await
    }

    async fn ask_coordinators<T, Call: Future<Output = Result<Response<T>, Status>>>(
        &self,
        doing: &str,
        kind: CoordinatorType,
        call: &impl Fn(Channel) -> Call,
    ) -> Vec<NodeResult<T>> {
        let addresses = match Box::pin(self.cluster.find_coordinators(kind, "")).await {
            Ok(addresses) => addresses,
            Err(failed) => {
                let result = Err(failed.into_error(doing, 1, false));
                return vec![NodeResult { address: String::new(), broker: None, result }];
            }
        };
        let mut calls = Vec::new();
        for address in addresses {
            calls.push(self.ask_node(doing, address, None, call));
        }
        join_all(calls).await
    }

    async fn ask_node<T, Call: Future<Output = Result<Response<T>, Status>>>(
        &self,
        doing: &str,
        address: String,
        broker: Option<BrokerId>,
        call: &impl Fn(Channel) -> Call,
    ) -> NodeResult<T> {
        let result = self.attempt(&address, call).await.map_err(|failed| failed.into_error(doing, 1, false));
        NodeResult { address, broker, result }
    }

    async fn attempt<T, Call: Future<Output = Result<Response<T>, Status>>>(
        &self,
        address: &str,
        call: impl FnOnce(Channel) -> Call,
    ) -> Result<T, Failed> {
        let timeout = NODE_TIMEOUT.min(self.cluster.config().request_timeout);
        // Boxed, since callers join many of these, and a call's future is large.
        self.cluster.settle_within(timeout, address, Box::pin(call(self.cluster.channel(address)?))).await
    }
}

fn broker(channel: Channel) -> BrokerInspectionServiceClient<Channel> {
    BrokerInspectionServiceClient::new(channel).max_decoding_message_size(ANSWER_BYTES_MAX)
}

fn groups(channel: Channel) -> GroupInspectionServiceClient<Channel> {
    GroupInspectionServiceClient::new(channel).max_decoding_message_size(ANSWER_BYTES_MAX)
}

fn transactions(channel: Channel) -> TransactionInspectionServiceClient<Channel> {
    TransactionInspectionServiceClient::new(channel).max_decoding_message_size(ANSWER_BYTES_MAX)
}

async fn inspect_transactions(
    channel: Channel,
    transactional_id: Option<String>,
) -> Result<Response<v1::InspectTransactionsResponse>, Status> {
    transactions(channel).inspect_transactions(v1::InspectTransactionsRequest { transactional_id }).await
}

fn leader(topic: Option<&v1::Topic>, query: &v1::PartitionQuery) -> Result<BrokerId, v1::Error> {
    if let Some(error) = topic.and_then(|topic| topic.error.clone()) {
        return Err(error);
    }
    // A topic's partitions are described in order, without gaps.
    let partition =
        topic.zip(usize::try_from(query.partition).ok()).and_then(|(topic, at)| topic.partitions.get(at));
    let name = || format!("{}-{}", query.topic, query.partition);
    match partition {
        Some(partition) if partition.leader >= 0 => Ok(BrokerId(partition.leader)),
        Some(_) => Err(v1::Error::new(ErrorCode::LeaderNotAvailable, format!("{} has no leader", name()))),
        None => Err(v1::Error::new(ErrorCode::UnknownTopicOrPartition, format!("{} does not exist", name()))),
    }
}

fn failed(query: &v1::PartitionQuery, error: v1::Error) -> v1::PartitionInspection {
    v1::PartitionInspection {
        topic: query.topic.clone(),
        partition: query.partition,
        error: Some(error),
        ..Default::default()
    }
}

/// Splits positions in `queries` into calls that a broker takes.
fn chunks<'a>(positions: &'a [usize], queries: &[v1::PartitionQuery]) -> Vec<&'a [usize]> {
    let (mut chunks, mut start, mut weight) = (Vec::new(), 0, 0);
    for (end, at) in positions.iter().enumerate() {
        let own = queries[*at].count_from.len().max(1);
        if weight + own > QUERIES_MAX && end > start {
            chunks.push(&positions[start..end]);
            (start, weight) = (end, 0);
        }
        weight += own;
    }
    chunks.push(&positions[start..]);
    chunks
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_call_has_more_offsets_than_a_broker_takes() {
        let query = |offsets| v1::PartitionQuery { count_from: vec![0; offsets], ..Default::default() };
        let queries = [query(QUERIES_MAX - 1), query(0), query(1), query(QUERIES_MAX)];
        assert_eq!(chunks(&[0, 1, 2, 3], &queries), [&[0, 1][..], &[2], &[3]]);
    }
}
