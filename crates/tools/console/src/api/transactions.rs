//! Transactions: which are open, and who waits for one.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use axum::{Json, http::StatusCode};
use futures::future::join_all;
use semel_client::{
    Cluster,
    v1::{self, TransactionState},
};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{first_topics, groups::Id};
use crate::{
    error::{Failure, Reply, Result},
    extract::{Body, Caller, Params, confirmed},
    page::{Paging, ROWS_MAX, merged},
};

/// Where offsets are committed. It is part of a transaction that has some, which the API shows as those offsets.
const OFFSETS_TOPIC: &str = "__consumer_offsets";
const WAITING_MAX: usize = 100;
/// The topics whose groups are looked up, with a call each.
const TOPICS_MAX: usize = 16;
/// A transaction is shown without its groups if their coordinators take longer.
const GROUPS_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Listing {
    all: bool,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct Abort {
    id: String,
    confirm: String,
    producer_epoch: i32,
    started_at: Option<i64>,
}

/// The groups that a transaction concerns.
#[derive(Default)]
struct Groups {
    /// With offsets in it.
    of_producer: Vec<v1::GroupInspection>,
    /// With offsets in its topics; once for each topic.
    of_topics: Vec<v1::GroupInspection>,
}

/// A transactional id, and for how many milliseconds its transaction has been open.
struct Transaction(v1::DescribeTransactionResponse, Option<i64>);

pub(crate) async fn list(
    Caller(session): Caller,
    Params(paging): Params<Paging>,
    Params(listing): Params<Listing>,
) -> Reply {
    let open = session.cluster.inspector().open_transactions().await?;
    let mut all: Vec<_> = open.into_iter().map(Transaction::from).collect();
    if listing.all {
        let listed = session.cluster.list_transactions(Duration::ZERO).await?;
        let listed = listed.into_iter().map(|one| {
            let (transactional_id, producer, state) = (one.transactional_id, one.producer, one.state);
            Transaction(
                v1::DescribeTransactionResponse { transactional_id, producer, state, ..Default::default() },
                None,
            )
        });
        let by_id: BTreeMap<_, _> =
            listed.chain(all).map(|one| (one.0.transactional_id.clone(), one)).collect();
        all = by_id.into_values().collect();
    }
    Ok(Json(paging.of(all, |one| &one.0.transactional_id, Transaction::row)))
}

pub(crate) async fn describe(Caller(session): Caller, Params(Id { id }): Params<Id>) -> Reply {
    let cluster = &session.cluster;
    let found = cluster.inspector().transaction(&id).await?;
    let transaction = Transaction::from(
        found.ok_or_else(|| Failure::not_found(format!("there is no transactional id {id}")))?,
    );
    let logs = transaction.logs(cluster).await?;
    let (groups, is_complete) = transaction.groups(cluster, &logs).await;
    let details = json!({
        "partitions": logs.iter().map(|log| transaction.partition_row(log)).collect::<Value>(),
        "waitingGroups": transaction.waiting(&logs, &groups.of_topics),
        "offsets": transaction.offsets(&groups.of_producer),
        "groupsKnown": is_complete,
    });
    Ok(Json(merged(transaction.row(), details)))
}

/// Only the transaction that was shown: while the question was open, it may have timed out and a healthy one begun.
pub(crate) async fn abort(Caller(session): Caller, Body(given): Body<Abort>) -> Reply {
    confirmed(&given.id, &given.confirm)?;
    let found = session.cluster.inspector().transaction(&given.id).await?.map(Transaction::from);
    let Some(open) = found.filter(|transaction| transaction.1.is_some()) else {
        return Ok(Json(json!({"aborted": false})));
    };
    if (open.producer().producer_epoch, Some(open.0.started_ms)) != (given.producer_epoch, given.started_at) {
        let message = "that transaction has ended, and another one is open now; nothing was aborted";
        return Err(Failure::new(StatusCode::CONFLICT, "TRANSACTION_CHANGED", message));
    }
    Ok(Json(json!({"aborted": session.cluster.abort_transaction(&given.id).await?})))
}

impl From<v1::TransactionInspection> for Transaction {
    fn from(inspection: v1::TransactionInspection) -> Self {
        Self(inspection.transaction.unwrap_or_default(), inspection.open_for_ms)
    }
}

impl Transaction {
    fn producer(&self) -> v1::Producer {
        self.0.producer.unwrap_or_default()
    }

    fn partitions(&self) -> impl Iterator<Item = &v1::describe_transaction_response::Partition> + Send {
        self.0.partitions.iter().filter(|partition| partition.topic != OFFSETS_TOPIC)
    }

    async fn logs(&self, cluster: &Cluster) -> Result<Vec<v1::PartitionInspection>> {
        let mut queries = Vec::new();
        for one in self.partitions().take(ROWS_MAX) {
            queries.push(v1::PartitionQuery {
                topic: one.topic.clone(),
                partition: one.partition,
                count_from: Vec::new(),
            });
        }
        Ok(cluster.inspector().partitions(&queries).await?)
    }

    /// And whether these are all.
    async fn groups(&self, cluster: &Cluster, logs: &[v1::PartitionInspection]) -> (Groups, bool) {
        if self.1.is_none() {
            return (Groups::default(), true);
        }
        let topics: BTreeSet<_> = logs.iter().map(|log| log.topic.clone()).collect();
        let mut is_complete = topics.len() <= TOPICS_MAX;
        let mut filters = vec![v1::InspectGroupsRequest {
            producer_id: Some(self.producer().producer_id),
            ..Default::default()
        }];
        filters.extend(
            topics
                .into_iter()
                .take(TOPICS_MAX)
                .map(|topic| v1::InspectGroupsRequest { topic: Some(topic), ..Default::default() }),
        );
        let inspector = cluster.inspector();
        let calls: Vec<_> = filters
            .into_iter()
            .map(|filter| tokio::time::timeout(GROUPS_TIMEOUT, inspector.groups(filter)))
            .collect();
        let mut found = join_all(calls).await.into_iter().map(|result| {
            let response = result.ok().and_then(Result::ok);
            is_complete &= response.as_ref().is_some_and(|response| !response.truncated);
            response.unwrap_or_default().groups
        });
        let groups =
            Groups { of_producer: found.next().unwrap_or_default(), of_topics: found.flatten().collect() };
        (groups, is_complete)
    }

    fn first_offset(&self, log: &v1::PartitionInspection) -> Option<i64> {
        let is_own = |producer: v1::Producer| producer.producer_id == self.producer().producer_id;
        log.open_transactions
            .iter()
            .find(|open| open.producer.is_some_and(is_own))
            .map(|open| open.first_offset)
    }

    fn row(&self) -> Value {
        let Self(described, open_for_ms) = self;
        let state = match described.state() {
            TransactionState::Unspecified | TransactionState::Empty => "Empty",
            TransactionState::Ongoing => "Ongoing",
            TransactionState::PrepareCommit => "PrepareCommit",
            TransactionState::PrepareAbort => "PrepareAbort",
            TransactionState::CompleteCommit => "CompleteCommit",
            TransactionState::CompleteAbort => "CompleteAbort",
        };
        json!({
            "id": described.transactional_id,
            "state": state,
            "producerId": self.producer().producer_id.to_string(),
            "producerEpoch": self.producer().producer_epoch,
            "startedAt": open_for_ms.map(|_| described.started_ms),
            "openForMs": open_for_ms,
            "timeoutMs": (described.timeout_ms > 0).then_some(described.timeout_ms),
            "partitionCount": self.partitions().count(),
            "topics": first_topics(self.partitions().map(|partition| &partition.topic)),
        })
    }

    fn partition_row(&self, log: &v1::PartitionInspection) -> Value {
        let (known, first) = (log.error.is_none(), self.first_offset(log));
        json!({
            "topic": log.topic, "partition": log.partition, "firstOffset": first,
            "lastStableOffset": known.then_some(log.last_stable_offset), "highWatermark": known.then_some(log.high_watermark),
            "holdsBack": first.is_some_and(|first| first <= log.last_stable_offset),
        })
    }

    /// A group that is past its first record reads uncommitted records, and does not wait.
    fn waiting(&self, logs: &[v1::PartitionInspection], groups: &[v1::GroupInspection]) -> Vec<Value> {
        let firsts: BTreeMap<_, _> = logs
            .iter()
            .filter_map(|log| Some(((&log.topic, log.partition), self.first_offset(log)?)))
            .collect();
        let positions =
            groups.iter().flat_map(|group| group.positions.iter().map(move |position| (group, position)));
        let waiting = positions.filter(|(_, at)| {
            firsts.get(&(&at.topic, at.partition)).is_some_and(|first| at.offset <= *first)
        });
        let row = |(group, at): (&v1::GroupInspection, &v1::group_inspection::Position)| json!({"group": group.group_id, "topic": at.topic, "partition": at.partition, "offset": at.offset});
        waiting.take(WAITING_MAX).map(row).collect()
    }

    fn offsets(&self, groups: &[v1::GroupInspection]) -> Vec<Value> {
        let pending =
            groups.iter().flat_map(|group| group.pending_offsets.iter().map(move |pending| (group, pending)));
        let own =
            pending.filter(|(_, pending)| pending.producer_id == self.producer().producer_id).take(ROWS_MAX);
        let row = |(group, at): (&v1::GroupInspection, &v1::group_inspection::PendingOffset)| json!({"group": group.group_id, "topic": at.topic, "partition": at.partition, "offset": at.offset});
        own.map(row).collect()
    }
}
