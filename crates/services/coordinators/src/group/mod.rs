//! The group coordinator as a service: hosts `semel-group` and decides nothing itself.
//!
//! It takes requests of Kafka's protocol from brokers (`kafka`) and `semel.v1.GroupService` from gRPC clients (`grpc`), and
//! writes the markers of transactions into the shards that it owns, of which it is the only writer (`markers`).
//!
//! Invariants:
//! - an answer leaves only when what it says is in the shard's log;
//! - a shard hears of a producer id only from a client whose transactional id has it;
//! - the first offsets of a transaction enter a group only after the transaction's coordinator has agreed, and not if the
//!   transaction has ended meanwhile (KIP-890).
//!
//! Start with `front` (how a shard is asked), then `kafka`.

mod front;
mod grpc;
mod inspection;
mod kafka;
mod markers;
mod members;
mod metrics;
mod positions;
mod role;
mod settings;
#[cfg(test)]
mod testing;
mod transactions;

use std::{future::Future, sync::Arc, time::Duration};

use semel_group::GroupRole;
use semel_metadata::{CoordinatorKind, access::AccessControl, config::Role};
use semel_node::{
    access::Authorizer,
    transport::grpc::{LoginVerifier, Server},
};
use semel_proto::{
    internal::v1::{
        group_coordinator_service_server::GroupCoordinatorServiceServer,
        group_position_service_server::GroupPositionServiceServer,
    },
    v1::{
        group_inspection_service_server::GroupInspectionServiceServer,
        group_service_server::GroupServiceServer,
    },
};
use semel_runtime::critical;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::{
    group::{
        front::Front, grpc::Groups, inspection::Inspection, kafka::Calls, metrics::Metrics, role::Hosted,
    },
    runtime::{
        Config, Coordinator, Host, NothingOwed, StartError, Surroundings, principal::ChargedToCaller,
        stored::row_bytes,
    },
};

/// A request may be as large as a client's: 100 MiB.
const MESSAGE_BYTES_MAX: usize = 101 << 20;
/// How often the shards are asked how much they hold. Lag seems larger by what is written in that time.
const COUNT_EVERY: Duration = Duration::from_secs(2);

/// A running group coordinator.
pub struct GroupCoordinator {
    host: Host<GroupRole>,
    front: Arc<Front<Hosted>>,
    authorizer: Authorizer,
    counting: JoinHandle<()>,
    /// Cancelled when the shards are handed over: brokers' streams end.
    stopped: CancellationToken,
}

impl Coordinator for GroupCoordinator {
    const NAME: &'static str = "semel-group-coordinator";
    const GRPC_PORT: u16 = 9193;
    const HTTP_PORT: u16 = 9293;
    const ROLE: Role = Role::GroupCoordinator;

    fn start(mut config: Config, surroundings: &Surroundings) -> Result<Self, StartError> {
        let derived = config.derive(CoordinatorKind::Group, settings::config_of)?;
        let role = GroupRole::following(derived.clone()).map_err(StartError::Setting)?;
        let metrics = Metrics::new(&surroundings.registry);
        let authorizer = Authorizer::new(&surroundings.registry, AccessControl::of_file(&config.settings));
        let host = Host::start(role, NothingOwed, config, surroundings)?;
        // It ends with the host.
        let conflicts = crate::runtime::settings::report_conflicts(derived, host.follow());
        tokio::spawn(critical::task("setting conflicts", conflicts));
        let front = Arc::new(Front::new(Hosted::new(host.clone()), metrics.clone()));
        let counting = tokio::spawn(critical::task(
            "coordinator metrics",
            keep_up(host.clone(), front.clone(), metrics),
        ));
        Ok(Self { host, front, authorizer, counting, stopped: CancellationToken::new() })
    }

    fn check(config: &Config) -> Result<(), StartError> {
        let derived = config.clone().derive(CoordinatorKind::Group, settings::config_of)?;
        GroupRole::following(derived).map(drop).map_err(StartError::Setting)
    }

    fn add_to(&self, server: Server) -> Server {
        let calls = GroupCoordinatorServiceServer::new(Calls::new(self.front.clone(), self.stopped.clone()))
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX);
        let inspection = Inspection { host: self.host.clone(), authorizer: self.authorizer.clone() };
        self.host
            .add_probe_to(server)
            .add_service(calls)
            .add_service(
                GroupPositionServiceServer::new(positions::Positions(self.host.clone()))
                    .max_decoding_message_size(MESSAGE_BYTES_MAX),
            )
            .add_service(ChargedToCaller(GroupInspectionServiceServer::new(inspection)))
            .add_service(ChargedToCaller(
                GroupServiceServer::new(Groups::new(self.front.clone(), self.authorizer.clone()))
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

async fn keep_up(host: Host<GroupRole>, front: Arc<Front<Hosted>>, metrics: Metrics) {
    tokio::join!(
        count(host.clone(), front.clone(), metrics),
        front.stored.sweep(&host, |shard| shard.stored_sizes().map(row_bytes).sum())
    );
}

async fn count(host: Host<GroupRole>, front: Arc<Front<Hosted>>, metrics: Metrics) {
    let mut every = tokio::time::interval(COUNT_EVERY);
    let mut counted = std::collections::BTreeMap::new();
    loop {
        every.tick().await;
        let (shards, mut counts) = (host.shards(), Vec::new());
        counted.retain(|shard, _| shards.contains(shard));
        front.members.retain_shards(&shards);
        for shard in shards {
            let changed = host
                .state(shard)
                .await
                .inspect(|now| front.members.sweep(shard, now))
                .filter(|now| !counted.get(&shard).is_some_and(|then| now.counts_like(then)));
            counts.push((shard, changed.as_ref().map(semel_group::Group::count)));
            counted.extend(changed.map(|now| (shard, now)));
        }
        metrics.counted(counts);
    }
}
