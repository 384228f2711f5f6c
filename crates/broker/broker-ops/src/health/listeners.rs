//! Checks whether this broker's advertised Kafka addresses respond.
//!
//! A failure is never a cause of ill health: behind a port mapping or a load balancer, a correct address may work only from outside.

use std::{
    net::SocketAddr,
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use semel_proto::diagnosis_v1::ListenerCheck;
use semel_runtime::recent::WINDOW;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    time::{Instant, timeout_at},
};

const TIMEOUT: Duration = Duration::from_millis(1500);
/// ApiVersions v0, which needs no login: length, API key, version, correlation id and an empty client id.
const API_VERSIONS: &[u8] = b"\0\0\0\x0a\0\x12\0\0ping\0\0";
const CORRELATION_ID: &[u8] = b"ping";

/// One of this broker's Kafka listeners.
#[derive(Debug)]
pub struct AdvertisedListener {
    name: String,
    advertised: String,
    bound: SocketAddr,
    has_tls: bool,
    started: Instant,
    /// In seconds since `started`.
    in_use_until: AtomicU64,
}

impl AdvertisedListener {
    /// A listener that no client has used yet.
    #[must_use]
    pub fn new(name: &str, (host, port): &(String, u16), bound: SocketAddr, has_tls: bool) -> Self {
        let advertised =
            if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
        Self {
            name: name.to_owned(),
            advertised,
            bound,
            has_tls,
            started: Instant::now(),
            in_use_until: AtomicU64::new(0),
        }
    }

    /// Writes at most once a second, so that request threads do not contend for the cache line.
    pub(crate) fn note_use(&self, name: &str, now: Instant) {
        let until = (now.duration_since(self.started) + WINDOW).as_secs();
        if self.in_use_until.load(Ordering::Relaxed) < until && self.name == name {
            self.in_use_until.store(until, Ordering::Relaxed);
        }
    }

    pub(crate) async fn check(&self) -> ListenerCheck {
        let stream = self.connect().await;
        ListenerCheck {
            connected: stream.is_ok(),
            name: self.name.clone(),
            advertised: self.advertised.clone(),
            bound: self.bound.to_string(),
            error: async { self.exchange(stream?).await }.await.err().unwrap_or_default(),
            in_use: self.started.elapsed().as_secs() < self.in_use_until.load(Ordering::Relaxed),
        }
    }

    async fn connect(&self) -> Result<TcpStream, String> {
        let connected = timeout_at(Instant::now() + TIMEOUT, TcpStream::connect(&self.advertised)).await;
        connected.map_err(|_| format!("no connection within {TIMEOUT:?}"))?.map_err(|error| error.to_string())
    }

    async fn exchange(&self, mut stream: TcpStream) -> Result<(), String> {
        let deadline = Instant::now() + TIMEOUT;
        if self.has_tls {
            return Ok(());
        }
        let mut header = [0; 8];
        let exchange = async {
            stream.write_all(API_VERSIONS).await?;
            stream.read_exact(&mut header).await
        };
        match timeout_at(deadline, exchange).await {
            Ok(Ok(_)) if header.ends_with(CORRELATION_ID) => {
                // Closing a socket with unread data would reset the connection.
                let _ = stream.shutdown().await;
                let _ = timeout_at(deadline, tokio::io::copy(&mut stream, &mut tokio::io::sink())).await;
                Ok(())
            }
            _ => Err("it accepts connections, but does not respond to a Kafka request".to_owned()),
        }
    }
}
