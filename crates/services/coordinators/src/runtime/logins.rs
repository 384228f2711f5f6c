//! The logins of a coordinator's gRPC clients, which a broker verifies: only brokers have the mechanisms and their settings.

use std::{
    sync::atomic::{AtomicUsize, Ordering},
    time::Duration,
};

use semel_metadata::ClusterImage;
use semel_node::{identity::tls, transport::grpc::LoginVerifier};
use semel_proto::{
    internal::v1::{
        VerifyLoginRequest, VerifyLoginResponse,
        verify_login_request::Credential,
        verify_login_response::{Outcome, Refusal},
    },
    v1::{Error, ErrorCode},
};
use semel_sasl::AuthScheme;
use tokio::sync::watch;
use tonic::Status;

use crate::runtime::nodes::Nodes;

/// How long one broker may take; it may have to fetch an issuer's keys.
const TIMEOUT: Duration = Duration::from_secs(5);
/// How many brokers are asked about one login.
const ATTEMPTS_MAX: usize = 3;

/// Asks the brokers in turn.
pub struct BrokerLogins {
    image: watch::Receiver<ClusterImage>,
    nodes: Nodes,
    /// Brokers take turns.
    turn: AtomicUsize,
}

impl BrokerLogins {
    /// For the brokers in `image`.
    #[must_use]
    pub const fn new(image: watch::Receiver<ClusterImage>, nodes: Nodes) -> Self {
        Self { image, nodes, turn: AtomicUsize::new(0) }
    }
}

#[tonic::async_trait]
impl LoginVerifier for BrokerLogins {
    async fn verify(&self, request: VerifyLoginRequest) -> Result<VerifyLoginResponse, Status> {
        if has_password(&request) && tls::for_calls().is_none() {
            let reason = "PLAIN needs TLS, between the nodes too".to_owned();
            return Ok(VerifyLoginResponse {
                outcome: Some(Outcome::Refusal(Refusal { reason, ..Refusal::default() })),
            });
        }
        let image = self.image.borrow().clone();
        let mut brokers: Vec<_> = image.connected_brokers().map(|one| one.id).collect();
        let first = self.turn.fetch_add(1, Ordering::Relaxed).checked_rem(brokers.len()).unwrap_or(0);
        brokers.rotate_left(first);
        for broker in brokers.into_iter().take(ATTEMPTS_MAX) {
            let Ok(mut client) = self.nodes.logins(&image, broker) else { continue };
            match tokio::time::timeout(TIMEOUT, client.verify_login(request.clone())).await {
                Ok(Ok(response)) => return Ok(response.into_inner()),
                Ok(Err(status)) => {
                    tracing::info!(%broker, error = %Error::from_status(&status), "a broker cannot verify a login")
                }
                Err(_) => tracing::info!(%broker, "a broker has not verified a login in time"),
            }
        }
        Err(Error::new(ErrorCode::CoordinatorNotAvailable, "no broker is available to verify the login")
            .into_status())
    }
}

fn has_password(request: &VerifyLoginRequest) -> bool {
    let Some(Credential::Authorization(header)) = &request.credential else { return false };
    AuthScheme::of(header) == Some(AuthScheme::Basic)
}
