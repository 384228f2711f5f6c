//! The layer that establishes who a gRPC call comes from, before any of its body is read.
//!
//! [`policy`] decides by the path and by what the caller has shown; [`logins`] has a client's credential verified; [`expiring`] ends
//! a call with its login.

mod counted;
mod expiring;
mod logins;
mod policy;
#[cfg(test)]
mod tests;

use std::{
    convert::Infallible,
    net::SocketAddr,
    sync::{
        Arc, LazyLock, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};

use futures::future::{BoxFuture, Either};
use semel_metadata::listeners::GRPC;
use semel_model::ANONYMOUS;
use semel_proto::v1::{Error, ErrorCode};
use tokio::{sync::Semaphore, time::Instant};
use tonic::{
    Status,
    body::Body,
    codegen::{
        Service,
        http::{HeaderMap, Request, Response, header::AUTHORIZATION},
    },
    transport::server::TcpConnectInfo,
};

pub use self::logins::LoginVerifier;
use self::{
    counted::Counted,
    expiring::{Expiring, has_one_response},
    logins::{Login, Logins},
    policy::{Audience, Decision, Refusal, Shown},
};
use super::Delegation;
use crate::{audit, caller::Caller, node::Identity};

/// How long a caller that is no node waits to hear so.
const REFUSAL_DELAY: Duration = Duration::from_millis(100);

/// Calls that need no login, at a time on one connection of a closed node. They share the server's bound with the nodes' own.
const PUBLIC_CALLS_MAX: usize = 32;

/// The other end of a connection. Each of its requests has it as an extension.
#[derive(Clone, Debug)]
pub struct Peer(Arc<PeerState>);

#[derive(Debug)]
struct PeerState {
    address: SocketAddr,
    /// Set by the first byte that arrives, and so before any request.
    handshake: OnceLock<Handshake>,
    logins: Logins,
    public_calls: Arc<Semaphore>,
    /// What holds for the whole connection is logged once.
    was_reported: AtomicBool,
}

/// What a connection's start has shown.
#[derive(Debug, Default)]
pub(crate) struct Handshake {
    pub(crate) is_encrypted: bool,
    /// Of a certificate that a trusted CA has issued.
    pub(crate) subject: Option<String>,
}

impl Peer {
    pub(crate) fn new(address: SocketAddr) -> Self {
        let (handshake, logins, was_reported) = Default::default();
        Self(Arc::new(PeerState {
            address,
            handshake,
            logins,
            public_calls: Arc::new(Semaphore::new(PUBLIC_CALLS_MAX)),
            was_reported,
        }))
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.0.address
    }

    /// Calls `handshake` the first time only.
    pub(crate) fn greeted(&self, handshake: impl FnOnce() -> Handshake) {
        self.0.handshake.get_or_init(handshake);
    }

    fn shown<'a>(&'a self, headers: &'a HeaderMap) -> Shown<'a> {
        // A header that is no text is a wrong one, not an absent one.
        let text = |name: &str| headers.get(name).map(|value| value.to_str().unwrap_or("?"));
        let handshake = self.0.handshake.get();
        Shown {
            node: text(semel_sasl::node::HEADER),
            authorization: text(AUTHORIZATION.as_str()),
            subject: handshake.and_then(|handshake| handshake.subject.as_deref()),
        }
    }

    fn is_first_report(&self) -> bool {
        !self.0.was_reported.swap(true, Ordering::Relaxed)
    }

    fn report_tolerated(&self, path: &str) {
        if self.is_first_report() {
            let (host, subject) =
                (self.address(), self.0.handshake.get().and_then(|one| one.subject.as_ref()));
            tracing::warn!(
                target: audit::TARGET, event = "would_deny", %host, ?subject, method = ?cut(path),
                "a caller that is no node is served as one, since semel.node.authentication is log"
            );
        }
    }
}

/// Marks the response to a call that never reached a service: its path may be anything.
#[derive(Clone, Copy)]
pub(super) struct NotServed;

#[derive(Clone)]
pub(super) struct Authenticate<S> {
    pub(super) inner: S,
    pub(super) identity: &'static Identity,
    /// `None`: the server has no clients.
    pub(super) verifier: Option<Arc<dyn LoginVerifier>>,
}

type Responding = BoxFuture<'static, Result<Response<Body>, Infallible>>;

impl<S> Service<Request<Body>> for Authenticate<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible> + Clone + Send + 'static,
    S::Future: Send + 'static,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Either<S::Future, Responding>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        let Some(peer) = request.extensions_mut().remove::<Peer>() else {
            return Either::Right(Box::pin(async {
                not_served(Status::internal("the connection is unknown"))
            }));
        };
        request
            .extensions_mut()
            .insert(TcpConnectInfo { local_addr: None, remote_addr: Some(peer.address()) });
        let (path, shown) = (request.uri().path(), peer.shown(request.headers()));
        if shown.node.is_some() && !self.identity.is_closed() && peer.is_first_report() {
            tracing::error!(
                host = %peer.address(),
                "a caller has a node identity and this node has none, so its gRPC port is open to everybody: set semel.node.secret.file"
            );
        }
        let caller = match policy::decide(self.identity, Audience::of(path), &shown, self.verifier.is_some())
        {
            Decision::Node => Caller::Node,
            Decision::Anonymous if self.identity.is_closed() => {
                let Ok(permit) = peer.0.public_calls.clone().try_acquire_owned() else {
                    let why = format!(
                        "a connection may have {PUBLIC_CALLS_MAX} calls at a time that need no login"
                    );
                    return Either::Right(Box::pin(async { not_served(Status::resource_exhausted(why)) }));
                };
                let response = self.inner.call(called_by(anonymous(), request));
                return Either::Right(Box::pin(async move {
                    Ok(response.await?.map(|body| Body::new(Counted { body, _permit: permit })))
                }));
            }
            Decision::Anonymous => anonymous(),
            Decision::Tolerate => {
                peer.report_tolerated(path);
                Caller::Node
            }
            Decision::Refuse(refusal) => return Either::Right(refuse(refusal, &peer, path, &shown)),
            Decision::Verify { credential, or_tolerate } => {
                match peer.0.logins.known(credential, Instant::now()) {
                    Some(Login { user, ends: None }) => Caller::User(user),
                    _ => {
                        let call = self.log_in(peer.clone(), credential.owned(), or_tolerate);
                        return Either::Right(call.serve(request));
                    }
                }
            }
        };
        // An open node takes everybody for a node.
        if caller == Caller::Node || !self.identity.is_closed() {
            match Delegation::claimed(request.uri().path(), request.headers()) {
                Ok(None) => {}
                Ok(Some(delegation)) => return Either::Left(self.inner.call(delegated(delegation, request))),
                Err(status) => return Either::Right(Box::pin(async { not_served(status) })),
            }
        }
        Either::Left(self.inner.call(called_by(caller, request)))
    }
}

impl<S: Clone> Authenticate<S> {
    fn log_in(
        &mut self,
        peer: Peer,
        credential: logins::Credential<String>,
        or_tolerate: bool,
    ) -> LoggingIn<S> {
        // The one that was polled is the one that is ready.
        let fresh = self.inner.clone();
        let inner = std::mem::replace(&mut self.inner, fresh);
        LoggingIn { inner, verifier: self.verifier.clone(), peer, credential, or_tolerate }
    }
}

/// A call that waits for its login, or that ends with it.
struct LoggingIn<S> {
    inner: S,
    verifier: Option<Arc<dyn LoginVerifier>>,
    peer: Peer,
    credential: logins::Credential<String>,
    or_tolerate: bool,
}

impl<S> LoggingIn<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible> + Send + 'static,
    S::Future: Send + 'static,
{
    fn serve(self, request: Request<Body>) -> Responding {
        let Self { mut inner, verifier, peer, credential, or_tolerate } = self;
        Box::pin(async move {
            let Some(verifier) = verifier else {
                return not_served(unauthenticated("this node serves nodes only"));
            };
            let (caller, ends) = match peer.0.logins.log_in(credential, &*verifier, &peer, !or_tolerate).await
            {
                Ok(Login { user, ends }) => (Caller::User(user), ends),
                Err(_) if or_tolerate => {
                    peer.report_tolerated(request.uri().path());
                    (Caller::Node, None)
                }
                Err(status) => return not_served(status),
            };
            let request = called_by(caller, request);
            let Some(ends) = ends else { return inner.call(request).await };
            let is_stream = !has_one_response(request.uri().path());
            let response = inner.call(request.map(|body| Expiring::request(body, ends))).await?;
            Ok(response.map(|body| if is_stream { Expiring::response(body, ends) } else { body }))
        })
    }
}

/// Services see the caller, and none of its credentials.
fn called_by(caller: Caller, mut request: Request<Body>) -> Request<Body> {
    request.headers_mut().remove(AUTHORIZATION);
    request.headers_mut().remove(semel_sasl::node::HEADER);
    request.extensions_mut().insert(caller);
    request
}

/// Services see the client that a node calls for, at the client's address.
fn delegated(delegation: Delegation, mut request: Request<Body>) -> Request<Body> {
    let caller = Caller::User(delegation.user.clone());
    request.extensions_mut().insert(TcpConnectInfo { local_addr: None, remote_addr: delegation.host });
    request.extensions_mut().insert(delegation);
    called_by(caller, request)
}

fn anonymous() -> Caller {
    static NAME: LazyLock<Arc<str>> = LazyLock::new(|| ANONYMOUS.into());
    Caller::User(NAME.clone())
}

fn refuse(refusal: Refusal, peer: &Peer, path: &str, shown: &Shown<'_>) -> Responding {
    let host = peer.address();
    let status = match refusal {
        Refusal::NodesOnly => {
            tracing::warn!(
                target: audit::TARGET, event = "denied", %host, subject = ?shown.subject, method = ?cut(path),
                "a client called a service for nodes"
            );
            Error::new(ErrorCode::ClusterAuthorizationFailed, refusal.to_string()).into_status()
        }
        Refusal::NoNode | Refusal::WrongProof | Refusal::UnknownNode => {
            audit::login_failed(shown.subject, "node", GRPC, Some(host), &refusal);
            unauthenticated(&refusal.to_string())
        }
    };
    Box::pin(async move {
        tokio::time::sleep(REFUSAL_DELAY).await;
        not_served(status)
    })
}

fn unauthenticated(reason: &str) -> Status {
    Error::new(ErrorCode::SaslAuthenticationFailed, reason).into_status()
}

fn not_served(status: Status) -> Result<Response<Body>, Infallible> {
    let mut response = status.into_http();
    response.extensions_mut().insert(NotServed);
    Ok(response)
}

/// A path for the log.
fn cut(path: &str) -> &str {
    &path[..path.floor_char_boundary(128)]
}
