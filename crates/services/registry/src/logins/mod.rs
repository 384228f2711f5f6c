//! Who a request comes from. The rules are those of the cluster's gRPC ports.

mod delegated;

use std::{fmt, net::SocketAddr, sync::Arc, time::Duration};

use axum::http::HeaderMap;
use semel_metadata::ClusterImage;
use semel_model::ANONYMOUS;
use semel_node::{
    exposure,
    identity::{
        node::{self, SCHEMA_READER_HEADER, Transport},
        passwords::{PasswordCheck, PasswordVerifier},
    },
    transport::http::{Client, LOGIN_REQUIRED},
};
use semel_runtime::{audit, budget::Principal};
use semel_sasl::{AuthScheme, Authorization, Mechanism};
use semel_schema::subjects::Response;

use self::delegated::{Credential, DelegatedLogins};
use crate::{Encryption, cluster::Cluster};

/// The listener's name in the audit log.
const LISTENER: &str = "REGISTRY";
const FAILURE_DELAY: Duration = Duration::from_millis(100);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Login {
    Node,
    /// A broker that validates records. It may read every schema, and change nothing.
    SchemaReader,
    User(Arc<str>),
}

pub(crate) struct Caller {
    pub(crate) login: Login,
    pub(crate) address: SocketAddr,
}

enum LoginError {
    Refused {
        user: Option<String>,
        reason: String,
    },
    /// The credential could not be checked.
    Unchecked(Response),
}

pub(crate) struct Logins {
    passwords: PasswordVerifier,
    delegated: DelegatedLogins,
    /// Whether client certificates were verified against the nodes' CA.
    has_node_ca: bool,
}

impl Logins {
    pub(crate) fn new(cluster: &Cluster, encryption: &Encryption) -> Self {
        Self {
            passwords: PasswordVerifier::new(&Mechanism::ALL),
            delegated: DelegatedLogins::new(cluster, encryption.certificates().is_some()),
            has_node_ca: matches!(encryption, Encryption::Node),
        }
    }

    pub(crate) async fn authenticate(
        &self,
        image: &ClusterImage,
        client: &Client,
        headers: &HeaderMap,
    ) -> Result<Caller, Response> {
        match self.verify(image, client, headers).await {
            Ok(login) => Ok(Caller { login, address: client.address }),
            Err(LoginError::Unchecked(response)) => Err(response),
            Err(LoginError::Refused { user, reason }) => {
                audit::login_failed(user.as_deref(), "HTTP", LISTENER, Some(client.address), &reason);
                tokio::time::sleep(FAILURE_DELAY).await;
                Err(Response::error(401, 40101, reason))
            }
        }
    }

    async fn verify(
        &self,
        image: &ClusterImage,
        client: &Client,
        headers: &HeaderMap,
    ) -> Result<Login, LoginError> {
        let (identity, address) = (node::own(), client.address);
        let requires_tls = identity.transport() == Transport::Tls;
        if !identity.is_closed() && image.access_control().is_none() {
            if requires_tls && client.peer.certificate_subject().is_none() {
                return Err(refused("this cluster requires a client certificate"));
            }
            return Ok(Login::User(ANONYMOUS.into()));
        }
        // A header that is not text is a wrong one, not an absent one.
        let header = |name: &str| headers.get(name).map(|value| value.to_str().unwrap_or("?"));
        let (node, reader) = (header(semel_sasl::node::HEADER), header(SCHEMA_READER_HEADER));
        let credential = match (
            header("authorization"),
            client.peer.certificate_subject().filter(|subject| !subject.is_empty()),
        ) {
            _ if node.is_some_and(|proof| identity.accepts(proof)) => return Ok(Login::Node),
            (Some(authorization), _) => match AuthScheme::of(authorization) {
                Some(AuthScheme::Basic) => return self.verify_basic(image, authorization, address).await,
                Some(AuthScheme::Bearer) => Credential::Token(authorization.to_owned()),
                _ => return Err(refused(LOGIN_REQUIRED)),
            },
            _ if reader.is_some_and(|proof| identity.accepts_schema_reader(proof)) => {
                return Ok(Login::SchemaReader);
            }
            (None, Some(subject)) if self.has_node_ca && identity.is_node(subject) => return Ok(Login::Node),
            _ if node.or(reader).is_some() => {
                return Err(refused(
                    "the node secret is wrong, or the clocks differ by more than 15 minutes",
                ));
            }
            (None, Some(subject)) => Credential::Certificate(subject.to_owned()),
            (None, None) if requires_tls || exposure::refuses_anonymous(address) => {
                return Err(refused(LOGIN_REQUIRED));
            }
            (None, None) => Credential::None,
        };
        self.delegated.verify(credential, address).await.map(Login::User)
    }

    /// It needs no broker. It needs no TLS either, because the registry's clients cannot use SCRAM instead.
    async fn verify_basic(
        &self,
        image: &ClusterImage,
        header: &str,
        address: SocketAddr,
    ) -> Result<Login, LoginError> {
        let Ok(Authorization::Basic(plain)) = Authorization::parse(header) else {
            return Err(refused("the Authorization header must have USER:PASSWORD in base64"));
        };
        let user = plain.user().to_owned();
        match self.passwords.verify(image, plain).await {
            Ok(PasswordCheck::Cached) => {}
            Ok(PasswordCheck::Verified) => audit::login(&user, "Basic", LISTENER, Some(address)),
            Ok(PasswordCheck::Wrong) => {
                let reason = "invalid user name or password".to_owned();
                return Err(LoginError::Refused { user: Some(user), reason });
            }
            Err(busy) => return Err(LoginError::Unchecked(Response::error(503, 50002, busy.to_string()))),
        }
        Ok(Login::User(user.into()))
    }
}

impl Caller {
    pub(crate) fn principal(&self) -> Principal {
        match &self.login {
            Login::Node | Login::SchemaReader => Principal::Node,
            Login::User(user) => Principal::User(user.clone()),
        }
    }
}

impl fmt::Display for Caller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.login {
            Login::Node | Login::SchemaReader => write!(f, "a node at {}", self.address),
            Login::User(user) => write!(f, "user {user} at {}", self.address),
        }
    }
}

fn refused(reason: &str) -> LoginError {
    LoginError::Refused { user: None, reason: reason.to_owned() }
}
