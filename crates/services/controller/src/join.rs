//! The addresses in `join`: a new controller gets the log from them, and one that has it finds the others there after a move.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use semel_model::ControllerId;
use semel_node::controller_client::{Client, ControllerClient, Repeat};
use semel_proto::internal::v1 as pb;
use tokio::sync::watch;
use tonic::{Response, Status};

use crate::{
    event_loop::{Event, View},
    inbox::Inbox,
};

/// How long a cluster's controllers are asked to let this one join before it is said that they don't.
const JOIN_WITHIN: Duration = Duration::from_secs(10);
/// Between two such tries.
const JOIN_PAUSE: Duration = Duration::from_secs(2);

/// An ordinary election takes less. After it, and between two tries, an address is asked who is there.
const LOCATE_AFTER: Duration = Duration::from_secs(2);

/// Asks a cluster's controllers for its log until it comes.
pub(crate) async fn join(
    addresses: Vec<String>,
    id: ControllerId,
    grpc_address: String,
    mut view: watch::Receiver<View>,
    inbox: Inbox<Event>,
) {
    let controllers = ControllerClient::new(addresses);
    let voter = pb::change_voters_request::Voter { id: id.0, grpc_address };
    let request = pb::ChangeVotersRequest { change: Some(pb::change_voters_request::Change::Observe(voter)) };
    let mut last_error = None;
    loop {
        // A voter that lost its disk must hear from the others before it acknowledges the log, which has their addresses.
        for voter in controllers.ask(JOIN_WITHIN, describe).await.into_iter().flat_map(|quorum| quorum.voters)
        {
            let _ = inbox.offer(Event::Heard(ControllerId(voter.id), voter.grpc_address, None));
        }
        let ask = controllers.call(JOIN_WITHIN, Repeat::Safe, |mut client| {
            let request = request.clone();
            async move { client.change_voters(request).await }
        });
        match ask.await {
            Ok(_) => tracing::info!("joined the cluster, fetching its log"),
            Err(error) if last_error.as_ref() == Some(&error.code) => {}
            Err(error) => {
                tracing::warn!(%error, "cannot join the quorum yet");
                last_error = Some(error.code);
            }
        }
        // Again only if nothing comes: the answer, or what followed from it, may have been lost.
        let has_come = view.wait_for(|view| view.has_cluster);
        match tokio::time::timeout(JOIN_PAUSE, has_come).await {
            Err(_) => {}
            // It has the log, or the loop has ended.
            Ok(_) => return,
        }
    }
}

/// Finds out which controller is at `address` whenever there is no leader. The stored addresses may all be outdated, and only a
/// quorum can change them.
pub(crate) async fn locate(
    address: String,
    cluster_id: Arc<OnceLock<String>>,
    mut view: watch::Receiver<View>,
    inbox: Inbox<Event>,
) {
    let controller = ControllerClient::new(vec![address.clone()]);
    let is_leaderless = |view: &View| view.leadership.leader.is_none();
    loop {
        tokio::time::sleep(LOCATE_AFTER).await;
        if view.has_changed().is_err() {
            return;
        }
        if !is_leaderless(&view.borrow()) {
            drop(view.wait_for(is_leaderless).await);
        } else if let Ok(quorum) = controller.ask(LOCATE_AFTER, describe).await
            && cluster_id.get() == Some(&quorum.cluster_id)
        {
            let _ = inbox.offer(Event::Heard(ControllerId(quorum.controller_id), address.clone(), None));
        }
    }
}

async fn describe(mut client: Client) -> Result<Response<pb::DescribeQuorumResponse>, Status> {
    client.describe_quorum(pb::DescribeQuorumRequest {}).await
}
