//! A running controller.

use std::{
    sync::{Arc, OnceLock},
    thread,
    time::Duration,
};

use semel_control::{Node, NodeError, node::Leadership};
use semel_env::{Clock, Entropy, RealClock, RealEntropy};
use semel_metadata::config::StaticConfigs;
use semel_model::{ControllerEpoch, ControllerId, MetadataIndex, causes};
use semel_node::transport::grpc;
use semel_proto::{
    availability_v1::availability_service_server::AvailabilityServiceServer,
    internal::v1::{
        controller_service_server::ControllerServiceServer, history_service_server::HistoryServiceServer,
        raft_service_server::RaftServiceServer,
    },
};
use semel_runtime::{
    critical,
    health::{Component, Health},
    metrics::Registry,
};
use tokio::{runtime::Handle, sync::watch, time::Instant};

use crate::{
    MESSAGE_BYTES_MAX,
    clients::ClientShares,
    config::{Config, ConfigError},
    event_loop::{Event, EventLoop, INBOX, ProtoCodec, View},
    inbox::Inbox,
    join::{join, locate},
    metrics::Metrics,
    peers::{Peers, Sender},
    rpc::{ControllerRpc, RaftRpc},
    store::{OnDamage, Store, StoreError},
    watchers::Watchers,
};

/// In bytes: the loop's stack. Deciding recurses nowhere.
const STACK_BYTES: usize = 1 << 20;

/// An election takes less; a controller that knows no leader for longer logs an error.
const LEADERLESS_GRACE: Duration = Duration::from_secs(4);

/// What a controller takes from the process it runs in.
#[derive(Clone)]
pub struct Environment {
    /// The time.
    pub clock: Arc<dyn Clock>,
    /// Randomness.
    pub entropy: Arc<dyn Entropy>,
    /// Where its metrics go.
    pub registry: Registry,
    /// Where its state goes, as component `controller`.
    pub health: Health,
}

impl Environment {
    /// The real clock and entropy.
    #[must_use]
    pub fn real(registry: Registry, health: Health) -> Self {
        Self { clock: Arc::new(RealClock::new()), entropy: Arc::new(RealEntropy), registry, health }
    }
}

/// Why a controller does not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The settings are bad.
    #[error("bad controller configuration")]
    Config(#[from] ConfigError),
    /// The store cannot be opened.
    #[error("cannot open the controller's store")]
    Store(#[from] StoreError),
    /// What is stored does not fit.
    #[error("cannot start the controller's node")]
    Node(#[from] NodeError),
    /// No thread.
    #[error("cannot start the controller's thread")]
    Thread(#[source] std::io::Error),
}

/// How a controller ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Stopped {
    /// It was told to.
    Cleanly,
    /// It could not go on; the text names why, with its causes.
    Failed(String),
}

/// A running controller. Dropping it does not stop it: call [`shutdown`](Self::shutdown).
pub struct Controller {
    clock: Arc<dyn Clock>,
    inbox: Inbox<Event>,
    clients: ClientShares,
    own_id: ControllerId,
    cluster_id: Arc<OnceLock<String>>,
    view: watch::Receiver<View>,
    stopped: watch::Receiver<Option<Stopped>>,
}

impl Controller {
    /// Opens the store and starts the loop and the connections to the other voters. Must be called within a tokio
    /// runtime; blocks while the store is opened. `settings` are those of its file, by Kafka's names.
    pub fn start(
        config: Config,
        settings: &StaticConfigs,
        environment: Environment,
    ) -> Result<Self, StartError> {
        config.validate()?;
        let reviewed = config.review(settings)?;
        reviewed.warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
        let Environment { clock, entropy, registry, health } = environment;
        let metrics = Metrics::new(&registry);
        crate::recover::check_restore_finished(&config.data_dir)?;
        let has_peers = config.voters.len() > 1 || !config.join.is_empty();
        let store = Store::open(
            &config.data_dir,
            if has_peers { OnDamage::SetAside } else { OnDamage::Refuse },
            config.store_cache_bytes,
            Arc::clone(&clock),
            metrics.sync_seconds.clone(),
        )?;
        semel_node::close_to_other_users(&config.data_dir);
        let mut node = Node::new(config.node(), config.control.clone(), store, ProtoCodec)?;
        if Store::has_set_aside(&config.data_dir) {
            node.has_lost_a_log();
        }
        node.set_file(config.node_id, semel_proto::files::recorded(&reviewed.settings));
        let inbox = Inbox::new(INBOX);
        let cluster_id = Arc::new(OnceLock::new());
        if let Some(known) = node.image().cluster_id() {
            cluster_id.get_or_init(|| known.to_owned());
        }
        let own_address = config.voters.get(&config.node_id).cloned().unwrap_or_default();
        let sender = Sender {
            own_id: config.node_id,
            own_address: own_address.clone(),
            settings: reviewed.settings,
            cluster_id: Arc::clone(&cluster_id),
            inbox: inbox.clone(),
        };
        let mut peers = Peers::new(Handle::current(), sender);
        config.voters.iter().for_each(|(id, address)| peers.learn(*id, address));
        node.image().controllers().for_each(|known| peers.learn(known.id, &known.grpc_address));
        let has_nothing = node.image().index() == MetadataIndex::ZERO;
        let leadership = Leadership { leader: None, controller_epoch: ControllerEpoch(0), is_active: false };
        let (view_sender, view) = watch::channel(View { leadership, has_cluster: false });
        let event_loop = EventLoop {
            node,
            inbox: inbox.clone(),
            peers,
            watchers: Watchers::default(),
            watchers_max: config.watchers_max,
            own_id: config.node_id,
            cluster_id: Arc::clone(&cluster_id),
            view: view_sender,
            clock: Arc::clone(&clock),
            entropy,
            metrics,
            tick: config.tick,
        };
        let (stopped_sender, stopped) = watch::channel(None);
        spawn(event_loop, stopped_sender)?;
        tokio::spawn(critical::task(
            "controller health",
            report_health(health, view.clone(), stopped.clone()),
        ));
        for address in &config.join {
            let locating = locate(address.clone(), Arc::clone(&cluster_id), view.clone(), inbox.clone());
            tokio::spawn(critical::task("locate a controller", locating));
        }
        if has_nothing && !config.join.is_empty() {
            let joining = join(config.join, config.node_id, own_address, view.clone(), inbox.clone());
            tokio::spawn(critical::task("join", joining));
        }
        Ok(Self {
            clock,
            inbox,
            clients: ClientShares::new(),
            own_id: config.node_id,
            cluster_id,
            view,
            stopped,
        })
    }

    fn rpc(&self) -> ControllerRpc {
        ControllerRpc {
            clock: Arc::clone(&self.clock),
            clients: self.clients.clone(),
            inbox: self.inbox.clone(),
            own_id: self.own_id,
            cluster_id: Arc::clone(&self.cluster_id),
            stopped: self.stopped.clone(),
        }
    }

    /// Adds the services that other nodes call to `server`.
    #[must_use]
    pub fn add_to(&self, server: grpc::Server) -> grpc::Server {
        let raft = RaftRpc {
            inbox: self.inbox.clone(),
            own_id: self.own_id,
            cluster_id: Arc::clone(&self.cluster_id),
            stopped: self.stopped.clone(),
            has_told: Arc::default(),
        };
        let raft = RaftServiceServer::new(raft).max_decoding_message_size(MESSAGE_BYTES_MAX);
        let controller =
            ControllerServiceServer::new(self.rpc()).max_decoding_message_size(grpc::MESSAGE_BYTES_MAX);
        let history =
            HistoryServiceServer::new(self.rpc()).max_decoding_message_size(grpc::MESSAGE_BYTES_MAX);
        let availability = AvailabilityServiceServer::new(self.rpc());
        server.add_service(raft).add_service(controller).add_service(history).add_service(availability)
    }

    /// Waits until there is a leader and the cluster has its id, so that brokers can register. Also ends when the
    /// controller has stopped: ask [`stopped`](Self::stopped).
    pub async fn ready(&self) {
        let is_ready = |view: &View| view.has_cluster && view.leadership.leader.is_some();
        // An error means that the loop has ended.
        let _ = self.view.clone().wait_for(is_ready).await;
    }

    /// Who leads, as this controller knows it.
    #[must_use]
    pub fn leadership(&self) -> Leadership {
        self.view.borrow().leadership
    }

    /// Waits until the controller has ended, by [`shutdown`](Self::shutdown) or because it could not go on.
    pub async fn stopped(&self) -> Stopped {
        let mut stopped = self.stopped.clone();
        let ended = stopped.wait_for(Option::is_some).await.map(|ended| ended.clone());
        // A sender that is gone without a word: the thread panicked.
        ended.ok().flatten().unwrap_or_else(|| Stopped::Failed("the controller's thread panicked".to_owned()))
    }

    /// Hands leadership over, ends the loop and closes the store. Streams to nodes end with it.
    pub async fn shutdown(&self) -> Stopped {
        self.inbox.note(Event::Stop);
        self.stopped().await
    }
}

fn spawn(event_loop: EventLoop, stopped: watch::Sender<Option<Stopped>>) -> Result<(), StartError> {
    let inbox = event_loop.inbox.clone();
    let work = move || {
        // Closed on every way out: a panic, too, must end what waits for the loop.
        let _close = CloseOnDrop(inbox);
        let end = match event_loop.run() {
            Ok(()) => Stopped::Cleanly,
            Err(error) => {
                let text = causes::one_line(&error);
                tracing::error!(error = text, "controller failed");
                Stopped::Failed(text)
            }
        };
        stopped.send_replace(Some(end));
    };
    thread::Builder::new()
        .name("controller".to_owned())
        .stack_size(STACK_BYTES)
        .spawn(critical::thread(work))
        .map(|_| ())
        .map_err(StartError::Thread)
}

struct CloseOnDrop(Inbox<Event>);

impl Drop for CloseOnDrop {
    fn drop(&mut self) {
        self.0.close();
    }
}

/// Ready while there is a leader: a controller without one can serve nobody.
async fn report_health(
    health: Health,
    mut view: watch::Receiver<View>,
    mut stopped: watch::Receiver<Option<Stopped>>,
) {
    let component = health.component("controller");
    let (mut was_ready, mut is_logged) = (false, false);
    let mut log_at = None;
    loop {
        let now = view.borrow_and_update().clone();
        if now.has_cluster && now.leadership.leader.is_some() {
            was_ready = true;
            component.ready();
            log_at = None;
            if std::mem::take(&mut is_logged) {
                tracing::info!(cause = "no_quorum", "resolved: there is an active controller again");
            }
        } else if was_ready {
            log_at.get_or_insert_with(|| Instant::now() + LEADERLESS_GRACE);
            component.not_ready("there is no active controller");
        } else {
            component.set(Component::Starting("there is no active controller".to_owned()));
        }
        tokio::select! {
            changed = view.changed() => if changed.is_err() { break },
            _ = stopped.wait_for(Option::is_some) => break,
            () = tokio::time::sleep_until(log_at.unwrap_or_else(Instant::now)), if log_at.is_some() && !is_logged => {
                is_logged = true;
                tracing::error!(
                    cause = "no_quorum",
                    "no leader is known to this controller: a majority of the voters must be running and able to reach each other"
                );
            }
        }
    }
    match stopped.wait_for(Option::is_some).await.map(|end| end.clone()) {
        Ok(Some(Stopped::Failed(why))) => component.failed(why),
        Ok(_) => component.not_ready("stopped"),
        Err(_) => component.failed("the controller's thread panicked"),
    }
}
