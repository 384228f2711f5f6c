//! The user of a connection, by SASL (KIP-43, KIP-152) or by its certificate, and the renewal of its login (KIP-368).
//!
//! Where a listener asks for SASL, nothing but ApiVersions passes before the client has proved who it is, and it has one attempt. A login
//! that has a lifetime may be repeated at any time, by the same mechanism and user. Requests pass while it lasts, also between the steps of
//! its renewal; those that have passed are answered whatever becomes of it.

use std::{
    fmt::Display,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use semel_kafka_wire::{
    ApiKey, ErrorCode, KString, Response,
    messages::{SaslAuthenticateResponse, SaslHandshakeResponse},
};
use semel_model::ANONYMOUS;
use semel_runtime::{audit, metrics::IntCounterVec};
use semel_sasl::{Bearer, Challenge, Denied, Greeting, Mechanism, Plain};
use tokio::time::{Instant, Sleep};

use crate::{
    backend::ConnectionInfo,
    gateway::Security,
    users::{Identity, LoginPolicy, Rejection, Users, Verification},
};

/// The largest frame before a login, in bytes; a bearer token gets its own room on top.
const FRAME_BYTES_MAX: usize = 8 << 10;
/// Clients turn a lifetime into nanoseconds, which one of centuries overflows.
const LIFETIME_MAX: Duration = Duration::from_secs(365 * 24 * 60 * 60);
/// How often a connection looks whether its user still has the password that it has logged in with.
const REVIEW_INTERVAL: Duration = Duration::from_secs(20);
/// In place of a mechanism's name, in the audit log and the metric.
const CERTIFICATE: &str = "certificate";
const UNSUPPORTED: &str = "unsupported";

/// The logins of one connection.
pub(crate) struct Gate {
    users: Option<Arc<dyn Users>>,
    policy: LoginPolicy,
    info: Arc<ConnectionInfo>,
    logins: IntCounterVec,
    session: Session,
    step: Step,
    /// The last handshake was of version 0: tokens travel without Kafka's headers.
    is_raw: bool,
    pending: Option<Pending>,
    /// The stored keys that the login under way is checked against.
    claimed: Keys,
    /// Those of the last login by a password, and its next review.
    password: Option<(Keys, Pin<Box<Sleep>>)>,
}

type Keys = Vec<(Mechanism, Option<String>)>;

fn stored(users: &dyn Users, user: &str, mechanism: Mechanism) -> Option<String> {
    users.credential(user, mechanism).map(|credential| credential.stored())
}

/// The answer to a step of SASL.
pub(crate) enum Output {
    Response(Box<Response>),
    /// After a handshake of version 0.
    Token(Bytes),
    /// The connection closes without one.
    Nothing,
}

enum Session {
    AwaitsFirst,
    /// Without SASL, or by a login without an end.
    Lasting(Arc<str>),
    Expiring {
        user: Arc<str>,
        method: Method,
        ends: Instant,
    },
    /// A login has failed.
    Revoked,
}

/// The message of SASL that is due.
enum Step {
    Handshake,
    First(Method),
    /// With who the client says it is.
    Proof(Mechanism, String, Box<Challenge>),
    /// Of a rejected token, with the reason that the client is then told.
    Acknowledgement(String),
    /// None ever, with the reason for the log.
    Shut(String),
}

enum Pending {
    Ready(Output),
    Delayed(Pin<Box<Sleep>>, Output),
    /// With who the client says it is, if it does.
    Verifying(Verification, Method, Option<String>),
}

/// A mechanism of SASL.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Method {
    Scram(Mechanism),
    Plain,
    OAuthBearer,
}

impl Method {
    const fn name(self) -> &'static str {
        match self {
            Self::Scram(mechanism) => mechanism.name(),
            Self::Plain => Plain::NAME,
            Self::OAuthBearer => Bearer::NAME,
        }
    }
}

impl Gate {
    pub(crate) fn new(security: &Security, info: Arc<ConnectionInfo>, logins: IntCounterVec) -> Self {
        let users = security.users.clone();
        let mut policy = users.as_ref().map(|users| users.policy()).unwrap_or_default();
        policy.requires_sasl &= users.is_some();
        policy.has_plain &= security.tls.is_some();
        let session =
            if policy.requires_sasl { Session::AwaitsFirst } else { Session::Lasting(ANONYMOUS.into()) };
        Self {
            users,
            policy,
            info,
            logins,
            session,
            step: Step::Handshake,
            is_raw: false,
            pending: None,
            claimed: Vec::new(),
            password: None,
        }
    }

    /// Errors: the reason to close, once the user is deleted or has another password.
    pub(crate) fn poll_review(&mut self, cx: &mut Context<'_>) -> Result<(), String> {
        while let (Some((keys, review)), Some(users)) = (&mut self.password, &self.users)
            && let Session::Lasting(user) | Session::Expiring { user, .. } = &self.session
            && review.as_mut().poll(cx).is_ready()
        {
            if keys.iter().any(|(mechanism, keys)| stored(&**users, user, *mechanism) != *keys) {
                return Err(format!("the password of {user:?} was changed or deleted"));
            }
            review.as_mut().reset(Instant::now() + REVIEW_INTERVAL);
        }
        Ok(())
    }

    pub(crate) const fn awaits_first_login(&self) -> bool {
        matches!(self.session, Session::AwaitsFirst)
    }

    /// Whether [`poll`](Self::poll) owes an answer. No further frame may be looked at before it.
    pub(crate) const fn is_pending(&self) -> bool {
        self.pending.is_some()
    }

    /// Whether the next frame is a bare token.
    pub(crate) const fn expects_token(&self) -> bool {
        self.is_raw && self.is_exchanging()
    }

    pub(crate) const fn user(&self) -> Option<&Arc<str>> {
        match &self.session {
            Session::Lasting(user) | Session::Expiring { user, .. } => Some(user),
            Session::AwaitsFirst | Session::Revoked => None,
        }
    }

    /// The bound on the next frame, in bytes, while the client is nobody.
    pub(crate) fn frame_bytes_max(&self) -> Option<usize> {
        let token = if matches!(self.step, Step::First(Method::OAuthBearer)) { Bearer::BYTES_MAX } else { 0 };
        self.user().is_none().then_some(FRAME_BYTES_MAX + token)
    }

    /// Why the connection must end, once it must.
    pub(crate) fn why_shut(&self) -> Option<&str> {
        if let Step::Shut(why) = &self.step { Some(why) } else { None }
    }

    /// Takes the user from the client's certificate, on a listener without SASL. Errors: the reason to close.
    pub(crate) fn certify(&mut self, subject: impl FnOnce() -> Option<String>) -> Result<(), String> {
        let Some(users) = self.users.as_ref().filter(|_| !self.policy.requires_sasl) else { return Ok(()) };
        let Some(subject) = subject() else { return Ok(()) };
        let user = users.user_of_certificate(&subject).map_err(|rejection| {
            self.record_failure(Some(&subject), CERTIFICATE, &rejection);
            rejection.to_string()
        })?;
        self.record_login(&user, CERTIFICATE);
        self.session = Session::Lasting(user);
        Ok(())
    }

    /// Whether such a request may be looked at. Errors: the reason to close.
    pub(crate) fn admit(&self, key: ApiKey, now: Instant) -> Result<(), String> {
        match (&self.session, &self.step, key) {
            (_, Step::Shut(why), _) => Err(why.clone()),
            (_, Step::Handshake, ApiKey::SaslHandshake) => Ok(()),
            (_, _, ApiKey::SaslHandshake) => Err("SaslHandshake arrived in the middle of a login".to_owned()),
            (_, _, ApiKey::SaslAuthenticate) if self.is_exchanging() => Ok(()),
            (Session::Lasting(_), ..) | (Session::AwaitsFirst, Step::Handshake, ApiKey::ApiVersions) => {
                Ok(())
            }
            (Session::Expiring { ends, .. }, ..) if now < *ends => Ok(()),
            (Session::Expiring { user, .. }, ..) => {
                Err(format!("{key} arrived after the login of {user:?} had expired"))
            }
            (Session::AwaitsFirst | Session::Revoked, ..) => {
                Err(format!("{key} arrived before SASL authentication completed"))
            }
        }
    }

    /// Begins to answer SaslHandshake.
    pub(crate) fn handshake(&mut self, wanted: &str, version: i16) {
        let offered = self.offered();
        let mechanisms = offered.iter().map(|method| KString::from_static(method.name())).collect();
        let answer =
            |error_code| Output::Response(Box::new(SaslHandshakeResponse { error_code, mechanisms }.into()));
        if matches!(self.session, Session::Lasting(_)) {
            self.pending = Some(Pending::Ready(answer(ErrorCode::IllegalSaslState)));
        } else if let Some(method) = offered.into_iter().find(|method| method.name() == wanted) {
            (self.step, self.is_raw) = (Step::First(method), version == 0);
            self.pending = Some(Pending::Ready(answer(ErrorCode::None)));
        } else {
            let why = format!("no mechanism {:?}", &wanted[..wanted.floor_char_boundary(64)]);
            self.record_failure(
                self.user().map(|user| &**user),
                UNSUPPORTED,
                &Rejection::Denied(why.clone()),
            );
            self.revoke(Step::Shut(why), answer(ErrorCode::UnsupportedSaslMechanism));
        }
    }

    /// Begins to answer SaslAuthenticate, or a bare token.
    pub(crate) fn authenticate(&mut self, message: &[u8]) {
        match (std::mem::replace(&mut self.step, Step::Handshake), self.users.clone()) {
            (Step::First(Method::Scram(mechanism)), Some(users)) => {
                self.challenge(&*users, mechanism, message)
            }
            (Step::First(method @ Method::Plain), Some(users)) => match Plain::parse(message) {
                Ok(plain) => {
                    self.claimed = Mechanism::ALL.map(|one| (one, stored(&*users, plain.user(), one))).into();
                    let claimed = Some(plain.user().to_owned());
                    self.pending = Some(Pending::Verifying(users.verify_password(plain), method, claimed));
                }
                Err(invalid) => self.deny(method, None, invalid),
            },
            (Step::First(method @ Method::OAuthBearer), Some(users)) => match Bearer::parse(message) {
                Ok(bearer) => {
                    self.pending = Some(Pending::Verifying(users.verify_token(bearer), method, None))
                }
                Err(invalid) => self.deny(method, None, invalid),
            },
            (Step::Proof(mechanism, user, challenge), _) => match challenge.check(message) {
                Ok(signature) => {
                    let identity = Identity { user: user.into(), lifetime: None };
                    self.accept(Method::Scram(mechanism), identity, signature.into());
                }
                Err(denied) => self.deny(Method::Scram(mechanism), Some(&user), denied),
            },
            (Step::Acknowledgement(why), _) => {
                self.pending = Some(Pending::Ready(self.failure(&why)));
                self.step = Step::Shut(why);
            }
            (other @ (Step::Handshake | Step::First(_) | Step::Shut(_)), _) => {
                self.step = other;
                let output =
                    error(ErrorCode::IllegalSaslState, "no authentication is in progress".to_owned());
                self.pending = Some(Pending::Ready(output));
            }
        }
    }

    /// The answer to the step that was begun, once it may leave.
    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) -> Option<Output> {
        if let Pending::Verifying(verification, method, claimed) = self.pending.as_mut()? {
            let Poll::Ready(verdict) = verification.as_mut().poll(cx) else { return None };
            let (method, claimed) = (*method, claimed.take());
            match verdict {
                Ok(identity) => self.accept(method, identity, Bytes::new()),
                Err(rejection) => self.reject(method, claimed.as_deref(), &rejection),
            }
        }
        if let Some(Pending::Delayed(delay, _)) = &mut self.pending
            && delay.as_mut().poll(cx).is_pending()
        {
            return None;
        }
        match self.pending.take()? {
            Pending::Ready(output) | Pending::Delayed(_, output) => Some(output),
            Pending::Verifying(..) => unreachable!("a verdict replaces its verification"),
        }
    }

    const fn is_exchanging(&self) -> bool {
        matches!(self.step, Step::First(_) | Step::Proof(..) | Step::Acknowledgement(_))
    }

    fn offered(&self) -> Vec<Method> {
        match (&self.session, &self.users) {
            (Session::AwaitsFirst, Some(users)) => {
                let scram = users.mechanisms().iter().copied().map(Method::Scram);
                scram
                    .chain(self.policy.has_plain.then_some(Method::Plain))
                    .chain(self.policy.has_oauthbearer.then_some(Method::OAuthBearer))
                    .collect()
            }
            (Session::Expiring { method, .. }, _) => vec![*method],
            (Session::AwaitsFirst | Session::Lasting(_) | Session::Revoked, _) => Vec::new(),
        }
    }

    fn challenge(&mut self, users: &dyn Users, mechanism: Mechanism, message: &[u8]) {
        let greeting = match Greeting::parse(message) {
            Ok(greeting) => greeting,
            Err(denied) => return self.deny(Method::Scram(mechanism), None, denied),
        };
        let user = greeting.user().to_owned();
        let Some(credential) = users.credential(&user, mechanism) else {
            return self.deny(Method::Scram(mechanism), Some(&user), Denied::Credentials);
        };
        self.claimed = vec![(mechanism, Some(credential.stored()))];
        let (challenge, answer) = greeting.challenge(credential, &format!("{:032x}", users.nonce()));
        self.step = Step::Proof(mechanism, user, Box::new(challenge));
        self.pending = Some(Pending::Ready(self.token(answer.into(), None)));
    }

    fn accept(&mut self, method: Method, Identity { user, lifetime }: Identity, token: Bytes) {
        if self.user().is_some_and(|before| *before != user) {
            return self.deny(method, Some(&user), "a connection cannot change its user");
        }
        self.record_login(&user, method.name());
        let keys = std::mem::take(&mut self.claimed);
        self.password = (!keys.is_empty()).then(|| (keys, Box::pin(tokio::time::sleep(REVIEW_INTERVAL))));
        // To a client, 0 ms means for ever.
        let lifetime = lifetime.into_iter().chain(self.policy.lifetime_max).min();
        let lifetime = lifetime.map(|lifetime| lifetime.clamp(Duration::from_millis(1), LIFETIME_MAX));
        self.session = match lifetime {
            Some(lifetime) => Session::Expiring { user, method, ends: Instant::now() + lifetime },
            None => Session::Lasting(user),
        };
        self.pending = Some(Pending::Ready(self.token(token, lifetime)));
    }

    fn deny(&mut self, method: Method, claimed: Option<&str>, why: impl Display) {
        self.reject(method, claimed, &Rejection::Denied(why.to_string()));
    }

    fn reject(&mut self, method: Method, claimed: Option<&str>, rejection: &Rejection) {
        self.record_failure(claimed, method.name(), rejection);
        match rejection {
            Rejection::Unavailable(why) => self.revoke(Step::Shut(why.clone()), Output::Nothing),
            // After version 0, kafka-python would take the rejection for a success.
            Rejection::Denied(why) if method == Method::OAuthBearer && !self.is_raw => {
                let output = self.token(Bearer::REJECTION.into(), None);
                self.revoke(Step::Acknowledgement(why.clone()), output);
            }
            Rejection::Denied(why) => self.revoke(Step::Shut(why.clone()), self.failure(why)),
        }
    }

    /// Ends whatever login there was. The client hears of it late, so that it does not spin.
    fn revoke(&mut self, step: Step, output: Output) {
        // One that never logged in stays under the bounds of such clients.
        if !self.awaits_first_login() {
            self.session = Session::Revoked;
        }
        self.step = step;
        self.pending =
            Some(Pending::Delayed(Box::pin(tokio::time::sleep(self.policy.failure_delay)), output));
    }

    fn token(&self, auth_bytes: Bytes, lifetime: Option<Duration>) -> Output {
        if self.is_raw {
            return Output::Token(auth_bytes);
        }
        let session_lifetime_ms = lifetime.map_or(0, |lifetime| lifetime.as_millis() as i64);
        let (error_code, error_message) = (ErrorCode::None, None);
        let response =
            SaslAuthenticateResponse { error_code, error_message, auth_bytes, session_lifetime_ms };
        Output::Response(Box::new(response.into()))
    }

    /// Bare tokens have no way to tell of one.
    fn failure(&self, why: &str) -> Output {
        if self.is_raw {
            return Output::Nothing;
        }
        error(ErrorCode::SaslAuthenticationFailed, format!("authentication failed: {why}"))
    }

    fn record_login(&self, user: &str, mechanism: &'static str) {
        self.logins.with_label_values(&[&*self.info.listener, mechanism, "accepted"]).inc();
        audit::login(user, mechanism, &self.info.listener, Some(self.info.peer));
    }

    fn record_failure(&self, claimed: Option<&str>, mechanism: &'static str, rejection: &Rejection) {
        let result = match rejection {
            Rejection::Denied(_) => "denied",
            Rejection::Unavailable(_) => "unavailable",
        };
        self.logins.with_label_values(&[&*self.info.listener, mechanism, result]).inc();
        audit::login_failed(claimed, mechanism, &self.info.listener, Some(self.info.peer), rejection);
    }
}

fn error(error_code: ErrorCode, message: String) -> Output {
    let response =
        SaslAuthenticateResponse { error_code, error_message: Some(message.into()), ..Default::default() };
    Output::Response(Box::new(response.into()))
}
