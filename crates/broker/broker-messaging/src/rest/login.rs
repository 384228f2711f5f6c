//! Who a request comes from. The rules are those of the gRPC port, except that no caller is a node.

use std::{sync::Arc, time::Duration};

use hyper::{HeaderMap, header};
use semel_broker_ops::authn::{Authenticator, Refused};
use semel_model::ANONYMOUS;
use semel_node::{
    identity::node::{self, Transport},
    transport::http::{BASIC_CHALLENGE, Client, LOGIN_REQUIRED},
};
use semel_runtime::audit;
use tokio::time::Instant;

use crate::rest::{Backend, parameters::single_header, problem::Problem};

/// The listener's name in the audit log.
pub(crate) const LISTENER: &str = "REST";
/// How often a read that goes on verifies its password or token again.
const REVIEW_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct Login {
    pub(crate) user: Arc<str>,
    header: Option<VerifiedHeader>,
}

/// Without `Debug`: it may hold a password.
struct VerifiedHeader {
    authenticator: Arc<Authenticator>,
    text: String,
    lifetime: Option<Duration>,
    verified_at: Instant,
    reviewed_at: Instant,
}

/// Whether a caller without any credential is refused.
pub(crate) fn is_required(authenticator: &Authenticator) -> bool {
    node::own().transport() == Transport::Tls || authenticator.has_mechanisms()
}

impl Login {
    pub(crate) async fn of(backend: &Backend, client: &Client, headers: &HeaderMap) -> Result<Self, Problem> {
        let (header, host) = (single_header(headers, "Authorization")?, Some(client.address));
        let reason = match Self::verify(&backend.authenticator, header, client).await {
            Ok(Some(login)) => {
                if *login.user != *ANONYMOUS && client.first_user.get() != Some(&login.user) {
                    client.first_user.get_or_init(|| login.user.clone());
                    audit::login(&login.user, "HTTP", LISTENER, host);
                }
                return Ok(login);
            }
            Ok(None) => LOGIN_REQUIRED.to_owned(),
            Err(why) if why.is_transient() => return Err(Problem::unavailable(why.to_string())),
            Err(why) => why.to_string(),
        };
        audit::login_failed(
            header.and_then(Authenticator::claimed_user).as_deref(),
            "HTTP",
            LISTENER,
            host,
            &reason,
        );
        tokio::time::sleep(backend.failure_delay).await;
        let mut problem = Problem::unauthenticated(reason);
        if client.peer.is_confidential() && backend.authenticator.has_passwords() {
            problem = problem.with_header(header::WWW_AUTHENTICATE, BASIC_CHALLENGE);
        }
        Err(problem)
    }

    /// `None`: a credential is missing.
    async fn verify(
        authenticator: &Arc<Authenticator>,
        header: Option<&str>,
        client: &Client,
    ) -> Result<Option<Self>, Refused> {
        let (is_closed, subject) = (node::own().is_closed(), client.peer.certificate_subject());
        // Where nobody logs in, the header may be meant for a proxy.
        if let Some(text) = header.filter(|_| authenticator.has_mechanisms()) {
            let now = Instant::now();
            let login = authenticator.verify_header(text, client.peer.is_confidential(), None).await?;
            // Without node authentication, the gRPC port admits nobody who has no certificate.
            if !is_closed && node::own().transport() == Transport::Tls && subject.is_none() {
                return Ok(None);
            }
            let header = VerifiedHeader {
                authenticator: authenticator.clone(),
                text: text.to_owned(),
                lifetime: login.lifetime,
                verified_at: now,
                reviewed_at: now,
            };
            return Ok(Some(Self { user: login.user, header: Some(header) }));
        }
        let user = match subject {
            Some(_) if !is_closed => ANONYMOUS.into(),
            Some(subject) if !subject.is_empty() => authenticator.user_of_certificate(subject)?,
            _ if is_required(authenticator) => return Ok(None),
            _ => ANONYMOUS.into(),
        };
        Ok(Some(Self { user, header: None }))
    }

    /// Errors: the login has expired, or its password or signing key is no longer valid.
    pub(crate) async fn review(&mut self) -> Result<(), Problem> {
        let Some(header) = &mut self.header else { return Ok(()) };
        let age = header.verified_at.elapsed();
        let mut has_ended = header.lifetime.is_some_and(|lifetime| age >= lifetime);
        if !has_ended && header.reviewed_at.elapsed() >= REVIEW_INTERVAL {
            // The connection was checked at the login.
            let review = header.authenticator.verify_header(&header.text, true, Some(age)).await;
            has_ended = review.is_err_and(|why| !why.is_transient());
            header.reviewed_at = Instant::now();
        }
        if has_ended { Err(Problem::unauthenticated("the login is no longer valid")) } else { Ok(()) }
    }
}
