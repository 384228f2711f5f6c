//! Who a connection is, by SASL (KIP-43, KIP-152). Without I/O.
//!
//! Where a listener asks for it, nothing but ApiVersions passes before the client has proved who it is, and it has one attempt.

use std::sync::Arc;

use semel_kafka_wire::{
    ApiKey, ErrorCode, KString, Response,
    messages::{SaslAuthenticateResponse, SaslHandshakeResponse},
};
use semel_model::ANONYMOUS;
use semel_sasl::{Challenge, Credential, Denied, Greeting, Mechanism};

/// Who may connect.
pub trait Users: Send + Sync + 'static {
    /// `sasl.enabled.mechanisms`.
    fn mechanisms(&self) -> &[Mechanism];

    /// What is kept of a user's password now.
    fn credential(&self, user: &str, mechanism: Mechanism) -> Option<Credential>;

    /// A number that nobody can guess.
    fn nonce(&self) -> u128;
}

/// How far a connection has come.
pub(crate) enum Gate {
    Handshake(Arc<dyn Users>),
    Greeting(Arc<dyn Users>, Mechanism),
    /// With who it says it is.
    Proof(String, Box<Challenge>),
    /// To this user.
    Open(Arc<str>),
    /// For good, with the reason for the log.
    Shut(String),
}

impl Gate {
    pub(crate) fn new(users: Option<Arc<dyn Users>>) -> Self {
        users.map_or_else(|| Self::Open(ANONYMOUS.into()), Self::Handshake)
    }

    pub(crate) const fn is_open(&self) -> bool {
        matches!(self, Self::Open(_))
    }

    /// Whether such a request may be looked at.
    pub(crate) fn admits(&self, key: ApiKey) -> bool {
        match self {
            Self::Open(_) => true,
            Self::Handshake(_) => matches!(key, ApiKey::ApiVersions | ApiKey::SaslHandshake),
            Self::Greeting(..) | Self::Proof(..) => key == ApiKey::SaslAuthenticate,
            Self::Shut(_) => false,
        }
    }

    pub(crate) fn handshake(&mut self, wanted: &str, version: i16) -> Response {
        let Self::Handshake(users) = self else {
            return SaslHandshakeResponse { error_code: ErrorCode::IllegalSaslState, mechanisms: Vec::new() }
                .into();
        };
        let mechanisms = users.mechanisms().iter().map(|one| KString::from_static(one.name())).collect();
        let (error_code, next) = match users.mechanisms().iter().find(|one| one.name() == wanted) {
            // Its tokens would come without frames of the protocol. It is advertised since librdkafka looks for it.
            _ if version == 0 => {
                (ErrorCode::UnsupportedVersion, Self::Shut("SaslHandshake of before Kafka 1.0".to_owned()))
            }
            None => (ErrorCode::UnsupportedSaslMechanism, Self::Shut(format!("no mechanism {wanted:?}"))),
            Some(mechanism) => (ErrorCode::None, Self::Greeting(users.clone(), *mechanism)),
        };
        *self = next;
        SaslHandshakeResponse { error_code, mechanisms }.into()
    }

    pub(crate) fn authenticate(&mut self, message: &[u8]) -> Response {
        let refused = |error_code, why: String| {
            SaslAuthenticateResponse { error_code, error_message: Some(why.into()), ..Default::default() }
                .into()
        };
        let mut who = String::new();
        let step = match std::mem::replace(self, Self::Shut(String::new())) {
            Self::Greeting(users, mechanism) => Greeting::parse(message).and_then(|greeting| {
                who = greeting.user().to_owned();
                let credential = users.credential(&who, mechanism).ok_or(Denied::Credentials)?;
                let (challenge, answer) = greeting.challenge(credential, &format!("{:032x}", users.nonce()));
                Ok((Self::Proof(who.clone(), Box::new(challenge)), answer))
            }),
            Self::Proof(user, challenge) => {
                who = user;
                challenge.check(message).map(|answer| (Self::Open(who.as_str().into()), answer))
            }
            other @ (Self::Handshake(_) | Self::Open(_) | Self::Shut(_)) => {
                *self = other;
                return refused(ErrorCode::IllegalSaslState, "no authentication is under way".to_owned());
            }
        };
        match step {
            Ok((next, answer)) => {
                *self = next;
                SaslAuthenticateResponse {
                    auth_bytes: answer.into(),
                    error_message: None,
                    ..Default::default()
                }
                .into()
            }
            Err(denied) => {
                *self = Self::Shut(format!("{denied}, user {who:?}"));
                refused(ErrorCode::SaslAuthenticationFailed, format!("authentication failed: {denied}"))
            }
        }
    }
}
