//! Both ends of a connection.

use std::{
    fmt,
    io::{self, IoSlice},
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use hyper_util::rt::TokioIo;
use rustls::pki_types::ServerName;
use tokio::{
    io::{AsyncBufRead as _, AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
    time::Timeout,
};
use tokio_rustls::{Accept, TlsAcceptor, TlsConnector, client, server};
use tonic::transport::{Channel, Endpoint, Uri};

use crate::certificates::{Speaks, Tls};

/// How long a client may take over its handshake.
const HANDSHAKE: Duration = Duration::from_secs(10);

/// An accepted connection, encrypted or not. The handshake happens within its first read or write, which fails if that does.
///
/// What is written may stay in it until it is flushed.
pub struct Socket(State);

enum State {
    Plain(TcpStream),
    Greeting(Pin<Box<Timeout<Accept<TcpStream>>>>),
    Encrypted(Box<server::TlsStream<TcpStream>>),
    Failed,
}

trait Io: AsyncRead + AsyncWrite + Unpin {}
impl<T: AsyncRead + AsyncWrite + Unpin> Io for T {}

impl Socket {
    /// Must be called within a runtime.
    #[must_use]
    pub fn accepted(stream: TcpStream, tls: Option<&(Tls, Speaks)>) -> Self {
        let Some((tls, speaks)) = tls else { return Self(State::Plain(stream)) };
        let acceptor = TlsAcceptor::from(tls.configs().servers[*speaks as usize].clone());
        Self(State::Greeting(Box::pin(tokio::time::timeout(HANDSHAKE, acceptor.accept(stream)))))
    }

    /// The socket itself if bytes may go to it as they are, as by `sendfile`.
    #[must_use]
    pub const fn plain(&self) -> Option<&TcpStream> {
        match &self.0 {
            State::Plain(stream) => Some(stream),
            State::Greeting(_) | State::Encrypted(_) | State::Failed => None,
        }
    }

    /// Ready when a read is likely to bring bytes, or the end.
    pub fn poll_read_ready(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_open(cx))?;
        match &mut self.0 {
            State::Plain(stream) => stream.poll_read_ready(cx),
            State::Encrypted(stream) => Pin::new(stream).poll_fill_buf(cx).map(|read| ended(read.map(drop))),
            State::Greeting(_) | State::Failed => Poll::Ready(Ok(())),
        }
    }

    fn poll_open(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Pin<&mut dyn Io>>> {
        if let State::Greeting(greeting) = &mut self.0 {
            let greeted = ready!(greeting.as_mut().poll(cx)).unwrap_or_else(|late| Err(late.into()));
            self.0 = State::Failed;
            let stream =
                greeted.map_err(|cause| io::Error::other(format!("TLS handshake failed: {cause}")))?;
            self.0 = State::Encrypted(Box::new(stream));
        }
        Poll::Ready(match &mut self.0 {
            State::Plain(stream) => Ok(Pin::new(stream as &mut dyn Io)),
            State::Encrypted(stream) => Ok(Pin::new(stream as &mut dyn Io)),
            State::Greeting(_) | State::Failed => Err(io::ErrorKind::NotConnected.into()),
        })
    }
}

/// Most clients close without TLS's farewell. Nothing can be cut off unnoticed by that: each message has its length in front.
fn ended(read: io::Result<()>) -> io::Result<()> {
    read.or_else(|error| if error.kind() == io::ErrorKind::UnexpectedEof { Ok(()) } else { Err(error) })
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(self.poll_open(cx))?.poll_read(cx, buf).map(ended)
    }
}

impl AsyncWrite for Socket {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        ready!(self.poll_open(cx))?.poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_open(cx))?.poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_open(cx))?.poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_open(cx))?.poll_shutdown(cx)
    }
}

impl fmt::Debug for Socket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Socket").field("is_plain", &self.plain().is_some()).finish()
    }
}

/// A gRPC channel that connects when first used, and again after each loss: with the certificates of that moment, which tonic's own
/// TLS can't. Must be called within a runtime.
#[must_use]
pub fn channel(endpoint: &Endpoint, tls: Option<&Tls>) -> Channel {
    match tls.cloned() {
        None => endpoint.connect_lazy(),
        Some(tls) => {
            endpoint.connect_with_connector_lazy(tower::service_fn(move |uri| connect(tls.clone(), uri)))
        }
    }
}

async fn connect(tls: Tls, uri: Uri) -> io::Result<TokioIo<client::TlsStream<TcpStream>>> {
    let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
    let name = match &tls.server_name {
        Some(name) => name.clone(),
        None => ServerName::try_from(host.to_owned()).map_err(io::Error::other)?,
    };
    let stream = TcpStream::connect((host, uri.port_u16().unwrap_or(443))).await?;
    stream.set_nodelay(true)?;
    TlsConnector::from(tls.configs().client).connect(name, stream).await.map(TokioIo::new)
}
