//! Who a request comes from. The rules are those of the cluster's gRPC ports.

mod delegated;
mod passwords;

use std::{fmt, net::SocketAddr, sync::Arc, time::Duration};

use hyper::HeaderMap;
use semel_budget::Principal;
use semel_identity::node::{self, SCHEMA_READER_HEADER, Transport};
use semel_metadata::ClusterImage;
use semel_model::ANONYMOUS;
use semel_runtime::audit;
use semel_subjects::Response;

use self::{
    delegated::{Credential, DelegatedLogins},
    passwords::Passwords,
};
use crate::{Encryption, cluster::Cluster};

/// The listener's name in the audit log.
const LISTENER: &str = "REGISTRY";
const FAILURE_DELAY: Duration = Duration::from_millis(100);
const LOGIN_REQUIRED: &str = "log in with HTTP Basic authentication, a bearer token or a client certificate";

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

/// What a request and its connection have presented.
pub(crate) struct Presented<'a> {
    pub(crate) headers: &'a HeaderMap,
    pub(crate) certificate_subject: Option<&'a str>,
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
    passwords: Passwords,
    delegated: DelegatedLogins,
    /// Whether client certificates were verified against the nodes' CA.
    has_node_ca: bool,
}

impl Logins {
    pub(crate) fn new(cluster: &Cluster, encryption: &Encryption) -> Self {
        Self {
            passwords: Passwords::new(),
            delegated: DelegatedLogins::new(cluster, encryption.certificates().is_some()),
            has_node_ca: matches!(encryption, Encryption::Node),
        }
    }

    pub(crate) async fn authenticate(
        &self,
        image: &ClusterImage,
        presented: &Presented<'_>,
    ) -> Result<Caller, Response> {
        match self.verify(image, presented).await {
            Ok(login) => Ok(Caller { login, address: presented.address }),
            Err(LoginError::Unchecked(response)) => Err(response),
            Err(LoginError::Refused { user, reason }) => {
                audit::login_failed(user.as_deref(), "HTTP", LISTENER, Some(presented.address), &reason);
                tokio::time::sleep(FAILURE_DELAY).await;
                Err(Response::error(401, 40101, reason))
            }
        }
    }

    async fn verify(&self, image: &ClusterImage, presented: &Presented<'_>) -> Result<Login, LoginError> {
        let (identity, address) = (node::own(), presented.address);
        let requires_tls = identity.transport() == Transport::Tls;
        if !identity.is_closed() && image.access_control().is_none() {
            if requires_tls && presented.certificate_subject.is_none() {
                return Err(refused("this cluster requires a client certificate"));
            }
            return Ok(Login::User(ANONYMOUS.into()));
        }
        // A header that is not text is a wrong one, not an absent one.
        let header = |name: &str| presented.headers.get(name).map(|value| value.to_str().unwrap_or("?"));
        let (node, reader) = (header(semel_sasl::node::HEADER), header(SCHEMA_READER_HEADER));
        let credential = match (
            header("authorization"),
            presented.certificate_subject.filter(|subject| !subject.is_empty()),
        ) {
            _ if node.is_some_and(|proof| identity.accepts(proof)) => return Ok(Login::Node),
            (Some(authorization), _) => match authorization.split_once(' ') {
                Some((scheme, encoded)) if scheme.eq_ignore_ascii_case("Basic") => {
                    return self.passwords.verify(image, encoded, address).await.map(Login::User);
                }
                Some((scheme, _)) if scheme.eq_ignore_ascii_case("Bearer") => {
                    Credential::Token(authorization.to_owned())
                }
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
            (None, None) if requires_tls => return Err(refused(LOGIN_REQUIRED)),
            (None, None) => Credential::None,
        };
        self.delegated.verify(credential, address).await.map(Login::User)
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
