//! Clears up after a broker that has died with calls under way.
//!
//! Its open transactions would hold up readers and retries until they time out, and its group members would keep their partitions
//! until their sessions end. Both are safe to end at any time: a broker that still lives is fenced by that.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use semel_messaging::{
    incarnation::{LiveBrokers, is_orphan},
    member::LEAVE_EPOCH,
    transaction::TRANSACTION_TIMEOUT,
};
use semel_metadata::CoordinatorKind;
use semel_proto::v1::{
    self, Error, group_service_client::GroupServiceClient,
    transaction_service_client::TransactionServiceClient,
};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use crate::{
    call::{Call, response, retry, timed_out},
    node::{Node, Traffic},
};

/// Between two searches for transactions.
const SEARCH_INTERVAL: Duration = Duration::from_secs(1);
/// For the answers of one search.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a group's coordinator is tried; after that the members' sessions end by themselves.
const EVICTION_TIMEOUT: Duration = Duration::from_secs(45);
/// The largest list of transactions or description of a group.
const RESPONSE_BYTES_MAX: usize = 64 << 20;

/// Aborts the transactions of ended incarnations: now, and whenever a broker departs. Ends with the node.
pub(crate) fn abort_orphaned_transactions(node: &Arc<Node>) -> impl Future<Output = ()> + use<> {
    let (departures, node) = (node.departures.subscribe(), Arc::downgrade(node));
    async move {
        let searches = async {
            let mut departures = departures;
            loop {
                search(&node).await;
                if departures.changed().await.is_err() {
                    return;
                }
            }
        };
        tokio::join!(announce_departures(&node), searches);
    }
}

async fn announce_departures(node: &Weak<Node>) {
    let Some(mut changes) = node.upgrade().map(|node| node.ops.cluster.changes()) else { return };
    let mut alive = LiveBrokers::default();
    loop {
        let Some(node) = node.upgrade() else { return };
        if alive.update(&node.image()) {
            node.departures.send_replace(());
        }
        drop(node);
        if changes.changed().await.is_err() {
            return;
        }
    }
}

/// Searches until it has succeeded twice in a row: a shard that is moving is listed by nobody.
async fn search(node: &Weak<Node>) {
    let (give_up, mut successes) = (Instant::now() + TRANSACTION_TIMEOUT, 0);
    while successes < 2 && Instant::now() < give_up {
        let Some(call) = node.upgrade().map(Call::of_broker) else { return };
        match timeout(SEARCH_TIMEOUT, Box::pin(abort_all(&call))).await.unwrap_or_else(|_| Err(timed_out())) {
            Ok(()) => successes += 1,
            Err(error) => {
                tracing::debug!(%error, "cannot look for orphaned transactions yet");
                successes = 0;
            }
        }
        drop(call);
        sleep(SEARCH_INTERVAL).await;
    }
}

async fn abort_all(call: &Call) -> Result<(), Error> {
    let (image, kind) = (call.node.image(), CoordinatorKind::Transaction);
    if image.topic_by_name(kind.topic()).is_none() {
        return Ok(());
    }
    let addresses: Vec<_> =
        image.coordinators(kind).map(|coordinator| coordinator.grpc_address.clone()).collect();
    if addresses.is_empty() {
        return Err(Error::new(
            v1::ErrorCode::CoordinatorNotAvailable,
            "there is no transaction coordinator",
        ));
    }
    let results =
        futures::future::join_all(addresses.into_iter().map(|address| abort_at(call, address))).await;
    results.into_iter().collect()
}

async fn abort_at(call: &Call, address: Arc<str>) -> Result<(), Error> {
    let mut coordinator =
        TransactionServiceClient::new(call.node.channel(&call.context, address, Traffic::Other)?)
            .max_decoding_message_size(RESPONSE_BYTES_MAX);
    let open =
        v1::ListTransactionsRequest { states: vec![v1::TransactionState::Ongoing.into()], open_for_ms: 0 };
    for transaction in response(coordinator.list_transactions(open).await)?.transactions {
        let transactional_id = transaction.transactional_id;
        if is_orphan(&transactional_id, &call.node.image()) {
            response(coordinator.abort(v1::AbortRequest { transactional_id }).await)?;
        }
    }
    Ok(())
}

/// Removes the members of ended incarnations from a group: at first, and whenever a broker departs. The streams of a group at this
/// broker share one task, which ends with the last of them.
pub(crate) fn evict_orphaned_members(node: &Arc<Node>, group_id: &str) -> Arc<AbortOnDropHandle<()>> {
    let spawn = || AbortOnDropHandle::new(tokio::spawn(evict(node.clone(), group_id.to_owned())));
    node.evictions.get_or_make(group_id.to_owned(), spawn)
}

async fn evict(node: Arc<Node>, group_id: String) {
    let (mut departures, call) = (node.departures.subscribe(), Call::of_broker(node));
    loop {
        if let Err(error) = retry(Instant::now() + EVICTION_TIMEOUT, || evict_all(&call, &group_id)).await {
            tracing::debug!(%error, group_id, "no orphaned member was evicted");
        }
        // The sender lives in `call`.
        let _ = departures.changed().await;
    }
}

async fn evict_all(call: &Call, group_id: &str) -> Result<(), Error> {
    let describe = |channel| async {
        let mut coordinator = GroupServiceClient::new(channel).max_decoding_message_size(RESPONSE_BYTES_MAX);
        coordinator.describe_group(v1::DescribeGroupRequest { group_id: group_id.to_owned() }).await
    };
    for member in call.at_coordinator(CoordinatorKind::Group, group_id, describe).await?.members {
        if is_orphan(&member.member_id, &call.node.image()) {
            remove_member(call, group_id, &member.member_id).await?;
            tracing::info!(group_id, member_id = member.member_id, "evicted a member whose broker is gone");
        }
    }
    Ok(())
}

/// One attempt to take a member out of its group. That it has gone already is no error.
pub(crate) async fn remove_member(call: &Call, group_id: &str, member_id: &str) -> Result<(), Error> {
    let (group, member_id) = (group_id.to_owned(), member_id.to_owned());
    let request = v1::GroupHeartbeatRequest {
        group_id: group,
        member_id,
        member_epoch: LEAVE_EPOCH,
        ..Default::default()
    };
    let leave =
        |channel| async { GroupServiceClient::new(channel).group_heartbeat(call.request(request)).await };
    match call.at_coordinator(CoordinatorKind::Group, group_id, leave).await {
        Err(error) if error.error_code() != v1::ErrorCode::UnknownMemberId => Err(error),
        _ => Ok(()),
    }
}
