//! What the coordinators know of open transactions: their transactional ids, and when they began.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use semel_client::{
    Cluster, Error,
    v1::{self, ErrorCode, TransactionState},
};
use tokio::task::JoinSet;

use crate::output::span;

/// Transactions that are described at a time.
const CONCURRENCY: usize = 32;
/// For a look-up that only adds to a result which is of use without it.
const OPTIONAL_TIMEOUT: Duration = Duration::from_secs(5);

/// Those of `listed` that are still open, by producer id.
pub(crate) async fn describe<'a>(
    cluster: &Cluster,
    listed: impl IntoIterator<Item = &'a v1::list_transactions_response::Transaction>,
) -> Result<BTreeMap<i64, v1::DescribeTransactionResponse>, Error> {
    use TransactionState::{Ongoing, PrepareAbort, PrepareCommit};
    let mut waiting =
        listed.into_iter().filter(|one| matches!(one.state(), Ongoing | PrepareCommit | PrepareAbort));
    let (mut calls, mut open) = (JoinSet::new(), BTreeMap::new());
    loop {
        for one in waiting.by_ref().take(CONCURRENCY - calls.len()) {
            let (cluster, id) = (cluster.clone(), one.transactional_id.clone());
            calls.spawn(async move { cluster.describe_transaction(&id).await });
        }
        let Some(ended) = calls.join_next().await else { return Ok(open) };
        // Nothing aborts these tasks.
        match ended.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic())) {
            Ok(one) if one.started_ms >= 0 => {
                drop(open.insert(one.producer.unwrap_or_default().producer_id, one))
            }
            Err(error) if error.code() != Some(ErrorCode::TransactionalIdNotFound) => return Err(error),
            // It has ended since the list was made.
            Ok(_) | Err(_) => {}
        }
    }
}

pub(crate) fn includes(transaction: &v1::DescribeTransactionResponse, topic: &str, partition: i32) -> bool {
    transaction.partitions.iter().any(|at| at.topic == topic && at.partition == partition)
}

/// The open transactions of some producers; `None` if the coordinators do not respond soon.
pub(crate) struct Owners(Option<BTreeMap<i64, v1::DescribeTransactionResponse>>);

impl Owners {
    pub(crate) async fn look_up(cluster: &Cluster, producers: BTreeSet<i64>) -> Self {
        if producers.is_empty() {
            return Self(Some(BTreeMap::new()));
        }
        let look_up = async {
            let mut listed = cluster.list_transactions(Duration::ZERO).await?;
            listed
                .retain(|one| one.producer.is_some_and(|producer| producers.contains(&producer.producer_id)));
            describe(cluster, &listed).await
        };
        Self(tokio::time::timeout(OPTIONAL_TIMEOUT, look_up).await.ok().and_then(Result::ok))
    }

    /// The transaction that a producer has open in a partition, as its coordinator knows it.
    pub(crate) fn of(
        &self,
        producer_id: i64,
        topic: &str,
        partition: i32,
    ) -> Option<&v1::DescribeTransactionResponse> {
        self.0.as_ref()?.get(&producer_id).filter(|known| includes(known, topic, partition))
    }

    /// The same for people: whose it is, and since when.
    pub(crate) fn explain(&self, producer_id: i64, topic: &str, partition: i32, now_ms: i64) -> String {
        match self.of(producer_id, topic, partition) {
            Some(known) => format!(
                "{}, open for {}",
                semel_model::input::escaped(&known.transactional_id),
                span((now_ms - known.started_ms).max(0))
            ),
            None if self.0.is_some() => format!("producer {producer_id}, not open at any coordinator"),
            None => format!("producer {producer_id}; no transaction coordinator responds"),
        }
    }
}
