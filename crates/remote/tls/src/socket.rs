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
};
use tokio_rustls::{TlsAcceptor, TlsConnector, client, server};
use tonic::transport::{Channel, Endpoint, Uri};

use crate::{
    certificates::{Speaks, Tls},
    subject,
};

/// How long a client may take over its handshake.
const HANDSHAKE: Duration = Duration::from_secs(10);
/// The first byte that a TLS client sends; HTTP/2 in plain text begins with `P`.
const HANDSHAKE_RECORD: u8 = 0x16;

/// An accepted connection, encrypted or not. The handshake happens within its first read or write, which fails if that does.
///
/// What is written may stay in it until it is flushed.
pub struct Socket(State);

enum State {
    Plain(TcpStream),
    Greeting(Pin<Box<dyn Future<Output = io::Result<State>> + Send + Sync>>),
    Encrypted(Box<server::TlsStream<TcpStream>>),
    Failed,
}

trait Io: AsyncRead + AsyncWrite + Unpin {}
impl<T: AsyncRead + AsyncWrite + Unpin> Io for T {}

impl Socket {
    /// Must be called within a runtime.
    #[must_use]
    pub fn accepted(stream: TcpStream, tls: Option<&(Tls, Speaks)>) -> Self {
        match tls {
            Some(tls) => Self::greeting(stream, tls, false),
            None => Self(State::Plain(stream)),
        }
    }

    /// As [`accepted`](Self::accepted), for HTTP/2 with or without TLS: the client's first byte decides.
    #[must_use]
    pub fn accepted_or_plain(stream: TcpStream, tls: &(Tls, Speaks)) -> Self {
        Self::greeting(stream, tls, true)
    }

    fn greeting(stream: TcpStream, (tls, speaks): &(Tls, Speaks), takes_plain: bool) -> Self {
        let config = tls.configs().servers[*speaks as usize].clone();
        let greet = async move {
            let mut first = [0];
            if takes_plain && (stream.peek(&mut first).await? == 0 || first != [HANDSHAKE_RECORD]) {
                return Ok(State::Plain(stream));
            }
            let config = config.ok_or_else(|| io::Error::other("this listener lacks tls.crt or ca.crt"))?;
            Ok(State::Encrypted(Box::new(TlsAcceptor::from(config).accept(stream).await?)))
        };
        let greeting = tokio::time::timeout(HANDSHAKE, greet);
        Self(State::Greeting(Box::pin(async { greeting.await? })))
    }

    /// Whether a TLS handshake is done.
    #[must_use]
    pub const fn is_encrypted(&self) -> bool {
        matches!(self.0, State::Encrypted(_))
    }

    /// The subject of the client's certificate, which a trusted authority has issued, as Java prints it (RFC 2253): `CN=alice,O=Acme`.
    /// `None` before the handshake is done, and if the client has shown none.
    #[must_use]
    pub fn peer_subject(&self) -> Option<String> {
        let State::Encrypted(stream) = &self.0 else { return None };
        subject::of(stream.get_ref().1.peer_certificates()?.first()?)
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
            let greeted = ready!(greeting.as_mut().poll(cx));
            self.0 = State::Failed;
            self.0 = greeted.map_err(|cause| io::Error::other(format!("TLS handshake failed: {cause}")))?;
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

#[cfg(test)]
mod tests {
    use std::fs;

    use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
    use tempfile::TempDir;
    use tokio::{
        io::{AsyncReadExt as _, AsyncWriteExt as _},
        net::TcpListener,
    };

    use super::*;
    use crate::Settings;

    fn authority() -> CertifiedIssuer<'static, KeyPair> {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
    }

    /// With a certificate of `issuer` for `CN=own`, and with `trusted` as `ca.crt`.
    fn folder(
        issuer: Option<&CertifiedIssuer<'static, KeyPair>>,
        trusted: Option<&CertifiedIssuer<'static, KeyPair>>,
    ) -> (TempDir, Settings) {
        let (dir, key) = (TempDir::new().unwrap(), KeyPair::generate().unwrap());
        let write = |name, pem: String| fs::write(dir.path().join(name), pem).unwrap();
        if let Some(issuer) = issuer {
            let mut params = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
            params.distinguished_name.push(DnType::CommonName, "own");
            write("tls.crt", params.signed_by(&key, issuer).unwrap().pem());
            write("tls.key", key.serialize_pem());
        }
        trusted.iter().for_each(|ca| write("ca.crt", ca.pem()));
        let settings = Settings { dir: dir.path().to_owned(), server_name: None };
        (dir, settings)
    }

    /// Whether the server's side is encrypted, and its peer's subject; `None` if the client's first byte does not arrive.
    async fn meet(
        accept: impl Fn(TcpStream) -> Socket,
        client: Option<&Tls>,
    ) -> Option<(bool, Option<String>)> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let call = async {
            let mut stream: Box<dyn Io> = match client {
                Some(tls) => Box::new(
                    connect(tls.clone(), format!("http://{address}").parse().unwrap()).await?.into_inner(),
                ),
                None => Box::new(TcpStream::connect(address).await?),
            };
            stream.write_all(b"PRI * HTTP/2.0").await?;
            stream.flush().await.map(|()| stream)
        };
        let serve = async {
            let mut socket = accept(listener.accept().await.unwrap().0);
            let first = socket.read_u8().await.ok()?;
            (first == b'P').then(|| (socket.is_encrypted(), socket.peer_subject()))
        };
        tokio::join!(call, serve).1
    }

    #[tokio::test]
    async fn a_certificate_may_be_optional_and_is_always_verified() {
        let (ca, other) = (authority(), authority());
        let folders = [Some(&ca), None, Some(&other)].map(|issuer| folder(issuer, Some(&ca)));
        let [own, bare, foreign] =
            folders.each_ref().map(|(_, settings)| Tls::load_client(settings).unwrap());
        assert!(Tls::load(&folders[1].1).is_err());
        assert_eq!((own.subject().as_deref(), bare.subject()), (Some("CN=own"), None));
        let named = Some((true, Some("CN=own".to_owned())));
        for (speaks, without) in [(Speaks::ToCertified, None), (Speaks::ToRequested, Some((true, None)))] {
            let server = (own.clone(), speaks);
            let accept = |stream| Socket::accepted(stream, Some(&server));
            assert_eq!(meet(accept, Some(&own)).await, named);
            assert_eq!(meet(accept, Some(&bare)).await, without);
            assert_eq!((meet(accept, Some(&foreign)).await, meet(accept, None).await), (None, None));
        }

        let server = (own.clone(), Speaks::GrpcRequested);
        let either = |stream| Socket::accepted_or_plain(stream, &server);
        assert_eq!((meet(either, Some(&own)).await, meet(either, None).await), (named, Some((false, None))));
        fs::remove_file(folders[0].1.dir.join("tls.key")).unwrap();
        assert!(Tls::load_client(&folders[0].1).is_err());
    }

    #[tokio::test]
    async fn a_listener_without_authorities_verifies_nobody() {
        let ca = authority();
        let (own, client) = (folder(Some(&ca), None), folder(Some(&ca), Some(&ca)));
        let (tls, client) = (Tls::load_listener(&own.1).unwrap(), Tls::load(&client.1).unwrap());
        assert_eq!(tls.flaws(Some("127.0.0.1")).unwrap(), []);
        assert_eq!(tls.flaws(Some("elsewhere")).unwrap().len(), 1);
        assert!(tls.expiries().is_ok());
        for (speaks, expected) in [(Speaks::ToAnybody, Some((true, None))), (Speaks::ToRequested, None)] {
            let server = (tls.clone(), speaks);
            assert_eq!(tls.can_serve(speaks), expected.is_some());
            assert_eq!(meet(|stream| Socket::accepted(stream, Some(&server)), Some(&client)).await, expected);
        }
    }
}
