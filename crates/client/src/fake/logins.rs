//! The fake brokers' logins: a test decides which calls pass.

use std::sync::Arc;

use semel_proto::v1::{self, authentication_service_server::AuthenticationService};
use semel_sasl::{Credential, Greeting, Mechanism};
use tonic::{Request, Response, Status, metadata::MetadataMap, service::Interceptor};

use super::{FakeCluster, Node, Shared};

type Guard = dyn Fn(&str, &MetadataMap) -> Result<(), Status> + Send + Sync;

#[derive(Default)]
pub(super) struct Logins {
    guard: Option<Arc<Guard>>,
    challenges: usize,
}

/// Shows the calls of one service to the guard.
#[derive(Clone)]
pub(super) struct Guarded(pub(super) &'static str, pub(super) Shared);

impl FakeCluster {
    /// `guard` may refuse a call by its service (`log`, `admin`, `group`, `transaction`, `cluster`) and its headers.
    pub fn guard(&self, guard: impl Fn(&str, &MetadataMap) -> Result<(), Status> + Send + Sync + 'static) {
        self.shared.lock().logins.guard = Some(Arc::new(guard));
    }

    /// How many SCRAM exchanges were begun.
    pub fn challenges(&self) -> usize {
        self.shared.lock().logins.challenges
    }
}

impl Interceptor for Guarded {
    fn call(&mut self, request: Request<()>) -> Result<Request<()>, Status> {
        let guard = self.1.lock().logins.guard.clone();
        guard.map_or(Ok(()), |guard| guard(self.0, request.metadata())).map(|()| request)
    }
}

#[tonic::async_trait]
impl AuthenticationService for Node {
    async fn challenge(
        &self,
        request: Request<v1::ChallengeRequest>,
    ) -> Result<Response<v1::ChallengeResponse>, Status> {
        self.up()?;
        let v1::ChallengeRequest { mechanism, client_first } = request.into_inner();
        let mechanism =
            Mechanism::named(&mechanism).ok_or_else(|| Status::invalid_argument("no such mechanism"))?;
        let greeting =
            Greeting::parse(&client_first).map_err(|error| Status::invalid_argument(error.to_string()))?;
        let credential = Credential::of_salted(mechanism, b"salted", b"salt", 4096).expect("a credential");
        let logins = &mut self.shared.lock().logins;
        logins.challenges += 1;
        Ok(Response::new(v1::ChallengeResponse {
            server_first: greeting.challenge(credential, &logins.challenges.to_string()).1.into(),
            lifetime_ms: 3_600_000,
        }))
    }

    async fn who_am_i(&self, _: Request<v1::WhoAmIRequest>) -> Result<Response<v1::WhoAmIResponse>, Status> {
        Ok(Response::new(v1::WhoAmIResponse { principal: "User:ANONYMOUS".to_owned(), node: false }))
    }
}
