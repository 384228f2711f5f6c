//! Opens PostgreSQL by a connection string, as libpq would, also behind PgBouncer.
//!
//! `syntax` and `parameters` read the string once. For each connection, sqlx connects to the `tunnel`, whose `connector` chooses a
//! server and logs in.

mod channel_binding;
mod connection;
mod connector;
mod direct;
mod failure;
mod hosts;
mod login;
mod message;
mod parameters;
mod password_file;
mod service_file;
mod startup;
mod syntax;
#[cfg(test)]
mod tests;
mod tls;
mod tunnel;

use std::{env, fmt, io, time::Duration};

use futures::future::BoxFuture;
use sqlx::{
    PgPool,
    postgres::{PgConnectOptions, PgPoolOptions},
};
use tokio::task::spawn_blocking;

pub use self::failure::ConnectFailureKind;
use self::{
    connector::{CANNOT_CONNECT, Connector},
    parameters::Parameters,
    startup::StartupOverrides,
    syntax::ParsedString,
    tunnel::Tunnel,
};
use crate::{Error, session};

/// Opens a pool, and its first connection. `url` is a libpq connection string: a URI, `keyword=value` pairs or a database name.
/// `timeout` bounds each wait for a connection, as does a lower `connect_timeout` in the string.
///
/// A pool from sqlx's own `connect` serves a sink or a relay too. This one differs from it in what libpq's users rely on:
/// - it follows libpq's rules for quoting, `PG*` variables, service files, password files and the files in `~/.postgresql`;
/// - each new connection tries the listed hosts until one matches `target_session_attrs`;
/// - `sslrootcert` replaces the system's CAs, and makes `sslmode=require` check the certificate; `verify-ca` checks no name;
/// - `prefer` and `allow` try the other way if the server refuses the first;
/// - it sends no startup parameter that PgBouncer refuses.
///
/// If the string needs more than sqlx offers, the connections pass through a task on the current runtime. The pool's `connect_options`
/// then name that task's socket, so do not change their host, port or TLS settings.
///
/// Errors: [`Error::Database`], also for a parameter that is not supported, such as `sslcrl`; [`Error::Config`] for a timeout of zero.
///
/// ```no_run
/// # async fn example() -> Result<(), semel_sql::Error> {
/// let url = "postgres://app@db.example.com/shop?sslmode=verify-full&sslrootcert=ca.crt";
/// let pool = semel_sql::connect_postgres(url, semel_sql::DEFAULT_TIMEOUT).await?;
/// # Ok(())
/// # }
/// ```
pub async fn connect_postgres(url: &str, timeout: Duration) -> Result<PgPool, Error> {
    ConnectionString::from(url.to_owned()).open(timeout, true).await
}

/// The value of a `--database` flag. Its `Debug` output is empty, because it may contain a password.
#[doc(hidden)]
#[derive(Clone)]
pub struct ConnectionString(String);

impl ConnectionString {
    /// The text, including any password.
    #[must_use]
    pub fn expose(&self) -> &str {
        &self.0
    }

    /// False for a URI with another scheme, such as `sqlite:`.
    #[must_use]
    pub fn is_postgres(&self) -> bool {
        syntax::split_scheme(&self.0)
            .is_none_or(|(scheme, _)| matches!(&*scheme.to_ascii_lowercase(), "postgres" | "postgresql"))
    }

    /// As [`connect_postgres`], but always uses the tunnel.
    pub async fn connect_postgres(&self, timeout: Duration) -> Result<PgPool, Error> {
        self.open(timeout, false).await
    }

    async fn open(&self, timeout: Duration, prefers_direct: bool) -> Result<PgPool, Error> {
        session::check_timeout(timeout)?;
        let parsed = syntax::parse_unambiguous(&self.0)?;
        let uri = (prefers_direct && parsed.is_web_url).then(|| self.0.clone());
        let read = spawn_blocking(move || {
            let reading = Reading::new(&parsed, timeout)?;
            Ok::<_, sqlx::Error>((uri.and_then(|uri| direct::options(&uri, &reading)), reading))
        });
        let (direct, reading) = read.await.map_err(|error| sqlx::Error::Io(error.into()))??;
        let pool = reading.open().await?;
        Ok(match direct {
            Some(options) => Box::pin(direct::prefer(options, pool)).await,
            None => pool,
        })
    }
}

impl From<String> for ConnectionString {
    fn from(text: String) -> Self {
        Self(text)
    }
}

impl fmt::Debug for ConnectionString {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("ConnectionString").finish_non_exhaustive()
    }
}

/// A connection string together with the environment.
struct Reading {
    parameters: Parameters,
    connector: Connector,
    options: PgConnectOptions,
}

impl Reading {
    /// Reads files.
    fn new(parsed: &ParsedString, timeout: Duration) -> sqlx::Result<Self> {
        let parameters = Parameters::resolve(parsed, &variable)?;
        let connector = Connector::new(&parameters, timeout)?;
        let options = startup::sqlx_options(&parameters, &connector.hosts[0])?;
        Ok(Self { parameters, connector, options })
    }

    fn open(self) -> BoxFuture<'static, sqlx::Result<PgPool>> {
        Box::pin(async move {
            let Self { parameters, connector, options } = self;
            let overrides = StartupOverrides::read(&parameters, &variable);
            let timeout = connector.timeout;
            let tunnel = Tunnel::open(options.get_port(), connector, overrides)?;
            // The hook owns the tunnel, which therefore lives as long as the pool.
            let owned = tunnel.clone();
            let pool = PgPoolOptions::new().acquire_timeout(timeout).after_connect(move |_, _| {
                let _owned = &owned;
                Box::pin(std::future::ready(Ok(())))
            });
            let pool =
                pool.connect_with(options.socket(tunnel.directory())).await.map_err(|error| {
                    match (error, tunnel.last_error()) {
                        (sqlx::Error::PoolTimedOut, None) => session::no_answer(timeout),
                        (sqlx::Error::PoolTimedOut, Some((kind, last))) => kind.error(
                            io::ErrorKind::TimedOut,
                            format!("no response within {timeout:?}: {last}"),
                        ),
                        (sqlx::Error::Database(said), Some((kind, _)))
                            if said.code().as_deref() == Some(CANNOT_CONNECT) =>
                        {
                            kind.error(io::ErrorKind::Other, said.message().to_owned())
                        }
                        (error, _) => error,
                    }
                })?;
            tunnel.retain();
            Ok(pool)
        })
    }
}

fn variable(name: &str) -> Option<String> {
    // Without `HOME`, libpq also looks in the user database.
    let value = if name == "HOME" { env::home_dir().map(Into::into) } else { env::var_os(name) };
    value.map(|value| value.to_string_lossy().into_owned())
}

fn invalid(what: impl Into<String>) -> sqlx::Error {
    sqlx::Error::Configuration(what.into().into())
}
