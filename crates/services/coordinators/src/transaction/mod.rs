//! The transaction coordinator as a service: hosts `semel-txn` and decides nothing itself.
//!
//! It takes requests of Kafka's protocol from brokers (`kafka/`) and `semel.v1.TransactionService` from gRPC clients
//! (`grpc.rs`), hands the shards new producer ids, and writes the markers that decided transactions owe (`markers.rs`).
//!
//! Invariants:
//! - an answer leaves only when what it says is in the shard's log;
//! - a marker that is owed is written again until it stands, or its topic is gone;
//! - nobody waits for the markers of an earlier transaction longer than two seconds, then clients ask again.
//!
//! Start with `front.rs` (how a shard is asked), then `kafka/mod.rs`.

mod fencings;
mod front;
mod grpc;
mod holds;
mod inspection;
mod kafka;
mod markers;
mod metrics;
mod role;
mod settings;

use std::{future::Future, sync::Arc, time::Duration};

use semel_metadata::{CoordinatorKind, access::AccessControl, config::Role};
use semel_node::{
    access::Authorizer,
    transport::grpc::{LoginVerifier, Server},
};
use semel_proto::{
    internal::v1::{
        commit_hold_service_server::CommitHoldServiceServer,
        transaction_coordinator_service_server::TransactionCoordinatorServiceServer,
    },
    v1::{
        transaction_inspection_service_server::TransactionInspectionServiceServer,
        transaction_service_server::TransactionServiceServer,
    },
};
use semel_runtime::critical;
use semel_txn::TransactionRole;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::{
    runtime::{
        Config, Coordinator, Host, StartError, Surroundings, principal::ChargedToCaller, stored::row_bytes,
    },
    transaction::{
        front::Front, grpc::Transactions, inspection::Inspection, kafka::Calls, markers::MarkerWriter,
        metrics::Metrics,
    },
};

/// A request may be as large as a client's: 100 MiB.
const MESSAGE_BYTES_MAX: usize = 101 << 20;
/// How often the shards are asked how much they hold.
const COUNT_EVERY: Duration = Duration::from_secs(5);

/// A running transaction coordinator.
pub struct TransactionCoordinator {
    host: Host<TransactionRole>,
    front: Arc<Front<role::Hosted>>,
    authorizer: Authorizer,
    counting: JoinHandle<()>,
    /// Cancelled when the shards are handed over: brokers' streams end.
    stopped: CancellationToken,
}

impl Coordinator for TransactionCoordinator {
    const NAME: &'static str = "semel-transaction-coordinator";
    const GRPC_PORT: u16 = 9192;
    const HTTP_PORT: u16 = 9292;
    const ROLE: Role = Role::TransactionCoordinator;

    fn start(mut config: Config, surroundings: &Surroundings) -> Result<Self, StartError> {
        let derived = config.derive(CoordinatorKind::Transaction, settings::config_of)?;
        let role = TransactionRole::following(derived).map_err(StartError::Setting)?;
        let metrics = Metrics::new(&surroundings.registry);
        let authorizer = Authorizer::new(&surroundings.registry, AccessControl::of_file(&config.settings));
        let host = Host::start(role, MarkerWriter::new(metrics.clone()), config, surroundings)?;
        let front = Arc::new(Front::new(role::Hosted::new(host.clone())));
        let counting = tokio::spawn(critical::task(
            "coordinator metrics",
            keep_up(host.clone(), front.clone(), metrics),
        ));
        Ok(Self { host, front, authorizer, counting, stopped: CancellationToken::new() })
    }

    fn check(config: &Config) -> Result<(), StartError> {
        let derived = config.clone().derive(CoordinatorKind::Transaction, settings::config_of)?;
        TransactionRole::following(derived).map(drop).map_err(StartError::Setting)
    }

    fn add_to(&self, server: Server) -> Server {
        let calls =
            TransactionCoordinatorServiceServer::new(Calls::new(self.front.clone(), self.stopped.clone()))
                .max_decoding_message_size(MESSAGE_BYTES_MAX)
                .max_encoding_message_size(MESSAGE_BYTES_MAX);
        let inspection = Inspection {
            host: self.host.clone(),
            front: self.front.clone(),
            authorizer: self.authorizer.clone(),
        };
        self.host
            .add_probe_to(server)
            .add_service(calls)
            .add_service(CommitHoldServiceServer::new(holds::CommitHolds(self.host.clone())))
            .add_service(ChargedToCaller(TransactionInspectionServiceServer::new(inspection)))
            .add_service(ChargedToCaller(
                TransactionServiceServer::new(Transactions::new(self.front.clone(), self.authorizer.clone()))
                    .max_decoding_message_size(semel_node::transport::grpc::MESSAGE_BYTES_MAX),
            ))
    }

    fn login_verifier(&self) -> Arc<dyn LoginVerifier> {
        self.host.login_verifier()
    }

    fn stop(self) -> impl Future<Output = ()> + Send {
        self.counting.abort();
        async move {
            self.host.stop().await;
            self.stopped.cancel();
        }
    }
}

async fn keep_up(host: Host<TransactionRole>, front: Arc<Front<role::Hosted>>, metrics: Metrics) {
    tokio::join!(
        count(host.clone(), metrics),
        front.ids.sweep(&host, |shard| shard.id_lengths().map(row_bytes).sum())
    );
}

async fn count(host: Host<TransactionRole>, metrics: Metrics) {
    let mut every = tokio::time::interval(COUNT_EVERY);
    loop {
        every.tick().await;
        let counts = host.call_each(|_| semel_txn::Request::Count).await;
        metrics.counted(counts.into_iter().filter_map(|(shard, reply)| match reply {
            Ok(semel_txn::Reply::Totals(totals)) => Some((shard, totals)),
            // Moving or loading: the next count has it.
            _ => None,
        }));
    }
}
