//! Opens PostgreSQL by a URL, as libpq would, also behind PgBouncer.

mod tls;
mod tunnel;
mod verifier;

use std::{io, time::Duration};

use sqlx::{
    ConnectOptions as _, PgPool,
    postgres::{PgConnectOptions, PgPoolOptions, PgSslMode},
};
use url::Url;

use self::{
    tls::{TlsOptions, invalid},
    tunnel::Tunnel,
};
use crate::{Error, session};

/// Opens a pool, and its first connection. `timeout` bounds each wait for a connection, as does a lower `connect_timeout`
/// in the URL.
///
/// A pool from sqlx's own `connect` serves a sink or a relay too. This one differs from it in what libpq's users rely on:
/// - `sslrootcert` replaces the system's CAs, and makes `sslmode=require` check the certificate; `verify-ca` checks no name;
/// - `prefer` and `allow` try the other way if the server refuses the first, and the pool keeps the way that worked;
/// - `root.crt`, `postgresql.crt` and `postgresql.key` in `~/.postgresql` are the defaults;
/// - it sends no startup parameter that PgBouncer refuses.
///
/// Errors: [`Error::Database`], also for a URL that asks for a check which is not made here, such as `sslcrl`; [`Error::Config`] for
/// a timeout of zero.
///
/// ```no_run
/// # async fn example() -> Result<(), semel_sql::Error> {
/// let url = "postgres://app@db.example.com/shop?sslmode=verify-full&sslrootcert=ca.crt";
/// let pool = semel_sql::connect_postgres(url, semel_sql::DEFAULT_TIMEOUT).await?;
/// # Ok(())
/// # }
/// ```
pub async fn connect_postgres(url: &str, timeout: Duration) -> Result<PgPool, Error> {
    session::check_timeout(timeout)?;
    let url: Url = url.parse().map_err(|error| sqlx::Error::Configuration(Box::new(error)))?;
    let tls = TlsOptions::read(&url, |name| std::env::var(name).ok())?;
    let options = PgConnectOptions::from_url(&url)?.extra_float_digits(None);
    // TLS takes an IPv6 address without its brackets.
    let host = options.get_host().trim_matches(['[', ']']).to_owned();
    let is_local = options.get_socket().is_some() || host.starts_with('/');
    let server = Server { options: options.host(&host), tls, timeout: connect_timeout(&url, timeout)? };
    let (first, second) = match server.tls.mode {
        _ if is_local => (PgSslMode::Disable, None),
        PgSslMode::Allow => (PgSslMode::Disable, Some(PgSslMode::Require)),
        PgSslMode::Prefer => (PgSslMode::Prefer, Some(PgSslMode::Disable)),
        mode => (mode, None),
    };
    match (server.connect(first).await, second) {
        (Err(error), Some(second)) if is_about_encryption(&error) => {
            tracing::warn!(error = &error as &dyn std::error::Error, sslmode = ?second, "trying another sslmode");
            // A wrong password says more than the way that was refused.
            let telling = |later| if is_about_encryption(&later) { error } else { later };
            Ok(server.connect(second).await.map_err(telling)?)
        }
        (result, _) => Ok(result?),
    }
}

/// The URL's `connect_timeout`, up to `most`. To libpq, zero or less is no limit.
fn connect_timeout(url: &Url, most: Duration) -> sqlx::Result<Duration> {
    let Some((_, given)) = url.query_pairs().filter(|(name, _)| name == "connect_timeout").last() else {
        return Ok(most);
    };
    match given.trim().parse::<i64>() {
        Ok(..=0) => Ok(most),
        Ok(seconds) => Ok(most.min(Duration::from_secs(seconds.unsigned_abs()))),
        Err(_) => Err(invalid(format!("connect_timeout is {given:?}, and must be whole seconds"))),
    }
}

struct Server {
    options: PgConnectOptions,
    tls: TlsOptions,
    timeout: Duration,
}

impl Server {
    async fn connect(&self, mode: PgSslMode) -> sqlx::Result<PgPool> {
        let mut pool = PgPoolOptions::new().acquire_timeout(self.timeout);
        let mut options = self.options.clone().ssl_mode(mode);
        match (mode, &self.tls.root) {
            (PgSslMode::Disable, _) => {}
            (PgSslMode::VerifyCa | PgSslMode::VerifyFull, Some(_)) => {
                let tunnel = Tunnel::open(options.get_host(), options.get_port(), &self.tls, self.timeout)?;
                options = options.socket(tunnel.directory()).ssl_mode(PgSslMode::Disable);
                // The hook owns the tunnel, which so lives as long as the pool.
                pool = pool.after_connect(move |_, _| {
                    let _owned = &tunnel;
                    Box::pin(std::future::ready(Ok(())))
                });
            }
            _ => {
                // sqlx would take `system` for a file's name.
                options = options.ssl_root_cert_from_pem(Vec::new());
                options = self.tls.with_identity(options).map_err(|error| sqlx::Error::Tls(error.into()))?;
            }
        }
        pool.connect_with(options).await.map_err(|error| match error {
            sqlx::Error::PoolTimedOut => session::no_answer(self.timeout),
            sqlx::Error::Database(said) if said.code().as_deref() == Some(tunnel::CANNOT_CONNECT) => {
                io::Error::other(said.message()).into()
            }
            error => error,
        })
    }
}

/// Whether the handshake failed, or `pg_hba.conf` (28000) or PgBouncer (08P01) refused the connection.
fn is_about_encryption(error: &sqlx::Error) -> bool {
    match error {
        sqlx::Error::Tls(_) => true,
        sqlx::Error::Io(error) => error.kind() == io::ErrorKind::InvalidData,
        sqlx::Error::Database(said) => match said.code().as_deref() {
            Some("28000") => true,
            Some("08P01") => said.message().contains("SSL"),
            _ => false,
        },
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connect_timeout_only_lowers_the_timeout() {
        for (given, expected) in
            [("5", Some(5)), ("99", Some(30)), ("0", Some(30)), ("-1", Some(30)), ("5s", None)]
        {
            let url = format!("postgres://host/shop?connect_timeout={given}").parse().unwrap();
            let timeout = connect_timeout(&url, Duration::from_secs(30));
            assert_eq!(timeout.ok(), expected.map(Duration::from_secs), "{given}");
        }
    }
}
