//! The listener's source of users: credentials, and the verification of passwords, tokens and certificates.

use std::{future::ready, pin::Pin, sync::Arc, time::Duration};

use semel_sasl::{Bearer, Credential, Mechanism, Plain};

/// Who may connect. With the required methods alone, clients log in once, by SCRAM.
pub trait Users: Send + Sync + 'static {
    /// The mechanisms of SCRAM in `sasl.enabled.mechanisms`.
    fn mechanisms(&self) -> &[Mechanism];

    /// What is kept of a user's password now.
    fn credential(&self, user: &str, mechanism: Mechanism) -> Option<Credential>;

    /// A number that nobody can guess.
    fn nonce(&self) -> u128;

    /// The listener's other settings. Asked for each new connection.
    fn policy(&self) -> LoginPolicy {
        LoginPolicy::default()
    }

    /// Verifies a password of PLAIN.
    fn verify_password(&self, _plain: Plain) -> Verification {
        Box::pin(ready(Err(Rejection::Denied("PLAIN is not enabled".to_owned()))))
    }

    /// Verifies a token of OAUTHBEARER, and the authorization id beside it.
    fn verify_token(&self, _bearer: Bearer) -> Verification {
        Box::pin(ready(Err(Rejection::Denied("OAUTHBEARER is not enabled".to_owned()))))
    }

    /// The user of a verified certificate with this subject (RFC 2253), on a listener without SASL.
    fn user_of_certificate(&self, subject: &str) -> Result<Arc<str>, Rejection> {
        Ok(subject.into())
    }
}

/// How clients of a listener log in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LoginPolicy {
    /// Without SASL a client is the user of its certificate, or else anonymous. Default true.
    pub requires_sasl: bool,
    /// Whether PLAIN is offered; it never is without TLS. Default false.
    pub has_plain: bool,
    /// Whether OAUTHBEARER is offered. Default false.
    pub has_oauthbearer: bool,
    /// How long a client waits to hear that it has failed (`connection.failed.authentication.delay.ms`). Default 100 ms.
    pub failure_delay: Duration,
    /// The longest that a SASL login lasts (`connections.max.reauth.ms`). Default no limit.
    pub lifetime_max: Option<Duration>,
}

impl Default for LoginPolicy {
    fn default() -> Self {
        Self {
            requires_sasl: true,
            has_plain: false,
            has_oauthbearer: false,
            failure_delay: Duration::from_millis(100),
            lifetime_max: None,
        }
    }
}

/// A verification under way. It is polled on a network thread, so it must not hash there, and must end by itself.
pub type Verification = Pin<Box<dyn Future<Output = Result<Identity, Rejection>> + Send>>;

/// A verified user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The name, without `User:`.
    pub user: Arc<str>,
    /// How long the credential still counts, if it expires.
    pub lifetime: Option<Duration>,
}

/// Why a client is not let in. The text goes to the client and the audit log, so it holds no secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    /// Its credentials are wrong: `SASL_AUTHENTICATION_FAILED`.
    #[error("{0}")]
    Denied(String),
    /// They cannot be verified now. The connection is closed without an answer: clients try again after that, and give up after a denial.
    #[error("{0}")]
    Unavailable(String),
}
