//! Accepting connections: bounded in number, never spinning on an error, and cut when the time to stop is over.

use std::{
    io,
    net::SocketAddr,
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use semel_model::Backoff;
use semel_runtime::{budget::Connections, shutdown::Watcher};
use semel_tls::{Socket, Speaks, Tls};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpListener,
};
use tokio_util::sync::CancellationToken;

use crate::{
    identity::node::{self, Transport},
    transport::grpc::{Handshake, Peer},
};

/// Binds `address` with `SO_REUSEADDR`, so that a restart doesn't wait for old connections to time out.
///
/// Errors: the address is in use, isn't one of this host, or doesn't resolve; the message names it.
pub async fn bind(address: &str) -> io::Result<TcpListener> {
    TcpListener::bind(address)
        .await
        .map_err(|cause| io::Error::new(cause.kind(), format!("cannot listen on {address}: {cause}")))
}

/// An advertised address, whose port 0 stands for the port that was bound.
#[must_use]
pub fn with_port_of(bound: SocketAddr, advertised: &str) -> String {
    advertised
        .strip_suffix(":0")
        .map_or_else(|| advertised.to_owned(), |host| format!("{host}:{}", bound.port()))
}

/// How long to wait after accept failed `failures` times in a row (≥ 1): out of file descriptors (EMFILE, ENFILE)
/// stays true until something closes, and accept reports it again at once.
#[must_use]
pub fn accept_backoff(failures: u32) -> Duration {
    Backoff { first: Duration::from_millis(5), max: Duration::from_millis(640) }.delay(failures)
}

/// Whether an error of accept is the fault of that one connection (it is gone already) and not of the listener.
#[must_use]
pub fn is_connection_error(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::ConnectionRefused | io::ErrorKind::ConnectionAborted | io::ErrorKind::ConnectionReset
    )
}

/// Accepts connections of one listener, at most a given number at a time: further ones wait in the kernel's queue.
#[derive(Debug)]
pub struct Acceptor {
    listener: TcpListener,
    connections: Connections,
    has_logins: bool,
    /// Whether what HTTP/2 buffers for its connections is counted.
    is_metered: bool,
    cut: CancellationToken,
    tls: Option<(Tls, Speaks)>,
    /// Whether plain text is taken beside TLS.
    takes_both: bool,
    is_on_loopback: bool,
}

impl Acceptor {
    /// `cut` ends all its connections, whatever they are doing.
    #[must_use]
    pub fn new(listener: TcpListener, connections_max: usize, cut: CancellationToken) -> Self {
        Self { has_logins: false, ..Self::shared("connections", listener, connections_max, cut) }
    }

    /// The same, where a connection makes room for a new one unless it [belongs to](Peer::belongs_to) a principal within its share.
    #[must_use]
    pub fn shared(
        budget: &'static str,
        listener: TcpListener,
        connections_max: usize,
        cut: CancellationToken,
    ) -> Self {
        Self {
            is_on_loopback: listener.local_addr().is_ok_and(|address| address.ip().is_loopback()),
            listener,
            connections: Connections::new(budget, connections_max.max(1)),
            has_logins: true,
            is_metered: false,
            cut,
            tls: None,
            takes_both: false,
        }
    }

    /// Ends the connections that it has accepted so far. `cut` ends those that follow.
    pub(crate) fn cut_and_go_on(&mut self, cut: CancellationToken) {
        std::mem::replace(&mut self.cut, cut).cancel();
    }

    /// Its connections are encrypted with these certificates.
    #[must_use]
    pub fn with_tls(self, tls: Tls, speaks: Speaks) -> Self {
        Self { tls: Some((tls, speaks)), ..self }
    }

    /// With the certificates of this process, if it has any. An open node has nothing but a caller's certificate to keep strangers out.
    pub(crate) fn for_grpc(self) -> Self {
        let takes_both = matches!(node::own().transport(), Transport::AcceptsTls | Transport::PrefersTls);
        let has_logins = node::own().is_closed();
        let speaks = if has_logins { Speaks::GrpcRequested } else { Speaks::Grpc };
        Self {
            tls: crate::identity::tls::own().map(|tls| (tls.clone(), speaks)),
            takes_both,
            has_logins,
            is_metered: true,
            ..self
        }
    }

    /// The next connection. Never fails: an error is logged and waited out.
    pub async fn next(&mut self) -> Connection {
        let mut failures = 0_u32;
        loop {
            let error = match self.listener.accept().await {
                Ok((stream, peer)) => {
                    // Without it, Nagle's algorithm and delayed acknowledgements add 40 ms to small answers.
                    if let Err(error) = stream.set_nodelay(true) {
                        tracing::debug!(%peer, %error, "cannot set TCP_NODELAY");
                    }
                    let stream = match &self.tls {
                        Some(tls) if self.takes_both => Socket::accepted_or_plain(stream, tls),
                        tls => Socket::accepted(stream, tls.as_ref()),
                    };
                    let cut = self.cut.child_token();
                    let seat = self.connections.admit(self.has_logins, cut.clone()).await;
                    let peer = Peer::new(peer, Some(seat), cut.clone());
                    let Self { is_metered, is_on_loopback, .. } = *self;
                    return Connection { stream, peer, cut: Watcher::new(cut), is_metered, is_on_loopback };
                }
                Err(error) => error,
            };
            if is_connection_error(&error) {
                continue;
            }
            failures = failures.saturating_add(1);
            if failures == 1 {
                tracing::warn!(%error, "cannot accept connections");
            }
            tokio::time::sleep(accept_backoff(failures)).await;
        }
    }
}

impl axum::serve::Listener for Acceptor {
    type Io = Connection;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (Connection, SocketAddr) {
        let connection = self.next().await;
        let peer = connection.peer.address();
        (connection, peer)
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }
}

/// An accepted connection, which ends when its acceptor's `cut` is cancelled.
#[derive(Debug)]
pub struct Connection {
    stream: Socket,
    peer: Peer,
    cut: Watcher,
    is_metered: bool,
    /// Whether its listener is bound to a loopback address.
    is_on_loopback: bool,
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.peer.closed();
    }
}

impl Connection {
    /// Its other end.
    #[must_use]
    pub const fn peer(&self) -> &Peer {
        &self.peer
    }

    fn check(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        if self.cut.poll(cx) {
            return Err(io::Error::new(io::ErrorKind::ConnectionAborted, "closed by the server"));
        }
        Ok(())
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.check(cx)?;
        let (is_metered, before) = (self.is_metered && !self.peer.is_node(), buf.filled().len());
        self.peer.buffers().cut_if_stalled();
        if is_metered {
            ready!(self.peer.buffers().poll_room(cx));
        }
        ready!(Pin::new(&mut self.stream).poll_read(cx, buf))?;
        if is_metered {
            self.peer.buffers().received(&buf.filled()[before..]);
        }
        let Self { stream, peer, .. } = &*self;
        peer.greeted(|| Handshake {
            is_confidential: stream.is_encrypted() || self.is_on_loopback,
            subject: stream.peer_subject(),
        });
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Connection {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.check(cx)?;
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.check(cx)?;
        Pin::new(&mut self.stream).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

impl tonic::transport::server::Connected for Connection {
    type ConnectInfo = Peer;

    fn connect_info(&self) -> Peer {
        self.peer.clone()
    }
}
