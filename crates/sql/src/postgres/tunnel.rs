//! TLS to a server whose certificate must come from the CAs of `sslrootcert`.
//!
//! sqlx 0.8 can't do that: it trusts the system's CAs besides, its `verify-ca` checks the name all the same, and it takes neither a
//! verifier nor a socket from its caller. So it connects to a Unix socket that serves only this process, and TLS begins here.

use std::{
    fs::{self, DirBuilder},
    io,
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use rustls::{ClientConfig, pki_types::ServerName};
use semel_env::{Entropy as _, RealEntropy};
use sqlx::postgres::PgSslMode;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, copy, split},
    net::{TcpStream, UnixListener, UnixStream},
    task::{JoinHandle, spawn_blocking},
    time::{sleep, timeout},
};
use tokio_rustls::{TlsConnector, client::TlsStream};

use super::{
    tls::{TlsOptions, unusable},
    verifier::Verifier,
};
use crate::session::RETRY;

/// The SQLSTATE with which the tunnel reports its own failures.
pub(super) const CANNOT_CONNECT: &str = "08001";
/// The SQLSTATE of a server that is starting, which sqlx waits for.
const CANNOT_CONNECT_NOW: &str = "57P03";
/// PostgreSQL's SSLRequest: its length, and the code 80877103.
const SSL_REQUEST: [u8; 8] = [0, 0, 0, 8, 4, 210, 22, 47];
/// Linux has sockets without a file: they need no writable directory, and a kill leaves nothing behind.
const IS_ABSTRACT: bool = cfg!(target_os = "linux");

/// Takes connections until it is dropped.
#[derive(Debug)]
pub(super) struct Tunnel {
    directory: PathBuf,
    accepting: JoinHandle<()>,
}

/// The far end.
struct Target {
    host: String,
    port: u16,
    tls: TlsOptions,
    timeout: Duration,
}

impl Tunnel {
    pub(super) fn open(host: &str, port: u16, tls: &TlsOptions, timeout: Duration) -> io::Result<Self> {
        let name = format!("semel-sql-{:016x}", RealEntropy.next_u64());
        let directory =
            if IS_ABSTRACT { format!("\0{name}").into() } else { std::env::temp_dir().join(name) };
        if !IS_ABSTRACT {
            DirBuilder::new().mode(0o700).create(&directory)?;
        }
        let listener = UnixListener::bind(directory.join(format!(".s.PGSQL.{port}")))?;
        let target = Arc::new(Target { host: host.to_owned(), port, tls: tls.clone(), timeout });
        Ok(Self { directory, accepting: tokio::spawn(accept(listener, target)) })
    }

    /// The directory of its socket, as sqlx takes it.
    pub(super) fn directory(&self) -> &Path {
        &self.directory
    }
}

impl Drop for Tunnel {
    fn drop(&mut self) {
        self.accepting.abort();
        if !IS_ABSTRACT {
            drop(fs::remove_dir_all(&self.directory));
        }
    }
}

async fn accept(listener: UnixListener, target: Arc<Target>) {
    loop {
        match listener.accept().await {
            // Another process would log in with this one's certificate.
            Ok((client, _)) if !is_this_process(&client) => {}
            Ok((client, _)) => drop(tokio::spawn(forward(client, target.clone()))),
            // Out of descriptors, which sqlx will report too.
            Err(_) => sleep(RETRY).await,
        }
    }
}

fn is_this_process(client: &UnixStream) -> bool {
    let pid = client.peer_cred().ok().and_then(|peer| peer.pid());
    pid.and_then(|pid| u32::try_from(pid).ok()) == Some(std::process::id())
}

/// Ends when either side does. sqlx sees an error here as a closed connection.
async fn forward(mut client: UnixStream, target: Arc<Target>) -> io::Result<()> {
    let server = match timeout(target.timeout, connect(target)).await? {
        Ok(server) => server,
        Err(error) => {
            client.write_all(&error_response(&error)).await?;
            // Closed before sqlx has sent its startup message, it would report a broken pipe instead.
            return copy(&mut client, &mut tokio::io::sink()).await.map(drop);
        }
    };
    let ((mut from_client, mut to_client), (mut from_server, mut to_server)) =
        (client.split(), split(server));
    tokio::select! {
        ended = copy(&mut from_client, &mut to_server) => ended.map(drop),
        ended = copy(&mut from_server, &mut to_client) => ended.map(drop),
    }
}

async fn connect(target: Arc<Target>) -> io::Result<TlsStream<TcpStream>> {
    // The files are read for each connection, so that renewed ones count.
    let tls = target.tls.clone();
    let config = spawn_blocking(move || client_config(&tls)).await??;
    let name = ServerName::try_from(target.host.clone()).map_err(io::Error::other)?;
    let mut socket = TcpStream::connect((target.host.as_str(), target.port)).await?;
    socket.set_nodelay(true)?;
    socket.write_all(&SSL_REQUEST).await?;
    if socket.read_u8().await? != b'S' {
        return Err(io::Error::other("server does not support TLS"));
    }
    TlsConnector::from(Arc::new(config)).connect(name, socket).await
}

fn client_config(tls: &TlsOptions) -> io::Result<ClientConfig> {
    let provider = semel_tls::provider();
    let root = tls.root.as_deref().ok_or_else(|| io::Error::other("there is no sslrootcert"))?;
    let verifier = Verifier::new(root, matches!(tls.mode, PgSslMode::VerifyFull), provider.clone())?;
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(io::Error::other)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));
    match tls.identity()?.zip(tls.client.as_ref()) {
        Some(((chain, key), (path, _))) => {
            config.with_client_auth_cert(chain, key).map_err(|error| unusable("sslcert", path, error))
        }
        None => Ok(config.with_no_client_auth()),
    }
}

/// PostgreSQL's ErrorResponse: `E`, its length, and fields of a letter and a text, each ended by a zero, as is their list.
fn error_response(error: &io::Error) -> Vec<u8> {
    let is_down = error.kind() == io::ErrorKind::ConnectionRefused;
    let code = if is_down { CANNOT_CONNECT_NOW } else { CANNOT_CONNECT };
    let fields = format!("SFATAL\0VFATAL\0C{code}\0M{}\0\0", error.to_string().replace('\0', " "));
    let length = u32::try_from(fields.len() + 4).unwrap_or(u32::MAX);
    [b"E".as_slice(), &length.to_be_bytes(), fields.as_bytes()].concat()
}
