//! Runs a command: its profile and login, its question, the command itself, and the report of its failure.

use std::process::ExitCode;

use futures::future::LocalBoxFuture;
use semel_client::{Cluster, TlsSettings};

use crate::{
    acl, advice, auto_reassign, bench, cluster,
    command::Command,
    completion, config, confirm,
    consent::Yes,
    consume, copy, database, dlq, explain,
    failure::Failure,
    global::{Global, Output},
    group, kafka_port, login, mirror,
    output::Io,
    parse::Invocation,
    produce, profile, queue, quota, schema, startup, topic, txn, user,
};

/// Does what `command` says with the process's own standard streams.
///
/// Returns 0, or 1 after the reason was printed to standard error.
pub fn run(command: Command, global: Global, invocation: Invocation) -> LocalBoxFuture<'static, ExitCode> {
    // Boxed, so that the subcommands are compiled here and not again in the crate that awaits them.
    Box::pin(async move { ExitCode::from(run_on(command, global, &invocation, Io::real()).await) })
}

/// For a binary's own commands: asks whether to do `action`, unless `--yes` was given.
///
/// Errors: the user declined, or there is no terminal.
pub fn ask(action: &str, yes: Yes) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    let mut io = Io::real();
    io.flags = yes.into();
    io.confirm(&[action.to_owned()]).map_err(|failure| failure.to_string().into())
}

/// For a binary's own commands: the bootstrap addresses and the certificates that the flags and the profile name.
///
/// Errors: the profile can't be read, or an address is none.
pub fn endpoints(
    mut global: Global,
) -> Result<(Vec<String>, Option<TlsSettings>), Box<dyn std::error::Error + Send + Sync>> {
    let servers = profile::apply(&mut global, &mut Io::real()).and_then(|()| global.servers());
    Ok((servers.map_err(|failure| semel_model::causes::one_line(&failure))?, global.tls()))
}

/// For a binary's own commands: a connection by the flags and the profile. The error is text for the user.
pub fn connect(mut global: Global) -> LocalBoxFuture<'static, Result<Cluster, String>> {
    Box::pin(async move {
        let connected = async {
            prepare(&mut global, true, &mut Io::real()).await?;
            global.connect().await
        };
        connected.await.map_err(|failure| {
            advice::explain(&failure, &global, None).trim_start_matches("semel: ").trim_end().to_owned()
        })
    })
}

pub(crate) async fn run_on(command: Command, mut global: Global, invocation: &Invocation, mut io: Io) -> u8 {
    let topic = command.topic().map(str::to_owned);
    (io.is_json, io.flags) = (global.output == Output::Json, command.confirm());
    let result = async {
        if !matches!(command, Command::Profile(_) | Command::Completion(_)) {
            prepare(&mut global, command.waits_for_node(), &mut io).await?;
        }
        if confirm::clear(&command, &global, &mut io).await? {
            Box::pin(dispatch(command, &global, invocation, &mut io)).await?;
        }
        io.flush()
    };
    match result.await {
        // Whoever read the output has seen enough.
        Ok(()) | Err(Failure::BrokenPipe) => 0,
        Err(failure) => {
            let failure = kafka_port::diagnose(failure, &global).await;
            io.tell(&advice::explain(&failure, &global, topic.as_deref()));
            1
        }
    }
}

async fn prepare(global: &mut Global, waits_for_node: bool, io: &mut Io) -> Result<(), Failure> {
    profile::apply(global, io)?;
    global.login = login::resolve(&global.login_sources, io)?;
    if waits_for_node {
        startup::wait_for_node(global, io).await;
    }
    Ok(())
}

async fn dispatch(
    command: Command,
    global: &Global,
    invocation: &Invocation,
    io: &mut Io,
) -> Result<(), Failure> {
    match command {
        Command::Topic(command) => topic::run(command, global, io).await,
        Command::Produce(args) => {
            produce::run(*args, invocation.has_flag("--key-delimiter"), global, io).await
        }
        Command::Consume(args) => consume::run(*args, global, io).await,
        Command::Copy(args) => copy::run(args, global, io).await,
        Command::Dlq(command) => dlq::run(command, global, io).await,
        Command::Sink(command) => database::verify(command, global, io).await,
        Command::Outbox(command) => database::relay(command, global, io).await,
        Command::Group(command) => group::run(command, global, io).await,
        Command::Txn(command) => txn::run(command, global, io).await,
        Command::Explain(command) => explain::run(command, global, io).await,
        Command::User(command) => user::run(command, global, io).await,
        Command::Acl(command) => acl::run(command, global, io).await,
        Command::Whoami => user::who_am_i(global, io).await,
        Command::Config(command) => config::run(command, global, io).await,
        Command::Quota(command) => quota::run(command, global, io).await,
        Command::Cluster(command) => cluster::run(command, global, io).await,
        Command::Bench(command) => bench::run(command, global, io).await,
        Command::Profile(command) => profile::run(command, global, io),
        Command::Completion(args) => completion::run(&args, invocation.declaration(), global, io),
        Command::Queue(args) => queue::run(*args, global, io).await,
        Command::Schema(args) => schema::run(*args, global, io).await,
        Command::Mirror(args) => mirror::run(*args, global, io).await,
        Command::AutoReassign(args) => auto_reassign::run(args, global, io).await,
    }
}
