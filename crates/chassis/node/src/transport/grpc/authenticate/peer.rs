//! What a server knows of one connection.

use std::{
    net::SocketAddr,
    sync::{
        Arc, LazyLock, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
};

use parking_lot::Mutex;
use semel_runtime::{
    audit,
    budget::{Budget, Permit, Principal, Seat, memory},
};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;
use tonic::codegen::http::{HeaderMap, header::AUTHORIZATION};

use super::{PUBLIC_CALLS_MAX, cut, logins::Logins, policy::Shown};
use crate::transport::grpc::admission::{Buffers, header_bytes};

/// Of calls whose callers are not known yet.
static LOGIN_BYTES: LazyLock<Budget> = LazyLock::new(|| Budget::of_memory(memory::GRPC_LOGINS, 256 << 20));
/// What each connection may have of those in any case, so that strangers cannot keep a user from logging in.
const OWN_LOGIN_BYTES: usize = 192 << 10;
/// What such a call takes besides its headers.
const CALL_BYTES: usize = 8 << 10;

/// The room of such a call: its connection's own, or its principal's.
pub(super) type Waiting = Result<OwnedSemaphorePermit, Permit>;

/// The other end of a connection. Each of its requests has it as an extension.
#[derive(Clone, Debug)]
pub struct Peer(pub(super) Arc<PeerState>);

#[derive(Debug)]
pub(super) struct PeerState {
    address: SocketAddr,
    /// Set by the first byte that arrives, and so before any request.
    pub(super) handshake: OnceLock<Handshake>,
    pub(super) logins: Logins,
    pub(super) public_calls: Arc<Semaphore>,
    /// What holds for the whole connection is logged once.
    was_reported: AtomicBool,
    /// The first principal that has logged in on it.
    owner: OnceLock<Principal>,
    /// Whether it has told an open node that it is a node.
    says_node: AtomicBool,
    seat: Mutex<Option<Seat>>,
    login_bytes: Arc<Semaphore>,
    buffers: Arc<Buffers>,
}

/// What a connection's start has shown.
#[derive(Debug, Default)]
pub(crate) struct Handshake {
    pub(crate) is_confidential: bool,
    /// Of a certificate that a trusted CA has issued.
    pub(crate) subject: Option<String>,
}

impl Peer {
    pub(crate) fn new(address: SocketAddr, seat: Option<Seat>, close: CancellationToken) -> Self {
        let (handshake, logins, was_reported) = Default::default();
        Self(Arc::new(PeerState {
            address,
            handshake,
            logins,
            public_calls: Arc::new(Semaphore::new(PUBLIC_CALLS_MAX)),
            was_reported,
            owner: OnceLock::new(),
            says_node: AtomicBool::new(false),
            seat: Mutex::new(seat),
            login_bytes: Arc::new(Semaphore::new(OWN_LOGIN_BYTES)),
            buffers: Arc::new(Buffers::new(close)),
        }))
    }

    /// Counts the connection as that of a principal, unless it is another's already.
    pub fn belongs_to(&self, principal: impl Into<Principal>) {
        self.0.owner.get_or_init(|| {
            let principal = principal.into();
            self.0.seat.lock().iter_mut().for_each(|seat| seat.log_in(&principal));
            self.0.buffers.belong_to(&principal);
            principal
        });
    }

    /// The subject of its certificate, if a trusted CA has issued one.
    #[must_use]
    pub fn certificate_subject(&self) -> Option<&str> {
        self.0.handshake.get()?.subject.as_deref()
    }

    /// Whether a password may travel on it: it has TLS, or its listener is bound to loopback. The client's own address proves
    /// nothing, because sidecars and port forwarders relay the network's traffic from loopback.
    #[must_use]
    pub fn is_confidential(&self) -> bool {
        self.0.handshake.get().is_some_and(|handshake| handshake.is_confidential)
    }

    pub(crate) fn closed(&self) {
        self.0.seat.lock().take();
    }

    pub(super) fn take_for_node(&self) {
        self.0.says_node.store(true, Ordering::Relaxed);
    }

    /// Whether its connection is exempt from the budgets for buffers. It grants no rights.
    pub(crate) fn is_node(&self) -> bool {
        self.0.owner.get() == Some(&Principal::Node) || self.0.says_node.load(Ordering::Relaxed)
    }

    pub(crate) fn buffers(&self) -> &Arc<Buffers> {
        &self.0.buffers
    }

    /// Room for a call without a known caller, if there is any.
    pub(super) fn wait(&self, headers: &HeaderMap) -> Option<Waiting> {
        // The credential is copied.
        let bytes = CALL_BYTES + 2 * header_bytes(headers);
        let owner = || self.0.owner.get().cloned().unwrap_or(Principal::Unauthenticated);
        match self.0.login_bytes.clone().try_acquire_many_owned(bytes.try_into().ok()?) {
            Ok(own) => Some(Ok(own)),
            Err(_) => LOGIN_BYTES.of(owner()).try_acquire(bytes).map(Err),
        }
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.0.address
    }

    /// Calls `handshake` the first time only.
    pub(crate) fn greeted(&self, handshake: impl FnOnce() -> Handshake) {
        self.0.handshake.get_or_init(handshake);
    }

    pub(super) fn shown<'a>(&'a self, headers: &'a HeaderMap) -> Shown<'a> {
        // A header that is no text is a wrong one, not an absent one.
        let text = |name: &str| headers.get(name).map(|value| value.to_str().unwrap_or("?"));
        let handshake = self.0.handshake.get();
        Shown {
            node: text(semel_sasl::node::HEADER),
            authorization: text(AUTHORIZATION.as_str()),
            subject: handshake.and_then(|handshake| handshake.subject.as_deref()),
            needs_credential: crate::exposure::refuses_anonymous(self.address()),
        }
    }

    pub(super) fn is_first_report(&self) -> bool {
        !self.0.was_reported.swap(true, Ordering::Relaxed)
    }

    pub(super) fn report_tolerated(&self, path: &str) {
        if self.is_first_report() {
            let (host, subject) =
                (self.address(), self.0.handshake.get().and_then(|one| one.subject.as_ref()));
            tracing::warn!(
                target: audit::TARGET, event = "would_deny", %host, ?subject, method = ?cut(path),
                "treating a caller without a node identity as a node, because semel.node.authentication is log"
            );
        }
    }
}
