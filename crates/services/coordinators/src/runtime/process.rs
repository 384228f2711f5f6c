//! A coordinator as a process of its own, from a configuration file.

use std::{
    future::Future, io::Write as _, net::SocketAddr, path::PathBuf, process::ExitCode, sync::Arc,
    time::Duration,
};

use anyhow::Context as _;
use clap::{CommandFactory as _, FromArgMatches as _, Parser};
use semel_metadata::config::Role;
use semel_node::{
    exposure::{self, Exposure},
    identity::{node::Identity, tls},
    transport::{grpc, http, net},
};
use semel_runtime::{critical, health::Health, metrics::Registry, shutdown};
use tokio_util::sync::CancellationToken;

use crate::runtime::{
    config::{Config, File, Listener, Surroundings},
    error::StartError,
};

/// A role with its gRPC services: what a process of its own, or `semel dev`, runs.
pub trait Coordinator: Sized + Send + Sync + 'static {
    /// Of the binary: `semel-transaction-coordinator`.
    const NAME: &'static str;
    /// Where it serves gRPC unless the file names an address.
    const GRPC_PORT: u16;
    /// Where it serves metrics and health unless the file names an address.
    const HTTP_PORT: u16;
    /// The role whose settings `--check-config` prints.
    const ROLE: Role = Role::GroupCoordinator;

    /// Begins to look for a controller, and returns at once: [`Host::start`](crate::runtime::Host::start) behind the role's
    /// services. Called within a runtime. Errors: [`StartError`]; [`StartError::Setting`] for the role's own settings.
    fn start(config: Config, surroundings: &Surroundings) -> Result<Self, StartError>;

    /// Checks the role's own settings as [`start`](Self::start) does, for `--check-config`.
    fn check(_config: &Config) -> Result<(), StartError> {
        Ok(())
    }

    /// Adds the role's services.
    fn add_to(&self, server: grpc::Server) -> grpc::Server;

    /// What verifies its clients' logins in a process without a broker: [`Host::login_verifier`](crate::runtime::Host::login_verifier).
    fn login_verifier(&self) -> Arc<dyn grpc::LoginVerifier>;

    /// Hands the shards over and ends: [`Host::stop`](crate::runtime::Host::stop).
    fn stop(self) -> impl Future<Output = ()> + Send;
}

#[derive(Parser)]
struct Arguments {
    /// The configuration file, TOML or Kafka's server.properties. Environment variables that begin with SEMEL_ override it.
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
    /// Check the configuration and certificates, print each value with its source, and exit.
    #[arg(long)]
    check_config: bool,
}

/// The command line of a coordinator's program.
#[must_use]
pub fn command<C: Coordinator>() -> clap::Command {
    let about = if C::ROLE == Role::TransactionCoordinator {
        "A transaction coordinator of a Semel cluster: fences producers, commits and aborts transactions"
    } else {
        "A group coordinator of a Semel cluster: manages the members and committed offsets of groups"
    };
    Arguments::command().name(C::NAME).version(env!("CARGO_PKG_VERSION")).about(about)
}

/// Runs a coordinator until it is told to stop; all of a role's `main`.
pub fn main<C: Coordinator>() -> ExitCode {
    let arguments =
        Arguments::from_arg_matches(&command::<C>().get_matches()).unwrap_or_else(|error| error.exit());
    match run::<C>(&arguments) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let _ = writeln!(std::io::stderr(), "{}: {error:#}", C::NAME);
            ExitCode::FAILURE
        }
    }
}

fn run<C: Coordinator>(arguments: &Arguments) -> anyhow::Result<()> {
    shutdown::handle_signals()?;
    semel_env::create_private_files();
    let (file, mut report) = File::load::<C>(&arguments.config, semel_node::config::variables())?;
    let advertised = file.grpc.advertised.as_deref();
    let usage = tls::Usage { advertised, is_client: true, is_strict: arguments.check_config };
    report.warn(tls::check(file.tls.as_ref(), usage)?);
    let identity = Identity::load(C::ROLE, &file.settings, file.tls.as_ref())?;
    report.warn(identity.warnings());
    let program = semel_runtime::telemetry::Program::node(C::NAME, C::NAME.trim_start_matches("semel-"));
    let listen = address_of(&file.grpc, C::GRPC_PORT);
    let exposure =
        Exposure::of_port(("grpc.listen", &listen), advertised, true, &file.settings, &identity, &report);
    if arguments.check_config {
        exposure.preview(&mut report);
        report.warn(semel_runtime::telemetry::check(&file.telemetry, &program)?);
        report.print(C::ROLE, &file.settings)?;
        let config = config_of(&file, SocketAddr::from(([127, 0, 0, 1], C::GRPC_PORT)));
        config.validate()?;
        return Ok(C::check(&config)?);
    }
    tls::install(file.tls.as_ref())?;
    identity.install(usage)?;
    let runtime = semel_runtime::build(None, C::NAME).context("cannot start the runtime")?;
    let entered = runtime.enter();
    let telemetry = semel_runtime::telemetry::init(&file.telemetry, &program)?;
    report.log_warnings();
    let served = runtime.block_on(serve::<C>(&file, exposure, &telemetry));
    telemetry.shutdown();
    drop(entered);
    // Dropping it would wait for a name lookup that hangs.
    runtime.shutdown_timeout(Duration::from_secs(1));
    served
}

async fn serve<C: Coordinator>(
    file: &File,
    exposure: Exposure,
    telemetry: &semel_runtime::telemetry::Guard,
) -> anyhow::Result<()> {
    let stop = shutdown::on_signal()?;
    let (registry, health) = (Registry::new(), Health::new());
    telemetry.export_metrics(&registry);
    let bind = |what: &'static str, address: String| async move {
        net::bind(&address).await.with_context(|| format!("cannot listen for {what} on {address}"))
    };
    let http = bind("HTTP", address_of(&file.http, C::HTTP_PORT)).await?;
    let (http_address, stop_servers) = (http.local_addr()?, CancellationToken::new());
    let serving = http::serve(http, http::router(registry.clone(), health.clone()), stop_servers.clone());
    let http = tokio::spawn(critical::server("HTTP server", &stop_servers, serving));
    let settling = exposure.settle(exposure::policy_of(&file.controllers));
    let Some(on_loopback) = stop.run_until_cancelled(settling).await.transpose()? else { return Ok(()) };
    let grpc =
        bind("gRPC", on_loopback.address("grpc.listen", &address_of(&file.grpc, C::GRPC_PORT))).await?;
    let grpc_address = grpc.local_addr()?;

    file.checkpoints.iter().for_each(|dir| semel_node::close_to_other_users(dir));
    let config = config_of(file, grpc_address);
    let surroundings = Surroundings::real(registry.clone(), health.clone());
    let coordinator = C::start(config, &surroundings)?;
    let server = grpc::Server::new(grpc::ServerConfig::of_node(&file.settings), &registry, &health);
    let server = coordinator.add_to(server.verify_logins_by(coordinator.login_verifier()));
    let grpc = tokio::spawn(critical::server(
        "gRPC server",
        &stop_servers,
        server.serve(grpc, stop_servers.clone()),
    ));

    let mut state = health.subscribe();
    // What `wait_for` gives locks the state for as long as it lives, and an arm's value lives as long as the arm.
    let ready = async { drop(state.wait_for(semel_runtime::health::Snapshot::is_ready).await) };
    tokio::select! {
        () = ready => {
            // A closed terminal or pipe must not stop the node.
            let _ = writeln!(std::io::stdout(), "{} ready grpc={grpc_address} http={http_address}", C::NAME);
            stop.cancelled().await;
        }
        () = stop.cancelled() => tracing::info!("shutdown requested before a controller was reached"),
    }
    health.set_stopping();
    coordinator.stop().await;
    stop_servers.cancel();
    grpc.await.context("the gRPC server panicked")??;
    http.await.context("the HTTP server panicked")??;
    Ok(())
}

fn address_of(listener: &Listener, port: u16) -> String {
    listener.listen.clone().unwrap_or_else(|| format!("0.0.0.0:{port}"))
}

fn config_of(file: &File, bound: SocketAddr) -> Config {
    let advertised =
        file.grpc.advertised.as_ref().map_or_else(|| reachable(bound), |told| net::with_port_of(bound, told));
    Config {
        checkpoints: file.checkpoints.clone(),
        settings: file.settings.clone(),
        ..Config::new(file.controllers.clone(), advertised)
    }
}

/// What others are told of a bound address: `localhost` for all addresses of a host, since nobody can connect to those.
#[must_use]
pub fn reachable(bound: SocketAddr) -> String {
    if bound.ip().is_unspecified() {
        tracing::warn!(%bound, "grpc.advertised is not set: only nodes on this host can reach this coordinator");
        return format!("localhost:{}", bound.port());
    }
    bound.to_string()
}
