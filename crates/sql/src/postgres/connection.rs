//! A connection to one server, until the tunnel begins to forward its bytes.

use std::{fmt::Display, io};

use rustls::pki_types::{CertificateDer, ServerName};
use sqlx::postgres::PgSslMode;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    task::spawn_blocking,
};
use tokio_rustls::TlsConnector;

use super::{
    message::{BYTES_MAX, DATA_ROW, ERROR, Message, NOTICE, QUERY, READY, Stream, unexpected},
    tls::TlsOptions,
};

/// PostgreSQL's SSLRequest: its length, and the code 80877103.
const SSL_REQUEST: [u8; 8] = [0, 0, 0, 8, 4, 210, 22, 47];

pub(super) struct Connection {
    pub(super) stream: Box<dyn Stream>,
    /// The server's certificate, if the connection is encrypted.
    pub(super) certificate: Option<CertificateDer<'static>>,
    /// The server's messages after authentication, up to ReadyForQuery.
    pub(super) greeting: Vec<u8>,
}

pub(super) enum ConnectError {
    /// The next host may work.
    Unreachable(io::Error),
    /// A connection without TLS may work.
    Tls(io::Error),
    /// The server's ErrorResponse.
    Rejected(Message),
    MissingPassword(String),
    Fatal(String),
}

impl ConnectError {
    pub(super) fn fatal(reason: impl Display) -> Self {
        Self::Fatal(reason.to_string())
    }
}

impl From<io::Error> for ConnectError {
    fn from(error: io::Error) -> Self {
        // With TLS 1.3, the rejection of a client certificate arrives after the handshake.
        if error.kind() == io::ErrorKind::InvalidData { Self::Tls(error) } else { Self::Unreachable(error) }
    }
}

impl Connection {
    pub(super) fn new(stream: impl Stream + 'static) -> Self {
        Self { stream: Box::new(stream), certificate: None, greeting: Vec::new() }
    }

    /// Requests TLS, and continues without it if the server has none and `sslmode` allows that.
    pub(super) async fn negotiate_tls(
        mut socket: TcpStream,
        host: &str,
        tls: &TlsOptions,
    ) -> Result<Self, ConnectError> {
        socket.write_all(&SSL_REQUEST).await?;
        match socket.read_u8().await? {
            b'S' => {}
            b'N' if matches!(tls.mode, PgSslMode::Prefer) => return Ok(Self::new(socket)),
            b'N' => return Err(ConnectError::Tls(io::Error::other("server does not support TLS"))),
            _ => return Err(unexpected().into()),
        }
        let name = match ServerName::try_from(host.to_owned()) {
            Ok(name) => name,
            Err(error) if matches!(tls.mode, PgSslMode::VerifyFull) => {
                return Err(ConnectError::fatal(error));
            }
            Err(_) => socket.peer_addr()?.ip().into(),
        };
        // The files are read for each connection, so that renewed ones take effect.
        let tls = tls.clone();
        let config = spawn_blocking(move || tls.client_config())
            .await
            .map_err(ConnectError::fatal)?
            .map_err(ConnectError::Tls)?;
        let stream = TlsConnector::from(config).connect(name, socket).await.map_err(ConnectError::Tls)?;
        let certificate = stream.get_ref().1.peer_certificates().and_then(|chain| chain.first().cloned());
        Ok(Self { certificate, ..Self::new(stream) })
    }

    /// The next message that is neither a notice nor an error.
    pub(super) async fn receive(&mut self) -> Result<Message, ConnectError> {
        loop {
            let message = Message::read(&mut self.stream).await?;
            match message.kind {
                ERROR => return Err(ConnectError::Rejected(message)),
                NOTICE => tracing::info!(notice = message.error_text(), "notice from the database"),
                _ => return Ok(message),
            }
        }
    }

    pub(super) async fn read_greeting(&mut self) -> Result<(), ConnectError> {
        while self.greeting.len() < BYTES_MAX {
            let message = self.receive().await?;
            self.greeting.extend(message.encode());
            if message.kind == READY {
                return Ok(());
            }
        }
        Err(unexpected().into())
    }

    /// Evaluates a Boolean SQL expression.
    pub(super) async fn satisfies(&mut self, condition: &str) -> Result<bool, ConnectError> {
        Message::new(QUERY, &[b"SELECT ", condition.as_bytes(), b"\0"]).write(&mut self.stream).await?;
        let mut is_true = false;
        loop {
            let message = self.receive().await?;
            match message.kind {
                DATA_ROW => is_true = message.body.ends_with(b"t"),
                READY => return Ok(is_true),
                _ => {}
            }
        }
    }
}
