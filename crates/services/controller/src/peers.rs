//! Raft messages to the other controllers: one stream to each, opened again whenever it breaks.
//!
//! A controller may be known by several addresses: the cluster's, the configuration's, the one it names itself. They are
//! tried in turn, so that one that has moved is found as long as anybody was told.

use std::{
    collections::BTreeMap,
    sync::{Arc, OnceLock},
    time::Duration,
};

use semel_control::node::Outgoing;
use semel_model::ControllerId;
use semel_node::transport::grpc::{self, ChannelConfig};
use semel_proto::{
    internal::v1::{ExchangeRequest, raft_service_client::RaftServiceClient},
    version::own_build,
};
use semel_runtime::critical;
use tokio::{
    runtime::Handle,
    sync::{mpsc, watch},
};
use tokio_stream::wrappers::ReceiverStream;

use crate::{event_loop::Event, inbox::Inbox};

/// How many messages may wait for one peer: more are dropped, and Raft sends again what matters.
const QUEUE: usize = 512;
/// Between a broken stream and the next try.
const RECONNECT_PAUSE: Duration = Duration::from_millis(50);
/// The most controllers that are sent to. Whoever names itself must not make this one open connections without end.
const PEERS_MAX: usize = 64;
/// The most addresses of one of them; the newest are kept.
const ADDRESSES_MAX: usize = 4;

/// What every connection needs.
#[derive(Clone)]
pub(crate) struct Sender {
    /// This controller, and where the others reach it.
    pub(crate) own_id: ControllerId,
    pub(crate) own_address: String,
    /// Those of this controller's file.
    pub(crate) settings: BTreeMap<String, String>,
    pub(crate) cluster_id: Arc<OnceLock<String>>,
    pub(crate) inbox: Inbox<Event>,
}

/// The other controllers.
pub(crate) struct Peers {
    runtime: Handle,
    sender: Sender,
    links: BTreeMap<ControllerId, Link>,
}

struct Link {
    queue: mpsc::Sender<Outgoing>,
    /// The newest first.
    addresses: watch::Sender<Vec<String>>,
    /// The one that messages are sent to.
    in_use: watch::Receiver<String>,
    /// The one that the controller itself has last named.
    announced: Option<String>,
}

impl Peers {
    /// Of nobody yet. The tasks of those that are added end when this is dropped.
    pub(crate) fn new(runtime: Handle, sender: Sender) -> Self {
        Self { runtime, sender, links: BTreeMap::new() }
    }

    /// A controller is, or may be, at `address`.
    pub(crate) fn learn(&mut self, id: ControllerId, address: &str) {
        if id == self.sender.own_id || address.is_empty() {
            return;
        }
        if let Some(link) = self.links.get(&id) {
            link.addresses.send_if_modified(|known| {
                let is_new = known.iter().all(|known| known != address);
                if is_new {
                    known.insert(0, address.to_owned());
                    known.truncate(ADDRESSES_MAX);
                }
                is_new
            });
            return;
        }
        if self.links.len() >= PEERS_MAX {
            return;
        }
        let (queue, receiver) = mpsc::channel(QUEUE);
        let (addresses, known) = watch::channel(vec![address.to_owned()]);
        let (using, in_use) = watch::channel(String::new());
        let peer =
            Peer { id, addresses: known, at: 0, in_use: using, queue: receiver, sender: self.sender.clone() };
        self.runtime.spawn(critical::task("raft peer", peer.run()));
        self.links.insert(id, Link { queue, addresses, in_use, announced: None });
    }

    /// A controller has named its own address.
    pub(crate) fn announced(&mut self, id: ControllerId, address: String) {
        if let Some(link) = self.links.get_mut(&id) {
            link.announced = Some(address);
        }
    }

    /// The address that a controller has named, if its messages are sent there.
    pub(crate) fn confirmed(&self, id: ControllerId) -> Option<&str> {
        let link = self.links.get(&id)?;
        link.announced.as_deref().filter(|address| *address == *link.in_use.borrow())
    }

    /// A controller was removed. What waits for it is still sent: it says so.
    pub(crate) fn forget(&mut self, id: ControllerId) {
        self.links.remove(&id);
    }

    /// Where a controller was last said to be.
    pub(crate) fn address(&self, id: ControllerId) -> Option<String> {
        self.links.get(&id).and_then(|link| link.addresses.borrow().first().cloned())
    }

    /// Whether the message was taken for sending.
    pub(crate) fn send(&self, message: Outgoing) -> bool {
        self.links.get(&message.to).is_some_and(|link| link.queue.try_send(message).is_ok())
    }
}

/// Owns the connection to one peer.
struct Peer {
    id: ControllerId,
    addresses: watch::Receiver<Vec<String>>,
    /// Which of them is tried now.
    at: usize,
    in_use: watch::Sender<String>,
    queue: mpsc::Receiver<Outgoing>,
    sender: Sender,
}

impl Peer {
    async fn run(mut self) {
        let config = ChannelConfig {
            keepalive_interval: Duration::from_secs(2),
            keepalive_timeout: Duration::from_secs(2),
            // With TLS the time to connect covers the name's look-up and the handshake too.
            ..ChannelConfig::default()
        };
        let mut was_reached = true;
        let mut open: Option<(String, RaftServiceClient<grpc::Channel>)> = None;
        loop {
            // No stream without a message: an idle single voter opens none.
            let Some(first) = self.queue.recv().await else { return };
            let address = {
                let known = self.addresses.borrow();
                known.get(self.at % known.len().max(1)).cloned().unwrap_or_default()
            };
            self.in_use.send_replace(address.clone());
            let client = match &open {
                Some((opened, client)) if *opened == address => Ok(client.clone()),
                _ => grpc::channel(&address, &config).map(RaftServiceClient::new),
            };
            let ended = match client {
                Ok(client) => {
                    open = Some((address.clone(), client.clone()));
                    self.stream(client, first).await
                }
                Err(error) => {
                    self.lost(&first);
                    Ended::Broken { error: error.to_string(), reached: false }
                }
            };
            match ended {
                Ended::Stopped => return,
                Ended::Broken { error, reached } => {
                    if reached || was_reached {
                        tracing::info!(peer = %self.id, address, %error, "controller not reachable");
                    }
                    was_reached = reached;
                    self.at += usize::from(!reached);
                }
            }
            self.sender.inbox.note(Event::Unreachable(self.id));
            // What piled up is stale: Raft asks anew.
            while let Ok(message) = self.queue.try_recv() {
                self.lost(&message);
            }
            tokio::time::sleep(RECONNECT_PAUSE).await;
        }
    }

    /// Sends until the stream breaks.
    async fn stream(&mut self, mut client: RaftServiceClient<grpc::Channel>, first: Outgoing) -> Ended {
        let (sender, receiver) = mpsc::channel(64);
        let call = async move { client.exchange(ReceiverStream::new(receiver)).await };
        tokio::pin!(call);
        let mut next = Some(first);
        let mut sent = 0_u64;
        loop {
            let message = match next.take() {
                Some(message) => message,
                None => tokio::select! {
                    // The answer comes only when the stream is over.
                    result = &mut call => return Ended::of(result.err(), sent > 1),
                    message = self.queue.recv() => match message {
                        Some(message) => message,
                        None => return Ended::Stopped,
                    },
                },
            };
            let request = ExchangeRequest {
                to: self.id.0,
                cluster_id: self.sender.cluster_id.get().cloned().unwrap_or_default(),
                message: message.bytes.clone(),
                from: self.sender.own_id.0,
                // Once for each stream is enough.
                from_address: if sent == 0 { self.sender.own_address.clone() } else { String::new() },
                build: if sent == 0 { own_build() } else { None },
                settings: if sent == 0 { self.sender.settings.clone() } else { BTreeMap::new() },
            };
            let result = tokio::select! {
                result = &mut call => {
                    self.lost(&message);
                    return Ended::of(result.err(), sent > 1);
                }
                result = sender.send(request) => result,
            };
            if result.is_err() {
                self.lost(&message);
                return Ended::of(None, sent > 1);
            }
            sent += 1;
            if message.is_snapshot {
                // Handed to the network; if it is lost there, the follower's next answer tells.
                self.sender.inbox.note(Event::SnapshotSent(self.id, true));
            }
        }
    }

    fn lost(&self, message: &Outgoing) {
        if message.is_snapshot {
            self.sender.inbox.note(Event::SnapshotSent(self.id, false));
        }
    }
}

enum Ended {
    Stopped,
    Broken { error: String, reached: bool },
}

impl Ended {
    fn of(status: Option<tonic::Status>, reached: bool) -> Self {
        let error = status.map_or_else(|| "stream closed".to_owned(), |status| status.message().to_owned());
        Self::Broken { error, reached }
    }
}
