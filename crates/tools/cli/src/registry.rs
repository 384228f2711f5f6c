//! The flags that select a schema registry, and the decision which credentials it receives.

use std::{path::PathBuf, time::Duration};

use clap::Args;
use rustix::time::{ClockId, clock_gettime};
use semel_model::Timestamp;
use semel_registry_client::{Authorization, Error, ErrorKind, Registry, retry};
use semel_sasl::node;
use serde::{Deserialize, Serialize};

use crate::{BROKER_PORT, Global, failure::Failure, login::Secret, output::Io, startup};

pub(crate) const HEADING: &str = "Schema registry";
/// The commands that take [`RegistryFlags`], by their words after `semel`.
pub(crate) const COMMANDS: [&str; 4] = ["schema", "consume", "produce", "profile set"];
/// The clap id of `--registry`.
pub(crate) const URL_FLAG: &str = "registry";
const DEFAULT_PORT: u16 = 8081;

// Also the table `registry` of a profile. A doc comment would replace the command's description.
#[derive(Args, Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[command(next_help_heading = HEADING)]
#[group(skip)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub(crate) struct RegistryFlags {
    /// The schema registry, Semel's or any with Confluent's REST API [default: Semel's, on port 8081 of the --server host]
    #[arg(id = URL_FLAG, long, value_name = "URL,…", env = "SEMEL_REGISTRY_URL", hide_env_values = true, global = true)]
    pub(crate) url: Option<String>,
    /// Log in to the registry with this user name or API key
    #[arg(
        id = "registry-user",
        long,
        value_name = "NAME",
        requires = "registry-password-file",
        global = true
    )]
    user: Option<String>,
    /// A file with that user's password or API secret
    #[arg(
        id = "registry-password-file",
        long,
        value_name = "FILE",
        requires = "registry-user",
        global = true
    )]
    password_file: Option<PathBuf>,
    /// Log in to the registry with the bearer token in this file
    #[arg(
        id = "registry-token-file",
        long,
        value_name = "FILE",
        conflicts_with = "registry-user",
        global = true
    )]
    token_file: Option<PathBuf>,
    /// Send the cluster login to the registry; by default only Semel's registry on a --server host receives it, over TLS or loopback
    #[arg(id = "registry-forward-login", long, conflicts_with_all = ["registry-user", "registry-token-file"], global = true)]
    forward_login: bool,
    /// A PEM file with the registry's CAs, instead of the system's
    #[arg(id = "registry-ca-file", long, value_name = "FILE", global = true)]
    ca_file: Option<PathBuf>,
}

/// A registry whose flags have been checked, but which has not been contacted.
pub(crate) struct RegistryConnector {
    registry: Registry,
    /// The same with the cluster login, for use if the registry proves to be Semel's.
    logged_in: Option<Registry>,
    is_default: bool,
    connect_wait: Duration,
}

impl RegistryFlags {
    /// Fills in what is missing from `saved`, unless that describes another registry.
    pub(crate) fn or(self, saved: Self) -> Self {
        if self.url.is_some() && self.url != saved.url {
            return self;
        }
        let (url, ca_file) = (saved.url.clone(), self.ca_file.clone().or(saved.ca_file.clone()));
        Self { url, ca_file, ..if self.has_login() { self } else { saved } }
    }

    pub(crate) fn files(&mut self) -> impl Iterator<Item = &mut PathBuf> {
        [&mut self.password_file, &mut self.token_file, &mut self.ca_file].into_iter().flatten()
    }

    pub(crate) fn json(&self) -> serde_json::Value {
        let shown = |path: &Option<PathBuf>| path.as_ref().map(|path| path.display().to_string());
        serde_json::json!({
            "url": self.url, "user": self.user, "password_file": shown(&self.password_file), "token_file": shown(&self.token_file),
            "forward_login": self.forward_login, "ca_file": shown(&self.ca_file),
        })
    }

    const fn has_login(&self) -> bool {
        self.user.is_some() || self.token_file.is_some() || self.forward_login
    }
}

impl RegistryConnector {
    pub(crate) fn new(global: &Global, io: &mut Io) -> Result<Self, Failure> {
        let flags = io.options.registry.clone();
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
        let connect_wait = startup::wait_limit(global, io);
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

pub(crate) async fn connect(global: &Global, io: &mut Io) -> Result<Registry, Failure> {
    Ok(RegistryConnector::new(global, io)?.connect().await?)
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
