//! The cluster that coordinators are tested against.

use std::collections::BTreeMap;

use semel_broker::{Broker, FrontDoor, ListenerConfig};
use semel_controller::{Controller, Environment};
use semel_model::{BrokerId, ControllerId};
use semel_node::transport::{grpc, net};
use semel_runtime::{health::Health, metrics::Registry};
use tokio_util::sync::CancellationToken;

/// A controller and a broker in this process.
pub(crate) struct Node {
    pub(crate) folder: tempfile::TempDir,
    pub(crate) address: String,
    controller: Controller,
    broker: Broker,
    stop: CancellationToken,
    server: tokio::task::JoinHandle<Result<(), grpc::GrpcError>>,
}

impl Node {
    pub(crate) async fn start() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let (registry, health) = (Registry::new(), Health::new());
        let listener = net::bind("127.0.0.1:0").await.unwrap();
        let grpc_address = listener.local_addr().unwrap();
        let address = grpc_address.to_string();
        let voters = BTreeMap::from([(ControllerId(1), address.clone())]);
        let config = semel_controller::Config::new(ControllerId(1), folder.path().join("controller"), voters);
        let controller = Controller::start(
            config,
            &Default::default(),
            Environment::real(registry.clone(), health.clone()),
        )
        .unwrap();
        let door = FrontDoor::new();
        let server = grpc::Server::new(grpc::ServerConfig::default(), &registry, &health);
        let stop = CancellationToken::new();
        let server = tokio::spawn(door.add_to(controller.add_to(server)).serve(listener, stop.clone()));
        let config = semel_broker::Config {
            id: BrokerId(0),
            log_dirs: vec![folder.path().join("log")],
            kafka: ListenerConfig { name: "PLAINTEXT".into(), bind: "127.0.0.1:0".into(), advertised: None },
            grpc_advertised: None,
            controllers: vec![address.clone()],
            rack: None,
            stop_patience: std::time::Duration::ZERO,
            settings: BTreeMap::new(),
        };
        let surroundings =
            semel_broker::Surroundings { registry, health, grpc: grpc_address, stop: stop.clone() };
        let broker = Broker::start(config, surroundings, &door).await.unwrap();
        Self { folder, address, controller, broker, stop, server }
    }

    pub(crate) async fn stop(self) {
        self.broker.stop().await;
        self.stop.cancel();
        self.server.await.unwrap().unwrap();
        self.controller.shutdown().await;
    }
}
