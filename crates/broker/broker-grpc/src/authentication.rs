//! The logins of gRPC clients: those of this broker's own, and those that coordinators ask about.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use semel_broker_ops::authn::{Authenticator, Refused};
use semel_metadata::listeners::GRPC;
use semel_model::ANONYMOUS;
use semel_node::{
    identity::caller::Caller,
    transport::grpc::{LoginVerifier, Server},
};
use semel_proto::{
    internal::v1::{
        VerifyLoginRequest, VerifyLoginResponse,
        login_service_server::{LoginService, LoginServiceServer},
        verify_login_request::Credential,
        verify_login_response::{Login, Outcome, Refusal},
    },
    v1::{
        ChallengeRequest, ChallengeResponse, Error, ErrorCode, WhoAmIRequest, WhoAmIResponse,
        authentication_service_server::{AuthenticationService, AuthenticationServiceServer},
    },
};
use semel_runtime::audit;
use tonic::{Request, Response, Status};

/// Of a message that anybody may send.
const CHALLENGE_BYTES_MAX: usize = 8 << 10;

/// `AuthenticationService`, `LoginService`, and the verifier of the server's own callers. Until it is opened no client logs in: the
/// users are in the metadata. Cheap to clone; all clones are one.
#[derive(Clone, Default)]
pub struct AuthenticationApi(Arc<OnceLock<Opened>>);

struct Opened {
    authenticator: Arc<Authenticator>,
    failure_delay: Duration,
}

impl AuthenticationApi {
    /// `failure_delay` is `connection.failed.authentication.delay.ms`.
    pub fn open(&self, authenticator: Arc<Authenticator>, failure_delay: Duration) {
        self.0.get_or_init(|| Opened { authenticator, failure_delay });
    }

    /// Adds the services to a server, and verifies its logins.
    #[must_use]
    pub fn add_to(&self, server: Server) -> Server {
        server
            .verify_logins_by(Arc::new(self.clone()))
            .add_service(
                AuthenticationServiceServer::new(self.clone()).max_decoding_message_size(CHALLENGE_BYTES_MAX),
            )
            .add_service(LoginServiceServer::new(self.clone()))
    }

    fn opened(&self) -> Result<&Opened, Status> {
        self.0.get().ok_or_else(|| unavailable("the broker is starting"))
    }
}

#[tonic::async_trait]
impl LoginVerifier for AuthenticationApi {
    async fn verify(&self, request: VerifyLoginRequest) -> Result<VerifyLoginResponse, Status> {
        self.outcome(request, None).await
    }

    async fn review(
        &self,
        request: VerifyLoginRequest,
        age: Duration,
    ) -> Result<VerifyLoginResponse, Status> {
        self.outcome(request, Some(age)).await
    }
}

impl AuthenticationApi {
    async fn outcome(
        &self,
        request: VerifyLoginRequest,
        age: Option<Duration>,
    ) -> Result<VerifyLoginResponse, Status> {
        let Opened { authenticator, failure_delay } = self.opened()?;
        let login = |user: &str, lifetime: Option<Duration>| {
            Outcome::Login(Login { user: user.to_owned(), lifetime_ms: lifetime.map(millis) })
        };
        let refusal = |reason: String, user: Option<&str>| {
            Outcome::Refusal(Refusal {
                reason,
                delay_ms: millis(*failure_delay),
                user: user.map(str::to_owned),
            })
        };
        let refused = |why: Refused| refusal(why.to_string(), None);
        let outcome = match request.credential {
            Some(Credential::Authorization(header)) => {
                match authenticator.verify_header(&header, request.encrypted, age).await {
                    Ok(verified) => login(&verified.user, verified.lifetime),
                    // Clients do not repeat a login that was refused.
                    Err(why) if why.is_transient() => return Err(unavailable(why.to_string())),
                    Err(why) => refusal(why.to_string(), Authenticator::claimed_user(&header).as_deref()),
                }
            }
            Some(Credential::CertificateSubject(subject)) => {
                authenticator.user_of_certificate(&subject).map_or_else(refused, |user| login(&user, None))
            }
            None if authenticator.has_mechanisms() => {
                refusal("log in: the call has no authorization header".to_owned(), None)
            }
            None => login(ANONYMOUS, None),
        };
        Ok(VerifyLoginResponse { outcome: Some(outcome) })
    }
}

#[tonic::async_trait]
impl LoginService for AuthenticationApi {
    async fn verify_login(
        &self,
        request: Request<VerifyLoginRequest>,
    ) -> Result<Response<VerifyLoginResponse>, Status> {
        self.verify(request.into_inner()).await.map(Response::new)
    }
}

#[tonic::async_trait]
impl AuthenticationService for AuthenticationApi {
    async fn challenge(
        &self,
        request: Request<ChallengeRequest>,
    ) -> Result<Response<ChallengeResponse>, Status> {
        let Opened { authenticator, failure_delay } = self.opened()?;
        let (host, ChallengeRequest { mechanism, client_first }) =
            (request.remote_addr(), request.into_inner());
        match authenticator.challenge(&mechanism, &client_first) {
            Ok((server_first, lifetime)) => Ok(Response::new(ChallengeResponse {
                server_first: server_first.into(),
                lifetime_ms: millis(lifetime).try_into().unwrap_or(i64::MAX),
            })),
            Err(why) => {
                audit::login_failed(None, &mechanism[..mechanism.floor_char_boundary(32)], GRPC, host, &why);
                let status = Error::new(ErrorCode::SaslAuthenticationFailed, why.to_string()).into_status();
                tokio::time::sleep(*failure_delay).await;
                Err(status)
            }
        }
    }

    async fn who_am_i(&self, request: Request<WhoAmIRequest>) -> Result<Response<WhoAmIResponse>, Status> {
        Ok(Response::new(match Caller::of(&request) {
            Caller::Node => WhoAmIResponse { principal: String::new(), node: true },
            Caller::User(name) => WhoAmIResponse { principal: format!("User:{name}"), node: false },
        }))
    }
}

fn unavailable(why: impl Into<String>) -> Status {
    Error::new(ErrorCode::BrokerNotAvailable, why).into_status()
}

fn millis(span: Duration) -> u64 {
    span.as_millis().try_into().unwrap_or(u64::MAX)
}
