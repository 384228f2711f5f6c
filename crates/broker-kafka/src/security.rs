//! Who may connect to the Kafka listener.

use std::sync::Arc;

use semel_broker_ops::{Cluster, RequestContext};
use semel_env::Entropy;
use semel_kafka_gateway::{Security, Users};
use semel_metadata::config::{
    Effective,
    broker::{SASL_ENABLED_MECHANISMS, SSL_CLIENT_AUTH},
};
use semel_sasl::{Credential, Mechanism};
use semel_service::tls::{self, Speaks};

use crate::users::credential;

/// Client certificates are asked for, and the broker has no TLS.
#[derive(Debug, thiserror::Error)]
#[error("ssl.client.auth needs [tls]")]
pub struct ClientAuthWithoutTls;

/// What the Kafka listener asks of clients, by the broker's settings and the process's certificates.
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
