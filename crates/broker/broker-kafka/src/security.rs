//! Who may connect to a Kafka listener.

use std::sync::Arc;

use semel_broker_ops::{
    Cluster, RequestContext,
    authn::{Authenticator, Login, Refused},
};
use semel_env::{Entropy, RealEntropy};
use semel_kafka_gateway::{Identity, LoginPolicy, Rejection, Security, Users, Verification};
use semel_metadata::config::{
    Effective,
    broker::{SASL_ENABLED_MECHANISMS, SSL_CLIENT_AUTH},
};
use semel_node::identity::tls::{self, Speaks, Tls};
use semel_sasl::{Bearer, Credential, Mechanism, Plain};

use crate::users::credential;

/// What a listener asks of clients: a login by one of the authenticator's mechanisms. Where it has none, a client is the user of its
/// certificate, or else anonymous.
#[must_use]
pub fn listener_security(authenticator: Arc<Authenticator>, tls: Option<(Tls, Speaks)>) -> Security {
    Security { tls, users: Some(Arc::new(ListenerUsers(authenticator))) }
}

struct ListenerUsers(Arc<Authenticator>);

impl Users for ListenerUsers {
    fn mechanisms(&self) -> &[Mechanism] {
        &self.0.config().scram
    }

    fn credential(&self, user: &str, mechanism: Mechanism) -> Option<Credential> {
        Some(self.0.credential(user, mechanism))
    }

    fn nonce(&self) -> u128 {
        RealEntropy.uuid().as_u128()
    }

    fn policy(&self) -> LoginPolicy {
        let config = self.0.config();
        LoginPolicy {
            requires_sasl: self.0.has_mechanisms(),
            has_plain: config.has_plain,
            has_oauthbearer: config.has_oauthbearer(),
            failure_delay: config.failure_delay,
            lifetime_max: config.lifetime_max,
        }
    }

    fn verify_password(&self, plain: Plain) -> Verification {
        let authenticator = self.0.clone();
        Box::pin(async move { authenticator.verify_password(plain).await.map(identity).map_err(rejection) })
    }

    fn verify_token(&self, bearer: Bearer) -> Verification {
        let authenticator = self.0.clone();
        Box::pin(async move { authenticator.verify_token(bearer).await.map(identity).map_err(rejection) })
    }

    fn user_of_certificate(&self, subject: &str) -> Result<Arc<str>, Rejection> {
        self.0.user_of_certificate(subject).map_err(rejection)
    }
}

fn identity(Login { user, lifetime, .. }: Login) -> Identity {
    Identity { user, lifetime }
}

fn rejection(refused: Refused) -> Rejection {
    let why = refused.to_string();
    if refused.is_transient() { Rejection::Unavailable(why) } else { Rejection::Denied(why) }
}

/// Client certificates are asked for, and the broker has no TLS.
#[derive(Debug, thiserror::Error)]
#[error("ssl.client.auth needs [tls]")]
pub struct ClientAuthWithoutTls;

/// The security of a lone listener with SCRAM only, by the broker's settings and the process's certificates. See [`listener_security`].
pub fn security(
    settings: &Effective,
    cluster: Arc<Cluster>,
    entropy: Arc<dyn Entropy>,
) -> Result<Security, ClientAuthWithoutTls> {
    let tls = match (tls::own().cloned(), settings.value(SSL_CLIENT_AUTH) == "none") {
        (None, false) => return Err(ClientAuthWithoutTls),
        (None, true) => None,
        (Some(tls), false) => Some((tls, Speaks::ToCertified)),
        (Some(tls), true) => Some((tls, Speaks::ToAnybody)),
    };
    let mechanisms = settings.value(SASL_ENABLED_MECHANISMS);
    if mechanisms.is_empty() {
        return Ok(Security { tls, users: None });
    }
    if tls.is_none() {
        tracing::warn!(
            "SASL is enabled for Kafka clients, but without [tls] the gRPC ports are unauthenticated"
        );
    }
    let mechanisms = mechanisms.iter().filter_map(|name| Mechanism::named(name)).collect();
    Ok(Security { tls, users: Some(Arc::new(Known { mechanisms, cluster, entropy })) })
}

struct Known {
    mechanisms: Vec<Mechanism>,
    cluster: Arc<Cluster>,
    entropy: Arc<dyn Entropy>,
}

impl Users for Known {
    fn mechanisms(&self) -> &[Mechanism] {
        &self.mechanisms
    }

    fn credential(&self, user: &str, mechanism: Mechanism) -> Option<Credential> {
        credential(&self.cluster.image(RequestContext::broker()), user, mechanism)
    }

    fn nonce(&self) -> u128 {
        self.entropy.uuid().as_u128()
    }
}
