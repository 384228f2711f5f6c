//! The logins of one connection: each is verified once, and remembered for a while.

use std::{collections::VecDeque, fmt, sync::Arc, time::Duration};

use parking_lot::Mutex;
use semel_metadata::listeners::GRPC;
use semel_proto::internal::v1::{
    VerifyLoginRequest, VerifyLoginResponse, verify_login_request,
    verify_login_response::{self, Outcome},
};
use semel_runtime::audit;
use semel_sasl::AuthScheme;
use subtle::ConstantTimeEq as _;
use tokio::{sync::Semaphore, time::Instant};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};
use tonic::Status;

use super::{Peer, REFUSAL_DELAY, unauthenticated};

/// After this long a login is verified again, so that a user who was deleted begins no further call.
const REMEMBERED_FOR: Duration = Duration::from_secs(60);
/// How often the login of open calls is verified, so that they too end within that time.
const REVIEW_INTERVAL: Duration = Duration::from_secs(20);
/// A proxy's connection may have the calls of several users.
const REMEMBERED_MAX: usize = 16;
const DELAY_MAX: Duration = Duration::from_secs(60);

/// Says which user a client's credential proves: a broker by itself, a coordinator by asking one.
#[tonic::async_trait]
pub trait LoginVerifier: Send + Sync + 'static {
    /// Errors: it cannot be said at present. The client gets that status.
    async fn verify(&self, request: VerifyLoginRequest) -> Result<VerifyLoginResponse, Status>;

    /// The same for calls that began with this credential `age` ago: a challenge that has expired since then ends no stream.
    async fn review(
        &self,
        request: VerifyLoginRequest,
        _age: Duration,
    ) -> Result<VerifyLoginResponse, Status> {
        self.verify(request).await
    }
}

/// What a client logs in by. Without `Debug`: a header may hold a password.
#[derive(Clone, Copy)]
pub(super) enum Credential<T> {
    /// `authorization`.
    Header(T),
    /// Its subject.
    Certificate(T),
    /// Nothing, which is enough if gRPC has no mechanisms.
    Anonymous,
    /// Nothing, where a certificate is the least.
    Missing,
}

impl Credential<&str> {
    pub(super) fn owned(self) -> Credential<String> {
        match self {
            Self::Header(header) => Credential::Header(header.to_owned()),
            Self::Certificate(subject) => Credential::Certificate(subject.to_owned()),
            Self::Anonymous => Credential::Anonymous,
            Self::Missing => Credential::Missing,
        }
    }

    /// For the audit log; never a part of the header itself.
    fn mechanism(self) -> &'static str {
        match self {
            Self::Header(header) => AuthScheme::of(header).map_or("unknown", AuthScheme::mechanism),
            Self::Certificate(_) => "certificate",
            Self::Anonymous | Self::Missing => "none",
        }
    }

    fn is(self, other: &Credential<String>) -> bool {
        match (self, other.as_ref()) {
            (Self::Header(one), Credential::Header(other)) => one.as_bytes().ct_eq(other.as_bytes()).into(),
            (Self::Certificate(one), Credential::Certificate(other)) => one == other,
            (Self::Anonymous, Credential::Anonymous) | (Self::Missing, Credential::Missing) => true,
            _ => false,
        }
    }
}

impl Credential<String> {
    fn as_ref(&self) -> Credential<&str> {
        match self {
            Self::Header(header) => Credential::Header(header),
            Self::Certificate(subject) => Credential::Certificate(subject),
            Self::Anonymous => Credential::Anonymous,
            Self::Missing => Credential::Missing,
        }
    }
}

#[derive(Clone)]
pub(super) struct Login {
    pub(super) user: Arc<str>,
    /// Cancelled when it expires or is revoked.
    pub(super) ended: CancellationToken,
    _reviews: Arc<AbortOnDropHandle<()>>,
}

impl Login {
    fn new(
        user: Arc<str>,
        ends: Option<Instant>,
        revoked: impl Future<Output = ()> + Send + 'static,
    ) -> Self {
        let ended = CancellationToken::new();
        let guard = ended.clone().drop_guard();
        let reviews = tokio::spawn(async move {
            let _guard = guard;
            match ends {
                Some(ends) => drop(tokio::time::timeout_at(ends, revoked).await),
                None => revoked.await,
            }
        });
        Self { user, ended, _reviews: Arc::new(AbortOnDropHandle::new(reviews)) }
    }
}

/// Ends when a header that was good at `since` is refused.
async fn revoked(
    verifier: Arc<dyn LoginVerifier>,
    credential: Credential<String>,
    encrypted: bool,
    since: Instant,
) {
    let Credential::Header(header) = credential else { return std::future::pending().await };
    let credential = Some(verify_login_request::Credential::Authorization(header));
    loop {
        tokio::time::sleep(REVIEW_INTERVAL).await;
        let review = verifier
            .review(VerifyLoginRequest { credential: credential.clone(), encrypted }, since.elapsed());
        if matches!(review.await, Ok(VerifyLoginResponse { outcome: Some(Outcome::Refusal(_)) })) {
            return;
        }
    }
}

pub(super) struct Logins {
    remembered: Mutex<VecDeque<Verified>>,
    /// One verification at a time: a thousand streams that open at once cost one, and guesses come one after the other.
    turn: Semaphore,
    /// The end of the last failure's delay. It is kept here, so that cancelling a call does not shorten it.
    paused_until: Mutex<Option<Instant>>,
}

struct Verified {
    credential: Credential<String>,
    outcome: Result<Login, Status>,
    /// It counts for calls that arrive before this. A failure is told at this time.
    until: Instant,
}

impl Default for Logins {
    fn default() -> Self {
        Self { remembered: Mutex::default(), turn: Semaphore::new(1), paused_until: Mutex::default() }
    }
}

impl fmt::Debug for Logins {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Logins").finish_non_exhaustive()
    }
}

impl Logins {
    /// The login that this credential has, if it was verified lately.
    pub(super) fn known(&self, credential: Credential<&str>, now: Instant) -> Option<Login> {
        self.outcome(credential, now)?.0.ok()
    }

    fn outcome(&self, credential: Credential<&str>, at: Instant) -> Option<(Result<Login, Status>, Instant)> {
        let remembered = self.remembered.lock();
        let verified = remembered.iter().find(|one| at < one.until && credential.is(&one.credential))?;
        let has_ended = verified.outcome.as_ref().is_ok_and(|login| login.ended.is_cancelled());
        (!has_ended).then(|| (verified.outcome.clone(), verified.until))
    }

    /// Errors, after their delay: UNAUTHENTICATED, or the verifier's. `is_refused`: the call ends by an error, which is then audited.
    pub(super) async fn log_in(
        &self,
        credential: Credential<String>,
        verifier: &Arc<dyn LoginVerifier>,
        peer: &Peer,
        is_refused: bool,
    ) -> Result<Login, Status> {
        let arrived = Instant::now();
        let (outcome, until) = match self.outcome(credential.as_ref(), arrived) {
            Some(known) => known,
            None => {
                let _turn = self.turn.acquire().await;
                match self.outcome(credential.as_ref(), arrived) {
                    Some(known) => known,
                    None => self.verify(credential, verifier, peer, is_refused).await,
                }
            }
        };
        if outcome.is_err() && is_refused {
            tokio::time::sleep_until(until).await;
        }
        outcome
    }

    async fn verify(
        &self,
        credential: Credential<String>,
        verifier: &Arc<dyn LoginVerifier>,
        peer: &Peer,
        is_refused: bool,
    ) -> (Result<Login, Status>, Instant) {
        let paused_until = *self.paused_until.lock();
        if let Some(until) = paused_until {
            tokio::time::sleep_until(until).await;
        }
        let (asked, mechanism, host) =
            (Instant::now(), credential.as_ref().mechanism(), Some(peer.address()));
        let encrypted = peer.is_confidential();
        let (outcome, until) = match ask(&**verifier, credential.clone(), encrypted).await {
            Ok(Outcome::Login(login)) => {
                let ends = login.lifetime_ms.and_then(|ms| asked.checked_add(Duration::from_millis(ms)));
                if !matches!(credential, Credential::Anonymous) && !self.has_seen(&credential) {
                    audit::login(&login.user, mechanism, GRPC, host);
                }
                let until = ends.into_iter().fold(asked + REMEMBERED_FOR, Instant::min);
                let revoked = revoked(verifier.clone(), credential.clone(), encrypted, asked);
                (Ok(Login::new(login.user.into(), ends, revoked)), until)
            }
            Ok(Outcome::Refusal(refusal)) => {
                let until = Instant::now() + Duration::from_millis(refusal.delay_ms).min(DELAY_MAX);
                if is_refused {
                    audit::login_failed(refusal.user.as_deref(), mechanism, GRPC, host, &refusal.reason);
                    *self.paused_until.lock() = Some(until);
                }
                (Err(unauthenticated(&refusal.reason)), until)
            }
            // Those that waited meanwhile share it.
            Err(status) => (Err(status), Instant::now()),
        };
        let mut remembered = self.remembered.lock();
        remembered.retain(|one| !credential.as_ref().is(&one.credential));
        remembered.truncate(REMEMBERED_MAX - 1);
        remembered.push_front(Verified { credential, outcome: outcome.clone(), until });
        (outcome, until)
    }

    /// Whether it has logged in on this connection before.
    fn has_seen(&self, credential: &Credential<String>) -> bool {
        self.remembered
            .lock()
            .iter()
            .any(|one| one.outcome.is_ok() && credential.as_ref().is(&one.credential))
    }
}

async fn ask(
    verifier: &dyn LoginVerifier,
    credential: Credential<String>,
    encrypted: bool,
) -> Result<Outcome, Status> {
    use verify_login_request::Credential::{Authorization, CertificateSubject};
    let credential = match credential {
        Credential::Header(header) => Some(Authorization(header)),
        Credential::Certificate(subject) => Some(CertificateSubject(subject)),
        Credential::Anonymous => None,
        Credential::Missing => {
            return Ok(Outcome::Refusal(verify_login_response::Refusal {
                reason: "log in with a client certificate or the authorization header".to_owned(),
                delay_ms: REFUSAL_DELAY.as_millis().try_into().unwrap_or_default(),
                user: None,
            }));
        }
    };
    let response = verifier.verify(VerifyLoginRequest { credential, encrypted }).await?;
    response.outcome.ok_or_else(|| Status::unavailable("the login could not be verified"))
}
