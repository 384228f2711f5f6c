//! The one task of a mirror that copies topics, offsets, ACLs and schemas, and runs cutovers in between.

mod cutover;
mod evidence;
mod fence;
mod purges;
mod state;
mod sync;

use std::{sync::Arc, time::Duration};

use futures::FutureExt as _;
use parking_lot::Mutex;
use semel_broker_ops::Failure;
use semel_proto::mirror_v1::{CutoverRequest, CutoverResponse};
use tokio::{
    sync::{RwLock, mpsc, oneshot},
    time::{Instant, timeout_at},
};

use self::state::{Status, Supervisor};
use crate::{kafka_client::Cluster, node::Node};

const SYNC_EVERY: Duration = Duration::from_secs(2);

/// Shared by the mirrors of one source, which copy the same groups. A round reads and writes offsets beside other rounds, and a move
/// does so alone. Otherwise what one has read earlier could overwrite what another has just moved.
pub(crate) type Turns = Arc<RwLock<()>>;

type Call = (CutoverRequest, oneshot::Sender<Result<CutoverResponse, Failure>>);

#[derive(Clone)]
pub(crate) struct Handle {
    calls: mpsc::Sender<Call>,
    pub(crate) status: Arc<Mutex<Status>>,
}

impl Handle {
    /// `None` if the supervisor has been replaced.
    pub(crate) async fn cut_over(&self, request: CutoverRequest) -> Option<Result<CutoverResponse, Failure>> {
        let (reply, answer) = oneshot::channel();
        self.calls.send((request, reply)).await.ok()?;
        answer.await.ok()
    }
}

/// Its task runs until it is dropped.
pub(crate) fn new(
    node: Arc<Node>,
    name: Arc<str>,
    source: Arc<Cluster>,
    turns: Turns,
) -> (Handle, impl Future<Output = ()> + Send) {
    let ((calls, received), supervisor) = (mpsc::channel(4), Supervisor::new(node, name, source, turns));
    (Handle { calls, status: supervisor.status.clone() }, run(supervisor, received))
}

async fn run(mut supervisor: Supervisor, mut calls: mpsc::Receiver<Call>) {
    loop {
        let mut sync = supervisor.sync().boxed();
        let mut call = tokio::select! {
            () = &mut sync => None,
            call = calls.recv() => call,
        };
        // A forced cutover does not wait for a source that hangs.
        if call.as_ref().is_some_and(|(request, _)| !request.force) {
            (&mut sync).await;
        }
        drop(sync);
        let next_sync = Instant::now() + SYNC_EVERY;
        loop {
            if let Some((request, reply)) = call.take().filter(|(_, reply)| !reply.is_closed()) {
                let response = supervisor.cut_over(&request, &|| reply.is_closed()).boxed().await;
                let _ = reply.send(response);
            }
            if Instant::now() >= next_sync {
                break;
            }
            match timeout_at(next_sync, calls.recv()).await {
                Ok(None) => return,
                received => call = received.ok().flatten(),
            }
        }
    }
}
