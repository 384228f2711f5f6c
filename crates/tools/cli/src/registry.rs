//! The connection to a schema registry, and the decision which credentials it receives.

use std::{path::PathBuf, time::Duration};

use rustix::time::{ClockId, clock_gettime};
use semel_model::Timestamp;
use semel_registry_client::{Authorization, Error, ErrorKind, Registry, retry};
use semel_sasl::node;

use crate::{
    failure::Failure,
    global::{BROKER_PORT, Global},
    login::Secret,
    output::Io,
    registry_flags::RegistryArgs,
    startup,
};

const DEFAULT_PORT: u16 = 8081;

/// A registry whose flags have been checked, but which has not been contacted.
pub(crate) struct RegistryConnector {
    registry: Registry,
    /// The same with the cluster login, for use if the registry proves to be Semel's.
    logged_in: Option<Registry>,
    is_default: bool,
    connect_wait: Duration,
}

impl RegistryConnector {
    pub(crate) fn new(args: &RegistryArgs, global: &Global, io: &mut Io) -> Result<Self, Failure> {
        let flags = args.or(global.saved_registry.as_ref());
        let servers = global.servers()?;
        let urls = flags.url.clone().map_or_else(|| default_url(&servers, global), Ok)?;
        let mut registry = Registry::new(&urls, flags.ca_file.clone())?.with_timeout(global.timeout());
        let is_on_server = registry.hosts().all(|host| servers.iter().any(|server| is_host_of(host, server)));
        if let Some(tls) = global.tls() {
            registry = registry.with_cluster_tls(tls, is_on_server || flags.forward_login);
        }
        registry.check_roots().map_err(|error| Failure::chain(&error))?;
        let own = secret(&flags.user, &flags.password_file, &flags.token_file, io)?;
        let mut logged_in = None;
        match (own.as_ref(), global.login.secret.as_ref()) {
            (Some(secret), _) => registry = log_in(&registry, secret, io)?,
            (None, Some(secret)) if flags.forward_login => registry = log_in(&registry, secret, io)?,
            // It grants every right, so it is sent only on request.
            (None, Some(Secret::Node(_))) => {}
            (None, Some(secret)) if is_on_server && !registry.is_exposed() => {
                logged_in = Some(log_in(&registry, secret, io)?)
            }
            (None, _) => {}
        }
        let connect_wait = startup::wait_limit(global);
        Ok(Self { registry, logged_in, is_default: flags.url.is_none(), connect_wait })
    }

    pub(crate) async fn connect(&self) -> Result<Registry, Error> {
        if !self.is_default && self.logged_in.is_none() {
            return Ok(self.registry.clone());
        }
        match retry(self.connect_wait, || self.registry.is_semel()).await? {
            true => Ok(self.logged_in.as_ref().unwrap_or(&self.registry).clone()),
            // `semel dev` takes another port if this one is busy.
            false if self.is_default => {
                let message = format!(
                    "{} is not Semel's schema registry; choose the registry with --registry URL",
                    self.registry
                );
                Err(Error { kind: ErrorKind::Invalid, code: None, message })
            }
            false => Ok(self.registry.clone()),
        }
    }
}

pub(crate) async fn connect(args: &RegistryArgs, global: &Global, io: &mut Io) -> Result<Registry, Failure> {
    Ok(RegistryConnector::new(args, global, io)?.connect().await?)
}

/// Reads a registry's own credentials.
pub(crate) fn secret(
    user: &Option<String>,
    password_file: &Option<PathBuf>,
    token_file: &Option<PathBuf>,
    io: &mut Io,
) -> Result<Option<Secret>, Failure> {
    match (user, password_file, token_file) {
        (None, None, None) => Ok(None),
        (None, None, Some(file)) => Secret::token(file, io).map(Some),
        (Some(user), Some(file), None) => {
            let password = semel_model::input::password(&io.read(file)?).to_owned();
            Ok(Some(Secret::Password { user: user.clone(), password }))
        }
        _ => Err(Failure::other("a registry's login is either a user with a password file, or a token file")),
    }
}

pub(crate) fn log_in(registry: &Registry, secret: &Secret, io: &mut Io) -> Result<Registry, Failure> {
    if registry.is_exposed() {
        io.tell_line(&format!("warning: the credentials for {registry} are sent unencrypted; use https"));
    }
    Ok(match secret {
        Secret::Password { user, password } => {
            registry.with_authorization(Some(Authorization::basic(user, password)))
        }
        Secret::Token(token) => registry.with_authorization(Some(Authorization::bearer(token)?)),
        Secret::TokenFile(path) => {
            let (first, path) = (io.read(path)?, path.clone());
            // A consumer may meet a new schema long after the first token has expired.
            registry.with_header("authorization", move || {
                let renewed =
                    std::fs::File::open(&path).and_then(|file| semel_model::input::read_text(file, 1 << 20));
                Some(format!("Bearer {}", renewed.as_ref().unwrap_or(&first).trim()))
            })
        }
        Secret::Node(file) => {
            let secrets = node::Secrets::parse(file).map_err(|error| Failure::chain(&error))?;
            registry.with_header(node::HEADER, move || {
                let now = Timestamp(clock_gettime(ClockId::Realtime).tv_sec * 1000);
                Some(secrets.prove(node::Purpose::Node, now))
            })
        }
    })
}

/// Beside a broker on another port, the default port may belong to another cluster, whose ids mean other schemas.
fn default_url(servers: &[String], global: &Global) -> Result<String, Failure> {
    let host = servers.first().and_then(|server| server.strip_suffix(&format!(":{BROKER_PORT}")));
    let host = host.ok_or_else(|| {
        Failure::advised(
            format!("there is no default schema registry, because --server does not use port {BROKER_PORT}"),
            "add --registry URL, or set SEMEL_REGISTRY_URL; `semel dev` prints the URL when it starts",
        )
    })?;
    Ok(format!("{}://{host}:{DEFAULT_PORT}", if global.tls_dir.is_some() { "https" } else { "http" }))
}

fn is_host_of(host: &str, server: &str) -> bool {
    let is_local = |host| matches!(host, "localhost" | "127.0.0.1" | "[::1]");
    server
        .rsplit_once(':')
        .is_some_and(|(own, _)| own.eq_ignore_ascii_case(host) || (is_local(own) && is_local(host)))
}
