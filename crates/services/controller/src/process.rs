//! A controller as a process of its own.

use std::{
    io::Write as _,
    net::{SocketAddr, ToSocketAddrs as _},
    process::ExitCode,
    time::Duration,
};

use anyhow::Context as _;
use clap::{CommandFactory as _, Parser as _};
use semel_metadata::{config::Role, listeners::ListenerPolicy};
use semel_node::{
    config::Report,
    exposure::{self, Exposure},
    identity::{node::Identity, tls},
    transport::{grpc, http, net},
};
use semel_runtime::{critical, health::Health, metrics::Registry, shutdown};

use crate::{Controller, Environment, Stopped, settings};

/// How long a voter without a log looks for a cluster among the other voters.
const FOUNDER_WAIT: Duration = Duration::from_secs(5);

/// The command line of `semel-controller`.
#[must_use]
pub fn command() -> clap::Command {
    settings::Flags::command()
}

/// Runs a controller until it is told to stop; all of `semel-controller`'s `main`.
pub fn main() -> ExitCode {
    match run() {
        Ok(code) => code,
        Err(error) => {
            let _ = writeln!(std::io::stderr(), "semel-controller: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run() -> anyhow::Result<ExitCode> {
    shutdown::handle_signals()?;
    semel_env::create_private_files();
    let flags = settings::Flags::parse();
    let (recovers, accepts_loss, checks) = (flags.recover, flags.accept_loss, flags.check_config);
    let (settings, mut report) = flags.load()?;
    if recovers {
        report.warnings().iter().for_each(|warning| eprintln!("warning: {warning}"));
        return recover(&settings, accepts_loss);
    }
    let usage =
        tls::Usage { advertised: settings.advertised(), is_client: !settings.is_alone(), is_strict: checks };
    report.warn(tls::check(settings.tls.as_ref(), usage)?);
    let identity = Identity::load(Role::Controller, &settings.given(), settings.tls.as_ref())?;
    report.warn(identity.warnings());
    let port = ("grpc.listen", settings.grpc_listen());
    let exposure =
        Exposure::of_port(port, settings.advertised(), false, &settings.given(), &identity, &report);
    if checks {
        exposure.preview(&mut report);
        report.warn(semel_runtime::telemetry::check(&settings.telemetry(), &settings.program())?);
        report.print(Role::Controller, &settings.given())?;
        // The listener's name may resolve only where the controller will run.
        settings.controller(SocketAddr::from(([127, 0, 0, 1], 1)))?;
        return Ok(ExitCode::SUCCESS);
    }
    tls::install(settings.tls.as_ref())?;
    identity.install(usage)?;
    let runtime = semel_runtime::build(settings.threads(), "semel-controller")?;
    let code = runtime.block_on(serve(settings, exposure, &report));
    runtime.shutdown_timeout(Duration::from_secs(1));
    code
}

fn recover(settings: &settings::Settings, accepts_loss: bool) -> anyhow::Result<ExitCode> {
    let listen = settings.grpc_listen();
    let bound = listen.to_socket_addrs().ok().and_then(|mut all| all.next());
    let config = settings.controller(bound.with_context(|| format!("cannot resolve {listen}"))?)?;
    let image = crate::recover(&config, accepts_loss).context("cannot recover")?;
    println!(
        "This log has cluster {} up to controller epoch {}, metadata index {}: {} topics, {} partitions, {} brokers.\n\
         Check these numbers: a truncated copy cannot be detected automatically.\n\
         All later changes will be lost: topics, partitions, settings, users and quotas. Brokers set aside logs that are not in \
         this metadata.\n\
         Each partition waits until the brokers have reported its logs, and the most complete replica becomes the leader: \
         start all brokers.\n\
         The other controllers must never start on their old data again: empty their directories, and add them again.",
        image.cluster_id().unwrap_or_default(),
        image.controller_epoch(),
        image.index(),
        image.topic_count(),
        image.partition_count(),
        image.brokers().count(),
    );
    if accepts_loss {
        println!("Controller {} is now the only voter. Start it as usual.", config.node_id);
    } else {
        println!(
            "The metadata is unchanged. Use the copy with the highest epoch, then index, and add --accept-loss."
        );
    }
    Ok(ExitCode::SUCCESS)
}

/// From its own log, or else from the other controllers.
async fn listener_policy(settings: &settings::Settings) -> anyhow::Result<ListenerPolicy> {
    let config = settings.controller(SocketAddr::from(([127, 0, 0, 1], 1)))?;
    let others =
        config.voters.iter().filter(|(id, _)| **id != config.node_id).map(|(_, address)| address.clone());
    let others: Vec<_> = others.chain(config.join.clone()).collect();
    match crate::stored_listener_policy(&config.data_dir) {
        Ok(Some(policy)) => return Ok(policy),
        Err(error) if others.is_empty() => return Err(error.into()),
        Ok(None) if others.is_empty() => return Ok(ListenerPolicy::NEW),
        // A damaged log is refilled by the others.
        Ok(None) | Err(_) => {}
    }
    if !config.join.is_empty() {
        return Ok(exposure::policy_of(&others).await);
    }
    // The founders of a new cluster would wait for each other.
    Ok(tokio::time::timeout(FOUNDER_WAIT, exposure::policy_of(&others)).await.unwrap_or(ListenerPolicy::NEW))
}

async fn serve(
    settings: settings::Settings,
    exposure: Exposure,
    report: &Report,
) -> anyhow::Result<ExitCode> {
    let telemetry = semel_runtime::telemetry::init(&settings.telemetry(), &settings.program())?;
    report.log_warnings();
    let (registry, health) = (Registry::new(), Health::new());
    telemetry.export_metrics(&registry);
    let stop = shutdown::on_signal()?;
    let http_listener = net::bind(settings.http_listen()).await?;
    let http_address = http_listener.local_addr()?;
    let serving = http::serve(http_listener, http::router(registry.clone(), health.clone()), stop.clone());
    let http = tokio::spawn(critical::server("HTTP server", &stop, serving));
    let policy = if exposure.needs_policy() {
        let Some(policy) = stop.run_until_cancelled(listener_policy(&settings)).await else {
            return Ok(ExitCode::SUCCESS);
        };
        policy?
    } else {
        ListenerPolicy::NEW
    };
    let on_loopback = exposure.settle(async { policy }).await?;
    let grpc_listener = net::bind(&on_loopback.address("grpc.listen", settings.grpc_listen())).await?;
    let grpc_address = grpc_listener.local_addr()?;
    let config = settings.controller(grpc_address)?;
    let controller =
        Controller::start(config, &settings.given(), Environment::real(registry.clone(), health.clone()))?;
    let server = grpc::Server::new(grpc::ServerConfig::of_node(&settings.given()), &registry, &health);
    let serving = controller.add_to(server).serve(grpc_listener, stop.clone());
    let grpc = tokio::spawn(critical::server("gRPC server", &stop, serving));
    let announce = async {
        controller.ready().await;
        // Whoever started this may have closed the other end: no reason to stop.
        let _ = writeln!(std::io::stdout(), "semel-controller ready grpc={grpc_address} http={http_address}");
        std::future::pending::<()>().await;
    };
    tokio::select! {
        () = stop.cancelled() => {}
        ended = controller.stopped() => tracing::debug!(?ended, "controller ended"),
        () = announce => {}
    }
    health.set_stopping();
    let stopped = controller.shutdown().await;
    stop.cancel();
    grpc.await.context("gRPC server")??;
    http.await.context("HTTP server")??;
    telemetry.shutdown();
    Ok(match stopped {
        Stopped::Cleanly => ExitCode::SUCCESS,
        Stopped::Failed(why) => {
            let _ = writeln!(std::io::stderr(), "semel-controller: {why}");
            ExitCode::FAILURE
        }
    })
}
