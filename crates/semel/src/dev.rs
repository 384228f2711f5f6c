//! `semel dev`: a controller, a broker, both coordinators and a schema registry in one process, on one data folder.
//! They talk to each other over gRPC on loopback, as they do on separate hosts: there is no second code path.

mod config;
mod console;
mod registry;
mod rest;
mod secret;

use std::{
    collections::BTreeMap,
    io::Write as _,
    net::{Ipv4Addr, SocketAddr, SocketAddrV4},
    time::Duration,
};

use anyhow::Context as _;
use semel_broker::{Broker, FrontDoor, StartError, Surroundings};
use semel_controller::{Controller, Environment, Stopped};
use semel_coordinators::{
    group::GroupCoordinator,
    runtime::{Coordinator as _, process::reachable},
    transaction::TransactionCoordinator,
};
use semel_env::{Disk as _, RealDisk};
use semel_metadata::{
    config::{Role, broker::GROUP_INITIAL_REBALANCE_DELAY_MS, broker_setting, review},
    listeners::ListenerPolicy,
};
use semel_model::ControllerId;
use semel_node::{
    identity::{node::Identity, tls},
    transport::{grpc, http, net},
};
use semel_runtime::{critical, health::Health, metrics::Registry, shutdown};
use tokio_util::sync::CancellationToken;

pub(crate) use self::config::Arguments;
use self::config::Node;

/// The controller of a development node.
const CONTROLLER: ControllerId = ControllerId(1);
/// Stands for the gRPC address in checks that come before it is bound.
const UNBOUND: SocketAddr = SocketAddr::V4(SocketAddrV4::new(Ipv4Addr::LOCALHOST, 1));
/// How long the servers may take to end.
const SERVER_GRACE: Duration = Duration::from_secs(10);

pub(crate) fn run(arguments: &Arguments, certificates: Option<&tls::Settings>) -> anyhow::Result<()> {
    let (mut node, mut report) = arguments.load(certificates, semel_node::config::variables())?;
    // Its roles call each other at the local address, whatever is advertised.
    let own = node.grpc.listen.parse().ok().map(local);
    let usage = tls::Usage { advertised: own.as_deref(), is_client: true, is_strict: arguments.check_config };
    report.warn(tls::check(node.tls.as_ref(), usage)?);
    let has_logins = node.broker(UNBOUND).has_logins(node.tls.is_some())?;
    // Reading the log would lock its directory.
    let stored = if (has_logins || node.tls.is_some()) && !arguments.check_config {
        semel_controller::stored_listener_policy(&node.controller_dir)?
    } else {
        None
    };
    let policy = stored.unwrap_or(ListenerPolicy::NEW);
    let own_secret = node.take_own_secret(has_logins && policy.is_closed, &mut report);
    report.warn(node.broker(UNBOUND).inspect(node.tls.is_some(), arguments.check_config)?);
    let identity = || Identity::load(Role::Broker, &node.settings, node.tls.as_ref());
    if arguments.check_config {
        // A secret that is still to be made has nothing to check.
        if own_secret.is_none_or(|path| path.exists()) {
            let identity = identity()?;
            report.warn(identity.warnings());
            node.file(UNBOUND).exposure(&identity, &report)?.standalone().preview(&mut report);
        }
        report.warn(semel_runtime::telemetry::check(&node.telemetry, &node.program())?);
        report.print(Role::Broker, &node.settings)?;
        return check(&node);
    }
    // Before the controller writes anything: the directories may be Kafka's.
    node.broker(UNBOUND).check(node.tls.is_some())?;
    if let Some(dir) = node.broker(UNBOUND).new_object_store_dir() {
        RealDisk
            .create_dir_durably(&dir)
            .with_context(|| format!("cannot create the object store's directory {}", dir.display()))?;
    }
    if let Some(path) = own_secret {
        secret::create(&path).with_context(|| format!("cannot create the node secret {}", path.display()))?;
    }
    let identity = identity()?;
    report.warn(identity.warnings());
    let exposure = node.file(UNBOUND).exposure(&identity, &report)?.standalone();
    tls::install(node.tls.as_ref())?;
    identity.install(usage)?;
    let runtime = semel_runtime::build(None, "semel").context("cannot start the runtime")?;
    let telemetry = {
        let _entered = runtime.enter();
        semel_runtime::telemetry::init(&node.telemetry, &node.program())?
    };
    report.log_warnings();
    let served = runtime.block_on(async {
        exposure.settle(async { policy }).await?;
        serve(&node, arguments, &telemetry).await
    });
    telemetry.shutdown();
    // Dropping it would wait for a name lookup that hangs.
    runtime.shutdown_timeout(Duration::from_secs(1));
    served
}

/// What each role checks when it starts.
fn check(node: &Node) -> anyhow::Result<()> {
    node.broker(UNBOUND).check(node.tls.is_some())?;
    controller_config(node, UNBOUND).validate()?;
    let [transactions, groups] = Coordinators::configs(node, UNBOUND, &UNBOUND.to_string())?;
    TransactionCoordinator::check(&transactions)?;
    Ok(GroupCoordinator::check(&groups)?)
}

async fn serve(
    node: &Node,
    arguments: &Arguments,
    telemetry: &semel_runtime::telemetry::Guard,
) -> anyhow::Result<()> {
    let stop = shutdown::on_signal()?;
    let (registry, health) = (Registry::new(), Health::new());
    telemetry.export_metrics(&registry);
    RealDisk
        .create_dir_durably(&node.controller_dir)
        .with_context(|| format!("cannot create the data directory {}", node.controller_dir.display()))?;
    let (http, grpc) = (&node.http.listen, &node.grpc.listen);
    let http = net::bind(http).await.with_context(|| format!("cannot listen for HTTP on {http}"))?;
    let grpc = net::bind(grpc).await.with_context(|| format!("cannot listen for gRPC on {grpc}"))?;
    let (http_address, grpc_address) = (http.local_addr()?, grpc.local_addr()?);
    let console = match &arguments.console {
        Some(listen) => Some(console::at(listen, node, grpc_address).await?),
        None => None,
    };
    let rest = rest::configured(node).await?;
    let schemas = registry::bind(arguments, node, grpc_address).await?;
    let stop_servers = CancellationToken::new();
    let serving = http::serve(http, http::router(registry.clone(), health.clone()), stop_servers.clone());
    let http = tokio::spawn(critical::server("HTTP server", &stop_servers, serving));

    let mut broker = node.broker(grpc_address);
    schemas.iter().for_each(|schemas| registry::offer_to(&mut broker, schemas));
    let advertised = match &broker.grpc_advertised {
        Some(told) => {
            let told = net::with_port_of(grpc_address, told);
            grpc::connect_locally(vec![told.clone(), grpc_address.to_string()], local(grpc_address));
            told
        }
        None => reachable(grpc_address),
    };
    broker.validate()?;
    let controller = Controller::start(
        controller_config(node, grpc_address),
        &Default::default(),
        Environment::real(registry.clone(), health.clone()),
    )?;
    let coordinators =
        Coordinators::start(Coordinators::configs(node, grpc_address, &advertised)?, &registry, &health)?;
    let door = FrontDoor::with_limits(semel_broker::Limits::of(&broker));
    let server = grpc::Server::new(grpc::ServerConfig::of_node(&node.settings), &registry, &health);
    let server = coordinators.add_to(door.add_to(controller.add_to(server)));
    let grpc = tokio::spawn(critical::server(
        "gRPC server",
        &stop_servers,
        server.serve(grpc, stop_servers.clone()),
    ));

    let surroundings = Surroundings {
        registry: registry.clone(),
        health: health.clone(),
        grpc: grpc_address,
        stop: stop.clone(),
    };
    let started = while_running(&controller, Broker::start(broker, surroundings, &door)).await;
    let mut broker = match started {
        Ok(broker) => Some(broker),
        // A signal while it started: that is what was asked for.
        Err(StartError::Stopped) => None,
        Err(error) => return Err(error.into()),
    };
    if let Some(broker) = &mut broker {
        // Only now, so that it takes no port that one of the broker's listeners was told to.
        let console = match console {
            None if !arguments.no_console => console::by_default(node, grpc_address).await,
            console => console,
        };
        let rest = match rest {
            None if !arguments.no_rest => rest::by_default(node).await,
            rest => rest,
        };
        let rest_url = rest.map(|rest| broker.serve_rest(rest));
        // A closed terminal or pipe must not stop the node.
        let _ =
            writeln!(std::io::stdout(), "semel ready {}", broker.ready_fields(grpc_address, http_address));
        if let Some(mut console) = console {
            if let Some(schemas) = &schemas {
                console = console.with_registry(&schemas.url())?;
            }
            crate::console::announce(&console);
            tokio::spawn(critical::task("console", console.serve(stop.clone())));
        }
        let schemas = schemas.map(|schemas| {
            let _ = writeln!(std::io::stdout(), "semel registry {}", schemas.url());
            tokio::spawn(critical::task("schema registry", schemas.serve(&registry, None, stop.clone())))
        });
        if let Some(url) = rest_url {
            let _ = writeln!(std::io::stdout(), "semel rest {url}");
        }
        while_running(&controller, stop.cancelled()).await;
        health.set_stopping();
        if let Some(schemas) = schemas {
            schemas.await.context("the schema registry panicked")?;
        }
    }
    // They write to the broker's logs until they have left, and their streams would hold up the gRPC server.
    coordinators.stop().await;
    if let Some(broker) = broker {
        broker.stop().await;
    }
    stop_servers.cancel();
    for (name, server) in [("gRPC", flatten(grpc)), ("HTTP", flatten(http))] {
        match tokio::time::timeout(SERVER_GRACE, server).await {
            Ok(ended) => ended.with_context(|| format!("the {name} server failed"))?,
            Err(_) => tracing::warn!(server = name, "did not stop in time"),
        }
    }
    match controller.shutdown().await {
        Stopped::Cleanly => Ok(()),
        Stopped::Failed(why) => anyhow::bail!("controller: {why}"),
    }
}

/// The process ends with its controller: the other roles would wait for ever, also to stop.
async fn while_running<T>(controller: &Controller, work: impl Future<Output = T>) -> T {
    tokio::select! {
        done = work => done,
        stopped = controller.stopped() => match stopped {
            Stopped::Failed(why) => critical::exit("controller", &why),
            Stopped::Cleanly => critical::exit("controller", "it has stopped"),
        },
    }
}

/// Both kinds. Their shards' logs are the broker's, so they keep no checkpoints.
struct Coordinators {
    transactions: TransactionCoordinator,
    groups: GroupCoordinator,
}

impl Coordinators {
    /// Of the transaction and the group coordinator. Each gets only its own settings: the broker warns of the rest.
    fn configs(
        node: &Node,
        grpc_address: SocketAddr,
        advertised: &str,
    ) -> anyhow::Result<[semel_coordinators::runtime::Config; 2]> {
        let mut settings = review(Role::Broker, &node.settings)?.settings;
        // Nobody else is on the way to join a developer's group; Kafka's example configuration says the same.
        settings.entry(GROUP_INITIAL_REBALANCE_DELAY_MS.name().to_owned()).or_insert_with(|| "0".to_owned());
        Ok([Role::TransactionCoordinator, Role::GroupCoordinator].map(|role| {
            let mut config = semel_coordinators::runtime::Config::new(
                vec![grpc_address.to_string()],
                advertised.to_owned(),
            );
            config.settings = settings.clone();
            config
                .settings
                .retain(|name, _| broker_setting(name).is_some_and(|setting| setting.role == role));
            config
        }))
    }

    fn start(
        [transactions, groups]: [semel_coordinators::runtime::Config; 2],
        registry: &Registry,
        health: &Health,
    ) -> anyhow::Result<Self> {
        let surroundings = semel_coordinators::runtime::Surroundings::real(registry.clone(), health.clone());
        Ok(Self {
            transactions: TransactionCoordinator::start(transactions, &surroundings)?,
            groups: GroupCoordinator::start(groups, &surroundings)?,
        })
    }

    fn add_to(&self, server: grpc::Server) -> grpc::Server {
        self.groups.add_to(self.transactions.add_to(server))
    }

    async fn stop(self) {
        tokio::join!(self.transactions.stop(), self.groups.stop());
    }
}

/// A quorum of one. Its settings reach it from the broker.
fn controller_config(node: &Node, grpc_address: SocketAddr) -> semel_controller::Config {
    let voters = BTreeMap::from([(CONTROLLER, grpc_address.to_string())]);
    semel_controller::Config::new(CONTROLLER, node.controller_dir.clone(), voters)
}

/// Where this process reaches its own listener.
fn local(bound: SocketAddr) -> String {
    match bound {
        _ if !bound.ip().is_unspecified() => bound.to_string(),
        SocketAddr::V4(any) => format!("127.0.0.1:{}", any.port()),
        SocketAddr::V6(any) => format!("[::1]:{}", any.port()),
    }
}

/// A server task's end as one result.
fn flatten<E: Into<anyhow::Error> + Send + 'static>(
    task: tokio::task::JoinHandle<Result<(), E>>,
) -> std::pin::Pin<Box<dyn Future<Output = anyhow::Result<()>>>> {
    Box::pin(async move { task.await.context("panicked")?.map_err(Into::into) })
}
