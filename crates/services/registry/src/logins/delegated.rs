//! Logins that a broker verifies, because only brokers have the issuer's keys, the mapping rules and the list of mechanisms.

use std::{collections::BTreeMap, net::SocketAddr, sync::Arc, time::Duration};

use parking_lot::Mutex;
use semel_coordinators::runtime::logins::BrokerLogins;
use semel_node::transport::grpc::LoginVerifier as _;
use semel_proto::internal::v1::{VerifyLoginRequest, verify_login_request, verify_login_response::Outcome};
use semel_runtime::audit;
use semel_schema::subjects::Response;
use tokio::time::{Instant, timeout};

use super::{LISTENER, LOGIN_REQUIRED, LoginError, refused};
use crate::cluster::Cluster;

/// How long a login is accepted before a broker is asked again.
const REVIEW_INTERVAL: Duration = Duration::from_secs(5);
/// If no broker responds to that in this time, the login stays valid until it expires.
const REVIEW_TIMEOUT: Duration = Duration::from_secs(1);
const ACCEPTED_MAX: usize = 1024;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Credential {
    None,
    /// The whole `Authorization` header.
    Token(String),
    /// The subject.
    Certificate(String),
}

#[derive(Clone)]
struct Accepted {
    user: Arc<str>,
    verified_at: Instant,
    lifetime: Duration,
}

pub(super) struct DelegatedLogins {
    brokers: BrokerLogins,
    is_encrypted: bool,
    accepted: Mutex<BTreeMap<Credential, Accepted>>,
}

impl DelegatedLogins {
    pub(super) fn new(cluster: &Cluster, is_encrypted: bool) -> Self {
        Self {
            brokers: BrokerLogins::new(cluster.subscribe(), cluster.nodes.clone()),
            is_encrypted,
            accepted: Mutex::default(),
        }
    }

    /// Returns the user.
    pub(super) async fn verify(
        &self,
        credential: Credential,
        address: SocketAddr,
    ) -> Result<Arc<str>, LoginError> {
        let known = self
            .accepted
            .lock()
            .get(&credential)
            .filter(|known| known.verified_at.elapsed() < known.lifetime)
            .cloned();
        let Some(known) = known else {
            let user = self.ask_broker(&credential).await?;
            match credential {
                Credential::None => {}
                Credential::Token(_) => audit::login(&user, "Bearer", LISTENER, Some(address)),
                Credential::Certificate(_) => audit::login(&user, "certificate", LISTENER, Some(address)),
            }
            return Ok(user);
        };
        if known.verified_at.elapsed() < REVIEW_INTERVAL {
            return Ok(known.user);
        }
        match timeout(REVIEW_TIMEOUT, self.ask_broker(&credential)).await {
            Err(_) | Ok(Err(LoginError::Unchecked(_))) => Ok(known.user),
            Ok(verdict) => verdict,
        }
    }

    async fn ask_broker(&self, credential: &Credential) -> Result<Arc<str>, LoginError> {
        let sent = match credential.clone() {
            Credential::None => None,
            Credential::Token(header) => Some(verify_login_request::Credential::Authorization(header)),
            Credential::Certificate(subject) => {
                Some(verify_login_request::Credential::CertificateSubject(subject))
            }
        };
        let verified_at = Instant::now();
        let response =
            self.brokers.verify(VerifyLoginRequest { credential: sent, encrypted: self.is_encrypted }).await;
        let Some(outcome) = response.ok().and_then(|response| response.outcome) else {
            return Err(LoginError::Unchecked(Response::error(
                503,
                50001,
                "no broker is available to verify the login",
            )));
        };
        let mut accepted = self.accepted.lock();
        accepted.remove(credential);
        let login = match outcome {
            Outcome::Login(login) => login,
            Outcome::Refusal(_) if *credential == Credential::None => return Err(refused(LOGIN_REQUIRED)),
            Outcome::Refusal(refusal) => return Err(refused(&refusal.reason)),
        };
        if accepted.len() >= ACCEPTED_MAX {
            let oldest = accepted.values().map(|known| known.verified_at).min();
            accepted.retain(|_, known| Some(known.verified_at) != oldest);
        }
        let (user, lifetime) =
            (Arc::<str>::from(login.user), login.lifetime_ms.map_or(Duration::MAX, Duration::from_millis));
        accepted.insert(credential.clone(), Accepted { user: user.clone(), verified_at, lifetime });
        Ok(user)
    }
}
