//! Pools that connect without the tunnel. Applications copy a pool's options and change the host, which the tunnel would not notice.

use sqlx::{
    PgPool,
    postgres::{PgConnectOptions, PgPoolOptions},
};

use super::{Reading, startup::StartupOverrides, tls::TlsOptions, variable};

/// The parameters that mean the same to sqlx as to libpq.
const SHARED: [&str; 10] = [
    "application_name",
    "connect_timeout",
    "dbname",
    "host",
    "options",
    "password",
    "port",
    "sslmode",
    "statement-cache-capacity",
    "user",
];

/// sqlx's own options for a URI, unless it needs something that only the tunnel offers. Reads files.
pub(super) fn options(uri: &str, reading: &Reading) -> Option<PgConnectOptions> {
    let (parameters, host) = (&reading.parameters, &reading.connector.hosts[0]);
    let tls = TlsOptions::read(parameters, host.is_unix()).ok()?;
    let is_plain = reading.connector.hosts.len() == 1
        && parameters.keywords().all(|keyword| SHARED.contains(&keyword))
        && tls.root.is_none()
        && tls.client.is_none()
        && StartupOverrides::read(parameters, &variable).settings.is_empty();
    let options: PgConnectOptions = is_plain.then(|| uri.parse().ok())??;
    let is_same_server = options.get_socket().is_none_or(|socket| *socket == *host.name);
    is_same_server.then_some(
        options
            .host(&host.name)
            .port(host.port)
            .username(reading.options.get_username())
            .database(reading.options.get_database()?)
            .ssl_mode(tls.mode)
            .extra_float_digits(None),
    )
}

/// A direct pool if sqlx can log in by itself, which it cannot with a password that needs SASLprep, for example.
pub(super) async fn prefer(options: PgConnectOptions, tunnelled: PgPool) -> PgPool {
    let pool = PgPoolOptions::new().acquire_timeout(tunnelled.options().get_acquire_timeout());
    let Ok(direct) = pool.connect_with(options).await else { return tunnelled };
    tunnelled.close().await;
    direct
}
