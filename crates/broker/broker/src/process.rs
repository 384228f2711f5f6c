//! A broker as a process of its own, from a configuration file.

use std::{io::Write as _, path::PathBuf, process::ExitCode, time::Duration};

use anyhow::Context as _;
use clap::{CommandFactory as _, Parser};
use semel_metadata::config::Role;
use semel_node::{
    exposure::{self, Exposure},
    identity::{node::Identity, tls},
    transport::{grpc, http, net},
};
use semel_runtime::{critical, health::Health, metrics::Registry, shutdown};
use tokio_util::sync::CancellationToken;

use crate::{Broker, File, FrontDoor, Limits, StartError, Surroundings, rest::RestListener};

/// A Semel broker: stores partitions and serves Kafka and gRPC clients.
#[derive(Parser)]
#[command(name = "semel-broker", version)]
struct Arguments {
    /// The configuration file, TOML or Kafka's server.properties. Environment variables that begin with SEMEL_ override it.
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
    /// Check the configuration and certificates, print each value with its source, and exit.
    #[arg(long)]
    check_config: bool,
    /// Serve the HTTP API for publishing and reading records at this address. Overrides rest.listen.
    #[arg(long, value_name = "HOST:PORT")]
    rest: Option<String>,
}

/// The command line of `semel-broker`.
#[must_use]
pub fn command() -> clap::Command {
    Arguments::command()
}

/// Runs a broker until it is told to stop; all of `semel-broker`'s `main`.
pub fn main() -> ExitCode {
    let arguments = Arguments::parse();
    match run(&arguments) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let _ = writeln!(std::io::stderr(), "semel-broker: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(arguments: &Arguments) -> anyhow::Result<()> {
    shutdown::handle_signals()?;
    semel_env::create_private_files();
    let (file, mut report) =
        File::load(&arguments.config, semel_node::config::variables(), arguments.rest.as_deref())?;
    let broker = file.broker();
    let advertised = broker.grpc_advertised.as_deref();
    let usage = tls::Usage { advertised, is_client: true, is_strict: arguments.check_config };
    report.warn(tls::check(file.tls.as_ref(), usage)?);
    let identity = Identity::load(Role::Broker, &broker.settings, file.tls.as_ref())?;
    report.warn(identity.warnings());
    report.warn(broker.inspect(file.tls.is_some(), arguments.check_config)?);
    let program =
        semel_runtime::telemetry::Program::node("semel-broker", "broker").with_node_id(file.node_id);
    let exposure = file.exposure(&identity, &report)?;
    if arguments.check_config {
        exposure.preview(&mut report);
        report.warn(semel_runtime::telemetry::check(&file.telemetry, &program)?);
        report.print(Role::Broker, &broker.settings)?;
        return Ok(broker.check(file.tls.is_some())?);
    }
    tls::install(file.tls.as_ref())?;
    identity.install(usage)?;
    let runtime = semel_runtime::build(None, "semel-broker").context("cannot start the runtime")?;
    let entered = runtime.enter();
    let telemetry = semel_runtime::telemetry::init(&file.telemetry, &program)?;
    report.log_warnings();
    let served = runtime.block_on(serve(&file, exposure, &telemetry));
    telemetry.shutdown();
    drop(entered);
    // Dropping it would wait for a name lookup that hangs.
    runtime.shutdown_timeout(Duration::from_secs(1));
    served
}

async fn serve(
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
    let http = bind("HTTP", file.http.listen.clone()).await?;
    let (http_address, stop_servers) = (http.local_addr()?, CancellationToken::new());
    let serving = http::serve(http, http::router(registry.clone(), health.clone()), stop_servers.clone());
    let http = tokio::spawn(critical::server("HTTP server", &stop_servers, serving));
    let settling = exposure.settle(exposure::policy_of(&file.controllers));
    let Some(on_loopback) = stop.run_until_cancelled(settling).await.transpose()? else { return Ok(()) };
    let grpc = bind("gRPC", on_loopback.address("grpc.listen", &file.grpc.listen)).await?;
    let grpc_address = grpc.local_addr()?;
    let rest = match &file.rest.listen {
        Some(listen) => Some(
            RestListener::bind(listen, &file.rest.allowed_hosts, &file.rest.allowed_origins)
                .await
                .context("cannot listen for the HTTP API")?,
        ),
        None => None,
    };
    let mut config = file.broker();
    config.kafka.bind = on_loopback.address("kafka.listen", &config.kafka.bind);
    let door = FrontDoor::with_limits(Limits::of(&config));
    let server =
        door.add_to(grpc::Server::new(grpc::ServerConfig::of_node(&config.settings), &registry, &health));
    let grpc = tokio::spawn(critical::server(
        "gRPC server",
        &stop_servers,
        server.serve(grpc, stop_servers.clone()),
    ));

    let surroundings =
        Surroundings { registry, health: health.clone(), grpc: grpc_address, stop: stop.clone() };
    match Broker::start(config, surroundings, &door).await {
        Ok(mut broker) => {
            // A closed terminal or pipe must not stop the node.
            let _ = writeln!(
                std::io::stdout(),
                "semel-broker ready {}",
                broker.ready_fields(grpc_address, http_address)
            );
            if let Some(url) = rest.map(|rest| broker.serve_rest(rest)) {
                let _ = writeln!(std::io::stdout(), "semel-broker rest {url}");
            }
            stop.cancelled().await;
            health.set_stopping();
            broker.stop().await;
        }
        Err(StartError::Stopped) => tracing::info!("shutdown requested during startup"),
        Err(error) => return Err(error.into()),
    }
    stop_servers.cancel();
    grpc.await.context("the gRPC server panicked")??;
    http.await.context("the HTTP server panicked")??;
    Ok(())
}
