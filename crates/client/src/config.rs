//! What a client may be told.

use std::time::Duration;

/// How a [`Cluster`](crate::Cluster) connects, waits and retries.
///
/// ```
/// # use semel_client::Config;
/// let patient = Config { operation_timeout: std::time::Duration::from_secs(300), attempts: u32::MAX, ..Config::default() };
/// ```
#[derive(Clone, Debug)]
pub struct Config {
    /// For one TCP connection. Default 3 s.
    pub connect_timeout: Duration,
    /// For one attempt of a unary call. Default 30 s (`request.timeout.ms`).
    pub request_timeout: Duration,
    /// For an operation with all its attempts. Default 60 s (`default.api.timeout.ms`).
    pub operation_timeout: Duration,
    /// Attempts of one operation, at least 1. Default without limit but for `operation_timeout` (`retries`).
    pub attempts: u32,
    /// The wait before the second attempt; doubles from there, with 20 % jitter. Default 50 ms
    /// (`retry.backoff.ms`).
    pub backoff_first: Duration,
    /// The longest wait between two attempts. Default 1 s (`retry.backoff.max.ms`).
    pub backoff_max: Duration,
    /// A topic that is in use is looked up again when what is known of it is this old, each time at another broker: its leader
    /// may have been replaced without knowing it. Default 60 s (`metadata.max.age.ms`).
    pub metadata_max_age: Duration,
    /// The largest message accepted from a broker. Default 128 MiB: a batch is never split, so this bounds the
    /// largest readable batch.
    pub message_bytes_max: usize,
    /// Sent as the HTTP user agent. Default `semel-client/<version>`.
    pub user_agent: String,
    /// The CAs that this client trusts, for a cluster that has `[tls]`, and its own certificate if it has one: `Tls::load_client`
    /// needs only `ca.crt`. Default none: plain text.
    ///
    /// ```no_run
    /// # use semel_client::{Config, Tls, TlsSettings};
    /// let tls = Tls::load(&TlsSettings { dir: "/etc/billing/tls".into(), server_name: None })?;
    /// let config = Config { tls: Some(tls), ..Config::default() };
    /// # Ok::<_, semel_client::TlsError>(())
    /// ```
    pub tls: Option<semel_tls::Tls>,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            connect_timeout: Duration::from_secs(3),
            request_timeout: Duration::from_secs(30),
            operation_timeout: Duration::from_secs(60),
            attempts: u32::MAX,
            backoff_first: Duration::from_millis(50),
            backoff_max: Duration::from_secs(1),
            metadata_max_age: Duration::from_secs(60),
            message_bytes_max: 128 << 20,
            user_agent: concat!("semel-client/", env!("CARGO_PKG_VERSION")).to_owned(),
            tls: None,
        }
    }
}
