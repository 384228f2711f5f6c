//! The layer that establishes who a gRPC call comes from, before any of its body is read.
//!
//! [`policy`] decides by the path and by what the caller has shown; [`logins`] has a client's credential verified; [`expiring`] ends
//! a call with its login.

mod counted;
mod expiring;
mod logins;
mod peer;
mod policy;
#[cfg(test)]
mod tests;

use std::{
    convert::Infallible,
    sync::{Arc, LazyLock},
    task::{Context, Poll},
    time::Duration,
};

use futures::future::{BoxFuture, Either};
use semel_metadata::listeners::GRPC;
use semel_model::ANONYMOUS;
use semel_proto::v1::{Error, ErrorCode};
use semel_runtime::audit;
use tokio::time::Instant;
use tonic::{
    Status,
    body::Body,
    codegen::{
        Service,
        http::{Request, Response, header::AUTHORIZATION},
    },
    transport::server::TcpConnectInfo,
};

pub(crate) use self::peer::Handshake;
use self::{
    counted::Counted,
    expiring::Expiring,
    logins::Login,
    peer::Waiting,
    policy::{Audience, Decision, Refusal, Shown},
};
pub use self::{logins::LoginVerifier, peer::Peer};
use super::{Delegation, admission::Method};
use crate::identity::{caller::Caller, node::Identity};

/// How long a caller that is no node waits to hear so.
const REFUSAL_DELAY: Duration = Duration::from_millis(100);

/// Calls that need no login, at a time on one connection of a closed node. They share the server's bound with the nodes' own.
const PUBLIC_CALLS_MAX: usize = 32;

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
        if !self.identity.is_closed() && request.headers().contains_key(super::client::UNPROVEN_NODE_HEADER) {
            peer.take_for_node();
        }
        request.extensions_mut().insert(peer.buffers().blocked.clone());
        if !peer.is_node() {
            request = request.map(|body| peer.buffers().request(body));
        }
        let (path, shown) = (request.uri().path(), peer.shown(request.headers()));
        if shown.node.is_some() && !self.identity.is_closed() && peer.is_first_report() {
            tracing::error!(
                host = %peer.address(),
                "a caller has a node identity but this node has none, so this node's gRPC port accepts unauthenticated clients: \
                 set semel.node.secret.file"
            );
        }
        let caller = match policy::decide(self.identity, Audience::of(path), &shown, self.verifier.is_some())
        {
            Decision::Node => Caller::Node,
            Decision::Anonymous if self.identity.is_closed() => {
                let Ok(permit) = peer.0.public_calls.clone().try_acquire_owned() else {
                    let why = format!(
                        "a connection may have at most {PUBLIC_CALLS_MAX} concurrent calls that need no login"
                    );
                    return Either::Right(Box::pin(async { not_served(Status::resource_exhausted(why)) }));
                };
                let Some(waiting) = peer.wait(request.headers()) else { return Either::Right(busy()) };
                let response = self.inner.call(called_by(anonymous(), request));
                return Either::Right(Box::pin(async move {
                    Ok(response.await?.map(|body| Body::new(Counted { body, _permits: (permit, waiting) })))
                }));
            }
            Decision::Anonymous => anonymous(),
            Decision::Tolerate => {
                peer.report_tolerated(path);
                Caller::Node
            }
            Decision::Refuse(refusal) => {
                return Either::Right(refuse(refusal, &peer, path, &shown, peer.wait(request.headers())));
            }
            Decision::Verify { credential, or_tolerate } => {
                if let Some(login) = peer.0.logins.known(credential, Instant::now()) {
                    return Either::Right(serve(&mut self.inner, peer, login, request));
                }
                let Some(waiting) = peer.wait(request.headers()) else { return Either::Right(busy()) };
                let call = self.log_in(peer.clone(), credential.owned(), or_tolerate);
                return Either::Right(call.serve(request, waiting));
            }
        };
        peer.belongs_to(caller.clone());
        request.extensions_mut().insert(peer);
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

/// A call that waits for its login.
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
    fn serve(self, request: Request<Body>, waiting: Waiting) -> Responding {
        let Self { mut inner, verifier, peer, credential, or_tolerate } = self;
        Box::pin(async move {
            let Some(verifier) = verifier else {
                return not_served(unauthenticated("this node serves nodes only"));
            };
            let login = peer.0.logins.log_in(credential, &verifier, &peer, !or_tolerate).await;
            drop(waiting);
            match login {
                Ok(login) => serve(&mut inner, peer, login, request).await,
                Err(_) if or_tolerate => {
                    peer.report_tolerated(request.uri().path());
                    peer.belongs_to(Caller::Node);
                    inner.call(called_by(Caller::Node, request)).await
                }
                Err(status) => not_served(status),
            }
        })
    }
}

/// Serves a user's call for as long as its login lasts.
fn serve<S>(inner: &mut S, peer: Peer, login: Login, mut request: Request<Body>) -> Responding
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible>,
    S::Future: Send + 'static,
{
    let caller = Caller::User(login.user.clone());
    peer.belongs_to(caller.clone());
    request.extensions_mut().insert(peer);
    // A single response tells of work that is done, so to cut it off would invite the caller to repeat it.
    let is_stream = Method::at(request.uri().path()).is_none_or(|method| method.streams_responses);
    let response = inner.call(called_by(caller, request).map(|body| Expiring::request(body, &login)));
    Box::pin(async move {
        Ok(response.await?.map(|body| if is_stream { Expiring::response(body, &login) } else { body }))
    })
}

fn busy() -> Responding {
    Box::pin(async { not_served(Status::unavailable("too many calls are waiting for authentication")) })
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

fn refuse(
    refusal: Refusal,
    peer: &Peer,
    path: &str,
    shown: &Shown<'_>,
    waiting: Option<Waiting>,
) -> Responding {
    let host = peer.address();
    let status = match refusal {
        Refusal::NodesOnly => {
            tracing::warn!(
                target: audit::TARGET, event = "denied", %host, subject = ?shown.subject, method = ?cut(path),
                "a client called a service that is reserved for nodes"
            );
            Error::new(ErrorCode::ClusterAuthorizationFailed, refusal.to_string()).into_status()
        }
        Refusal::NoNode | Refusal::WrongProof | Refusal::UnknownNode => {
            audit::login_failed(shown.subject, "node", GRPC, Some(host), &refusal);
            unauthenticated(&refusal.to_string())
        }
    };
    Box::pin(async move {
        if waiting.is_some() {
            tokio::time::sleep(REFUSAL_DELAY).await;
        }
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
