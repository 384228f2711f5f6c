//! Chooses the server for each new connection: tries the hosts in turn, with and without TLS, until one fits `target_session_attrs`.

use std::{io, time::Duration};

use sqlx::postgres::PgSslMode;
use tokio::time::timeout;

use super::{
    ConnectFailureKind as Kind,
    connection::{ConnectError, Connection},
    hosts::{Host, SocketOptions, share},
    login::{LoginOptions, Startup},
    message::Message,
    parameters::Parameters,
    tls::TlsOptions,
};

/// The SQLSTATE of the connector's own errors.
pub(super) const CANNOT_CONNECT: &str = "08001";
/// The SQLSTATE of a server that is starting, which sqlx waits for.
const CANNOT_CONNECT_NOW: &str = "57P03";

/// A value of `target_session_attrs`, as an SQL condition.
#[derive(Clone, Copy)]
enum SessionTarget {
    Any,
    Require(&'static str),
    Prefer(&'static str),
}

const TARGETS: [(&str, SessionTarget); 6] = [
    ("any", SessionTarget::Any),
    ("read-write", SessionTarget::Require("pg_catalog.current_setting('transaction_read_only') = 'off'")),
    ("read-only", SessionTarget::Require("pg_catalog.current_setting('transaction_read_only') = 'on'")),
    ("primary", SessionTarget::Require("NOT pg_catalog.pg_is_in_recovery()")),
    ("standby", SessionTarget::Require("pg_catalog.pg_is_in_recovery()")),
    ("prefer-standby", SessionTarget::Prefer("pg_catalog.pg_is_in_recovery()")),
];

pub(super) struct Connector {
    pub(super) hosts: Vec<Host>,
    /// For all hosts together. Each gets an equal part, so that a silent host leaves time for the others.
    pub(super) timeout: Duration,
    sockets: SocketOptions,
    tls: TlsOptions,
    login: LoginOptions,
    target: SessionTarget,
    hides_hosts: bool,
}

impl Connector {
    pub(super) fn new(parameters: &Parameters, limit: Duration) -> sqlx::Result<Self> {
        let hosts = Host::read_all(parameters)?;
        // To libpq, zero or less is no limit.
        let per_host = parameters.number::<i64>("connect_timeout")?.filter(|&seconds| seconds > 0);
        let total = per_host
            .map(|seconds| Duration::from_secs(seconds.unsigned_abs().saturating_mul(hosts.len() as u64)));
        Ok(Self {
            timeout: total.map_or(limit, |total| total.min(limit)),
            sockets: SocketOptions::read(parameters)?,
            tls: TlsOptions::read(parameters, hosts.iter().all(Host::is_unix))?,
            login: LoginOptions::read(parameters)?,
            target: parameters.choice("target_session_attrs", &TARGETS)?.unwrap_or(SessionTarget::Any),
            // An unescaped `/` in a URI's password puts its first part in the host or port, and its `@` in the database name.
            hides_hosts: parameters.get("dbname").is_some_and(|name| name.contains('@')),
            hosts,
        })
    }

    /// The error has an ErrorResponse for sqlx. As in libpq, a failed login ends the search.
    pub(super) async fn connect(&self, startup: &Startup) -> Result<Connection, (Kind, Message)> {
        let limit = share(self.timeout, self.hosts.len());
        let (mut failures, mut sqlstate, mut second_choice) = (Vec::new(), CANNOT_CONNECT, None);
        let mut kind = Kind::Unreachable;
        for (host, position) in self.sockets.order(self.hosts.iter().zip(1..)) {
            let (reason, final_kind) = match timeout(limit, self.try_host(host, startup, limit)).await {
                Ok(Ok((connection, true))) => return Ok(connection),
                Ok(Ok((connection, false))) => {
                    if matches!(self.target, SessionTarget::Prefer(_)) {
                        second_choice.get_or_insert(connection);
                    }
                    kind = Kind::Refused;
                    ("the server does not match target_session_attrs".to_owned(), None)
                }
                Ok(Err(ConnectError::Rejected(error))) if error.sqlstate() == CANNOT_CONNECT_NOW => {
                    sqlstate = CANNOT_CONNECT_NOW;
                    (error.error_text(), None)
                }
                Ok(Err(ConnectError::Rejected(error))) => return Err((Kind::Refused, error)),
                Ok(Err(ConnectError::Unreachable(error))) => {
                    if error.kind() == io::ErrorKind::ConnectionRefused {
                        sqlstate = CANNOT_CONNECT_NOW;
                    }
                    (error.to_string(), None)
                }
                Ok(Err(ConnectError::Tls(error))) => (error.to_string(), Some(Kind::Tls)),
                Ok(Err(ConnectError::MissingPassword(reason))) => (reason, Some(Kind::MissingPassword)),
                Ok(Err(ConnectError::Fatal(reason))) => (reason, Some(Kind::Refused)),
                Err(_) => {
                    // The pool then reports its own timeout, which makes a sink or relay close the idle connections too.
                    sqlstate = CANNOT_CONNECT_NOW;
                    (format!("no response within {limit:.1?}"), None)
                }
            };
            failures.push(if self.hides_hosts {
                format!("host {position}: {reason}")
            } else {
                format!("host {} port {}: {reason}", host.name, host.port)
            });
            if let Some(kind) = final_kind {
                return Err((kind, Message::error(CANNOT_CONNECT, &failures.join("; "))));
            }
        }
        second_choice.ok_or_else(|| (kind, Message::error(sqlstate, &failures.join("; "))))
    }

    /// Returns a session, and whether it matches `target_session_attrs`.
    async fn try_host(
        &self,
        host: &Host,
        startup: &Startup,
        limit: Duration,
    ) -> Result<(Connection, bool), ConnectError> {
        let mut connection = self.authenticate(host, startup, limit).await?;
        connection.read_greeting().await?;
        let matches = match self.target {
            SessionTarget::Any => true,
            SessionTarget::Require(condition) | SessionTarget::Prefer(condition) => {
                connection.satisfies(condition).await?
            }
        };
        Ok((connection, matches))
    }

    /// With `allow` and `prefer`, makes a second attempt with the other kind of connection.
    async fn authenticate(
        &self,
        host: &Host,
        startup: &Startup,
        limit: Duration,
    ) -> Result<Connection, ConnectError> {
        let wants_tls = !matches!(self.tls.mode, PgSslMode::Disable | PgSslMode::Allow);
        let mut has_fallback =
            !host.is_unix() && matches!(self.tls.mode, PgSslMode::Allow | PgSslMode::Prefer);
        let first = async {
            let mut connection = self.open(host, wants_tls, limit).await?;
            has_fallback &= connection.certificate.is_some() == wants_tls;
            self.login.log_in(&mut connection, host, startup).await.map(|()| connection)
        };
        let error = match first.await {
            Err(error) if has_fallback && may_depend_on_tls(&error) => error,
            result => return result,
        };
        let second = async {
            let mut connection = self.open(host, !wants_tls, limit).await?;
            self.login.log_in(&mut connection, host, startup).await.map(|()| connection)
        };
        // A wrong password says more than the rejection of one kind of connection.
        let connection =
            second.await.map_err(|later| if may_depend_on_tls(&later) { error } else { later })?;
        if wants_tls {
            tracing::warn!("connected to the database without TLS, because the attempt with TLS failed");
        }
        Ok(connection)
    }

    async fn open(&self, host: &Host, wants_tls: bool, limit: Duration) -> Result<Connection, ConnectError> {
        if host.is_unix() {
            return Ok(Connection::new(host.connect_unix().await?));
        }
        let socket = host.connect_tcp(&self.sockets, limit).await?;
        if wants_tls {
            Connection::negotiate_tls(socket, &host.name, &self.tls).await
        } else {
            Ok(Connection::new(socket))
        }
    }
}

/// Whether the handshake failed, or `pg_hba.conf` (28000) or PgBouncer (08P01) rejected the connection. A wrong password is no reason
/// to send it again without encryption.
fn may_depend_on_tls(error: &ConnectError) -> bool {
    match error {
        ConnectError::Tls(_) => true,
        ConnectError::Rejected(error) => match &*error.sqlstate() {
            "28000" => true,
            "08P01" => error.error_text().contains("SSL"),
            _ => false,
        },
        ConnectError::Unreachable(_) | ConnectError::MissingPassword(_) | ConnectError::Fatal(_) => false,
    }
}
