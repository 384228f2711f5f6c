//! The flags of every command, and the connection that they describe.

use std::{path::PathBuf, time::Duration};

use clap::{ArgMatches, Args, FromArgMatches, ValueEnum, parser::ValueSource};
use semel_client::{Cluster, Config, Connector, Tls, TlsSettings};

use crate::{
    failure::Failure,
    flags::{self, GLOBAL_HEADING},
    login::{Login, LoginFlags, LoginSources},
    registry_flags::RegistryFlags,
};

/// Where a node started without other orders serves gRPC.
pub const DEFAULT_SERVER: &str = "127.0.0.1:9190";
/// The default gRPC port of a broker.
pub(crate) const BROKER_PORT: u16 = 9190;
/// The default gRPC port of a controller.
pub(crate) const CONTROLLER_PORT: u16 = 9191;

/// The flags of every subcommand.
#[derive(Args, Clone, Debug)]
pub struct Global {
    // First, because each field below takes its value out of the matches.
    /// Which of these flags were typed.
    #[command(flatten)]
    pub given: Given,
    /// The gRPC addresses of the bootstrap brokers; the default port is 9190
    #[arg(
        long,
        value_name = "HOST:PORT,…",
        env = "SEMEL_SERVER",
        default_value = DEFAULT_SERVER,
        value_delimiter = ',',
        global = true,
help_heading = GLOBAL_HEADING)]
    pub server: Vec<String>,
    /// The output format
    #[arg(long, value_enum, default_value_t, global = true, help_heading = GLOBAL_HEADING)]
    pub output: Output,
    /// The timeout for an operation including its retries: 30s, 2m; a bare number is seconds
    #[arg(long, value_name = "DURATION", default_value_t = 30, global = true, help_heading = GLOBAL_HEADING,
          value_parser = flags::seconds(1..=flags::DAY_SECONDS))]
    pub timeout: u64,
    /// Use TLS and trust ca.crt in this directory; tls.crt and tls.key, if present, are the client certificate and key
    #[arg(long, value_name = "DIR", env = "SEMEL_TLS__DIR", global = true, help_heading = GLOBAL_HEADING)]
    pub tls_dir: Option<PathBuf>,
    /// The name to verify in the nodes' certificates, if it is not their host name
    #[arg(long, value_name = "NAME", env = "SEMEL_TLS__SERVER_NAME", global = true, help_heading = GLOBAL_HEADING)]
    pub tls_server_name: Option<String>,
    /// Use this profile's connection settings; see `semel profile`
    #[arg(long, value_name = "NAME", env = "SEMEL_PROFILE", global = true, help_heading = GLOBAL_HEADING)]
    pub(crate) profile: Option<String>,
    /// How long to wait for a node that is starting [default: 10s]
    #[arg(long, value_name = "DURATION", value_parser = flags::any_seconds, global = true, help_heading = GLOBAL_HEADING)]
    pub(crate) connect_wait: Option<u64>,
    #[command(flatten)]
    pub(crate) login_sources: LoginSources,
    /// The file of profiles; `None` without a home directory.
    #[arg(skip = default_profile_file())]
    pub(crate) profile_file: Option<PathBuf>,
    /// The schema registry of the profile in use.
    #[arg(skip)]
    pub(crate) saved_registry: Option<RegistryFlags>,
    /// The login that counts, once a command runs.
    #[arg(skip)]
    pub(crate) login: Login,
}

/// How results are printed.
#[derive(ValueEnum, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Output {
    /// Aligned tables, rounded sizes and times.
    #[default]
    Text,
    /// Exact values with stable field names.
    Json,
}

/// The global flags that are on the command line itself. Those outrank a profile, and only those are saved in one.
#[derive(Clone, Copy, Debug, Default)]
pub struct Given {
    pub(crate) server: bool,
    /// Whether `SEMEL_SERVER` stands in for the flag.
    pub(crate) server_variable: bool,
    /// `--output`.
    pub output: bool,
    /// `--timeout`.
    pub timeout: bool,
    pub(crate) tls_dir: bool,
    pub(crate) tls_server_name: bool,
    /// `--profile`.
    pub profile: bool,
    /// `--connect-wait`.
    pub connect_wait: bool,
}

impl Global {
    /// Where certificates are, if TLS is spoken.
    #[must_use]
    pub fn tls(&self) -> Option<TlsSettings> {
        Some(TlsSettings { dir: self.tls_dir.clone()?, server_name: self.tls_server_name.clone() })
    }

    /// Whether a flag of the login is on the command line itself.
    #[must_use]
    pub fn has_login_flag(&self) -> bool {
        self.login_sources.command_line != LoginFlags::default()
    }

    /// The profile that a flag or a variable names. An empty variable is how scripts unset it.
    pub(crate) fn named_profile(&self) -> Option<&str> {
        self.profile.as_deref().filter(|name| !name.is_empty())
    }

    pub(crate) fn timeout(&self) -> Duration {
        Duration::from_secs(self.timeout)
    }

    /// The bootstrap addresses as `HOST:PORT`.
    pub(crate) fn servers(&self) -> Result<Vec<String>, Failure> {
        let address = |text: &str| {
            semel_model::input::address(text, BROKER_PORT)
                .map_err(|_| semel_client::Error::Address { address: text.to_owned() }.into())
        };
        semel_model::input::list(&self.server.join(",")).map(address).collect()
    }

    /// ` --server …` for a command that is suggested; empty for the default.
    pub(crate) fn server_flag(&self) -> String {
        match self.server.join(",") {
            server if server == DEFAULT_SERVER => String::new(),
            server => format!(" --server {server}"),
        }
    }

    /// `config` with TLS and the login.
    pub(crate) fn connector(&self, config: Config) -> Result<Connector, Failure> {
        let tls =
            self.tls().as_ref().map(Tls::load_client).transpose().map_err(|error| Failure::chain(&error))?;
        let user_agent = concat!("semel-cli/", env!("CARGO_PKG_VERSION")).to_owned();
        let mut connector = Connector::new(Config { tls, user_agent, ..config });
        if let Some(credentials) = &self.login.credentials {
            connector = connector.credentials(credentials.clone());
        }
        if let Some(client_id) = &self.login.client_id {
            connector = connector.client_id(client_id);
        }
        Ok(connector)
    }

    /// The client's settings, within `--timeout`.
    pub(crate) fn client_config(&self) -> Config {
        let defaults = Config::default();
        Config {
            operation_timeout: self.timeout(),
            request_timeout: defaults.request_timeout.min(self.timeout()),
            connect_timeout: defaults.connect_timeout.min(self.timeout()),
            ..defaults
        }
    }

    pub(crate) async fn connect(&self) -> Result<Cluster, Failure> {
        Ok(self.connector(self.client_config())?.connect(&self.servers()?).await?)
    }
}

impl FromArgMatches for Given {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let is_given = |id| matches.value_source(id) == Some(ValueSource::CommandLine);
        Ok(Self {
            server: is_given("server"),
            server_variable: matches.value_source("server") == Some(ValueSource::EnvVariable),
            output: is_given("output"),
            timeout: is_given("timeout"),
            tls_dir: is_given("tls_dir"),
            tls_server_name: is_given("tls_server_name"),
            profile: is_given("profile"),
            connect_wait: is_given("connect_wait"),
        })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Self::from_arg_matches(matches).map(|parsed| *self = parsed)
    }
}

impl Args for Given {
    fn augment_args(command: clap::Command) -> clap::Command {
        command
    }

    fn augment_args_for_update(command: clap::Command) -> clap::Command {
        command
    }
}

/// `$XDG_CONFIG_HOME/semel/profiles.toml`, or the same below `~/.config`.
fn default_profile_file() -> Option<PathBuf> {
    // The XDG specification says to ignore a relative path.
    let base = std::env::var_os("XDG_CONFIG_HOME").map(PathBuf::from).filter(|base| base.is_absolute());
    Some(base.or_else(|| Some(std::env::home_dir()?.join(".config")))?.join("semel/profiles.toml"))
}
