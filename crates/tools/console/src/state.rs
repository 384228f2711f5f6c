//! What all requests share. Nothing that was read from the cluster is here: that belongs to a session.

use std::{net::IpAddr, sync::Arc, time::Duration};

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use semel_client::{Cluster, Connector, Credentials, Tls};
use semel_env::{Clock as _, Entropy as _, RealClock, RealEntropy};
use semel_runtime::budget::{Budget, Permit, Principal};

use crate::{
    Config, Logins, StartError,
    auth::{Provider, Session, Sessions},
    error::{Failure, Result},
    guard::Site,
    schemas::access::RegistryAccess,
};

/// For one call to the cluster, with its retries.
pub(crate) const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// Where the command line connects without `--server`.
const CLI_DEFAULT_SERVER: &str = "127.0.0.1:9190";
/// Searches, exports, live views, and lists and replays of dead letters; those of one person who has logged in.
const JOBS_MAX: usize = 32;
const JOBS_OF_USER_MAX: usize = 8;
/// Other requests of users; further ones wait.
const REQUESTS_MAX: usize = 32;
/// Logins that are checked at a time; further ones wait. Each address has a share.
const LOGINS_MAX: usize = 4;
const LOGIN_QUEUE_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) site: Site,
    pub(crate) read_only: bool,
    pub(crate) sessions: Sessions,
    pub(crate) takes_passwords: bool,
    pub(crate) oidc: Option<Arc<Provider>>,
    pub(crate) registry: Option<RegistryAccess>,
    pub(crate) requests: Budget,
    jobs: Budget,
    logins: Budget,
    /// The session of everybody who has not logged in; `None` where all must.
    anonymous: Option<Arc<Session>>,
    connector: Connector,
    servers: Vec<String>,
    clock: RealClock,
}

impl Shared {
    pub(crate) fn new(config: &Config, port: u16) -> Result<Self, StartError> {
        let (takes_passwords, oidc) = match &config.logins {
            Logins::Auto => (true, None),
            Logins::None => (false, None),
            Logins::Required { scram, oidc } => (*scram, oidc.as_ref()),
        };
        let connector = connector(config)?;
        // Lazily: to connect is to wait for the controllers, and the console is most wanted while they are down.
        let anonymous = connector
            .connect_lazily(&config.upstream.servers)
            .map_err(|error| StartError::Invalid(error.to_string()))?;
        Ok(Self {
            site: Site::new(config, port).map_err(StartError::Invalid)?,
            read_only: config.read_only,
            sessions: Sessions::new(config.session_lifetime),
            takes_passwords,
            oidc: oidc
                .map(|oidc| Provider::new(oidc))
                .transpose()
                .map_err(StartError::Invalid)?
                .map(Arc::new),
            registry: None,
            requests: Budget::new("console_requests", REQUESTS_MAX),
            jobs: Budget::new("console_jobs", JOBS_MAX),
            logins: Budget::new("console_logins", LOGINS_MAX),
            anonymous: (!matches!(config.logins, Logins::Required { .. }))
                .then(|| Arc::new(Session::new(anonymous, None))),
            connector,
            servers: config.upstream.servers.clone(),
            clock: RealClock::new(),
        })
    }

    pub(crate) fn monotonic(&self) -> Duration {
        self.clock.monotonic()
    }

    /// The `--server` with which a pasted command reaches this cluster; `None` if it needs none.
    pub(crate) fn server_for_commands(&self) -> Option<String> {
        Some(self.servers.join(",")).filter(|server| server != CLI_DEFAULT_SERVER)
    }

    /// Errors: the console is read-only.
    pub(crate) fn allow_change(&self) -> Result<()> {
        if self.read_only { Err(Failure::read_only()) } else { Ok(()) }
    }

    pub(crate) fn job_permit(&self, session: &Session) -> Result<Permit> {
        let permit = self.jobs.of(session).try_acquire(1);
        let permit =
            permit.filter(|one| session.principal.is_none() || one.share().held() <= JOBS_OF_USER_MAX);
        permit.ok_or_else(|| {
            Failure::busy("too many searches, exports and live views are running: stop one and try again")
        })
    }

    pub(crate) async fn login_permit(&self, peer: IpAddr) -> Result<Permit> {
        let permit = tokio::time::timeout(
            LOGIN_QUEUE_TIMEOUT,
            self.logins.of(Principal::User(peer.to_string().into())).acquire(1),
        )
        .await;
        permit.map_err(|_| Failure::busy("too many logins are in progress: try again"))
    }

    /// A client that has logged in, and the principal that the cluster takes it for.
    pub(crate) async fn log_in(&self, credentials: Credentials) -> Result<(Cluster, String)> {
        let cluster = self.connector.clone().credentials(credentials).connect_lazily(&self.servers)?;
        let caller = cluster.admin().who_am_i().await?;
        // A cluster whose gRPC is open lets in any password.
        if caller.node || caller.principal == "User:ANONYMOUS" {
            return Err(Failure::forbidden(
                "the cluster does not authenticate gRPC clients: enable node authentication",
            ));
        }
        Ok((cluster, caller.principal))
    }

    /// The session of a caller without a login, whose calls the cluster may refuse. Errors: the console itself asks for a login.
    pub(crate) fn anonymous(&self) -> Result<Arc<Session>> {
        self.anonymous.clone().ok_or_else(Failure::login_required)
    }
}

/// 256 random bits, as text for URLs and cookies.
pub(crate) fn random_token() -> String {
    let mut bytes = [0; 32];
    RealEntropy.fill(&mut bytes);
    URL_SAFE_NO_PAD.encode(bytes)
}

fn connector(config: &Config) -> Result<Connector, StartError> {
    // A certificate is a login, perhaps a node's: every visitor would act as it.
    let load = if matches!(config.logins, Logins::None) { Tls::load_client } else { Tls::load_anonymous };
    let client = semel_client::Config {
        tls: config.upstream.tls.as_ref().map(load).transpose()?,
        request_timeout: CALL_TIMEOUT,
        operation_timeout: CALL_TIMEOUT,
        // A page that is loaded again shows a topic's new partitions.
        metadata_max_age: Duration::from_secs(5),
        user_agent: concat!("semel-console/", env!("CARGO_PKG_VERSION")).to_owned(),
        ..semel_client::Config::default()
    };
    let connector = Connector::new(client).client_id("semel-console");
    match &config.upstream.servers[..] {
        [only] if config.upstream.is_single_node => Ok(connector.via(only)),
        _ => Ok(connector),
    }
}
