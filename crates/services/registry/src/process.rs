//! The program `semel-registry`.

use std::{io::Write as _, path::PathBuf, process::ExitCode, time::Duration};

use anyhow::Context as _;
use clap::{CommandFactory as _, Parser};
use semel_metadata::config::{Role, broker, review};
use semel_node::{
    exposure::{self, Exposure},
    identity::{node::Identity, tls},
    transport::{http, net},
};
use semel_runtime::{
    critical,
    health::{Health, Snapshot},
    metrics::Registry,
    shutdown,
};
use tokio_util::sync::CancellationToken;

use crate::{Config, SchemaRegistry, config::File};

pub(crate) const NAME: &str = "semel-registry";
/// A registry's security settings are checked like a coordinator's.
const ROLE: Role = Role::GroupCoordinator;

/// A schema registry of a Semel cluster: serves Avro, Protobuf and JSON schemas over Confluent's REST API
#[derive(Parser)]
#[command(name = NAME, version)]
struct Arguments {
    /// The configuration file, TOML or Kafka's server.properties. Environment variables that begin with SEMEL_ override it.
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
    /// Check the configuration and certificates, print each value with its source, and exit.
    #[arg(long)]
    check_config: bool,
}

/// The program's command line.
#[must_use]
pub fn command() -> clap::Command {
    Arguments::command()
}

/// Runs a registry until it is told to stop.
pub fn main() -> ExitCode {
    match run(&Arguments::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let _ = writeln!(std::io::stderr(), "{NAME}: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(arguments: &Arguments) -> anyhow::Result<()> {
    shutdown::handle_signals()?;
    let (mut file, mut report) = File::load(&arguments.config)?;
    report.warn(drop_foreign_settings(&mut file));
    let usage = tls::Usage { advertised: None, is_client: true, is_strict: arguments.check_config };
    report.warn(tls::check(file.tls.as_ref(), usage)?);
    let identity = Identity::load(ROLE, &file.settings, file.tls.as_ref())?;
    report.warn(identity.warnings());
    review(ROLE, &file.settings)?;
    let config = file.config()?;
    let program = semel_runtime::telemetry::Program::node(NAME, "registry");
    let exposure =
        Exposure::of_port(("rest.listen", &file.rest.listen), None, true, &file.settings, &identity, &report);
    if arguments.check_config {
        exposure.preview(&mut report);
        report.warn(semel_runtime::telemetry::check(&file.telemetry, &program)?);
        let _ = write!(std::io::stdout(), "{}", report.describe(&file.settings));
        for warning in report.warnings() {
            let _ = writeln!(std::io::stderr(), "warning: {}", semel_model::input::escaped(warning));
        }
        return Ok(());
    }
    tls::install(file.tls.as_ref())?;
    identity.install(usage)?;
    semel_runtime::raise_open_files();
    let runtime = semel_runtime::build(None, NAME).context("cannot start the runtime")?;
    let entered = runtime.enter();
    let telemetry = semel_runtime::telemetry::init(&file.telemetry, &program)?;
    report.log_warnings();
    let served = runtime.block_on(serve(&file, config, exposure, &telemetry));
    telemetry.shutdown();
    drop(entered);
    // Dropping it would wait for a name lookup that hangs.
    runtime.shutdown_timeout(Duration::from_secs(1));
    served
}

/// A registry does not pass settings on to the cluster, as other nodes do. Returns a warning that lists those without effect.
fn drop_foreign_settings(file: &mut File) -> Option<String> {
    let used = [
        broker::SEMEL_TLS_MODE.name(),
        broker::SEMEL_OPEN_LISTENERS.name(),
        broker::AUTHORIZER_CLASS_NAME.name(),
        broker::SUPER_USERS.name(),
        broker::ALLOW_EVERYONE_IF_NO_ACL_FOUND.name(),
        broker::SEMEL_ACL_MODE.name(),
    ];
    let foreign = file
        .settings
        .extract_if(.., |name, _| !name.starts_with("semel.node.") && !used.contains(&name.as_str()));
    let names: Vec<_> = foreign.map(|(name, _)| name).collect();
    (!names.is_empty()).then(|| format!("the registry ignores these settings: {}", names.join(", ")))
}

async fn serve(
    file: &File,
    config: Config,
    exposure: Exposure,
    telemetry: &semel_runtime::telemetry::Guard,
) -> anyhow::Result<()> {
    let stop = shutdown::on_signal()?;
    let (metrics, health) = (Registry::new(), Health::new());
    telemetry.export_metrics(&metrics);
    let http = net::bind(&file.http.listen).await.context("cannot listen for metrics and health checks")?;
    let (http_address, stop_http) = (http.local_addr()?, CancellationToken::new());
    let serving = http::serve(http, http::router(metrics.clone(), health.clone()), stop_http.clone());
    let http = tokio::spawn(critical::server("HTTP server", &stop_http, serving));
    let settling = exposure.settle(exposure::policy_of(&config.controllers));
    let Some(on_loopback) = stop.run_until_cancelled(settling).await.transpose()? else { return Ok(()) };
    let listen = on_loopback.address("rest.listen", &file.rest.listen);
    let rest = net::bind(&listen).await.context("cannot listen for the REST API")?;
    let rest_address = rest.local_addr()?;
    let serving = SchemaRegistry::new(config, rest)?.serve(&metrics, Some(&health), stop.clone());
    let rest = tokio::spawn(critical::until("schema registry", &stop, serving));

    let mut state = health.subscribe();
    if stop.run_until_cancelled(async { drop(state.wait_for(Snapshot::is_ready).await) }).await.is_some() {
        // A closed terminal or pipe must not stop the node.
        let _ = writeln!(std::io::stdout(), "{NAME} ready rest={rest_address} http={http_address}");
        stop.cancelled().await;
    }
    health.set_stopping();
    rest.await.context("the registry panicked")?;
    stop_http.cancel();
    Ok(http.await.context("the HTTP server panicked")??)
}
