//! Which registry the console uses, and with whose credentials.

use std::{
    fs::File,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use axum::{
    extract::FromRequestParts,
    http::{StatusCode, request::Parts},
};
use clap::Args;
use semel_client::TlsSettings;
use semel_registry_client::{Authorization, Error, ErrorKind, Registry};
use semel_runtime::off_worker_if;

use crate::{
    StartError,
    auth::{Renewer, Session},
    error::{Failure, Result},
    extract::Caller,
    state::Shared,
};

/// Short, because records are shown without their schemas after it.
pub(super) const READ_TIMEOUT: Duration = Duration::from_secs(5);
const SECRET_BYTES_MAX: u64 = 64 << 10;

#[derive(Args, Clone, Debug, Default)]
#[group(skip)]
pub(crate) struct RegistryOptions {
    /// The schema registry, for decoding records and for the Schemas page
    #[arg(id = "registry", long, value_name = "URL")]
    pub(crate) url: Option<String>,
    /// Send each user's own password or token to the registry; use it only with this cluster's registry
    #[arg(long, requires = "registry", conflicts_with_all = ["registry_user", "registry_password_file", "registry_token_file"])]
    registry_forward_login: bool,
    /// The user name or API key at the registry, shared by all users of the console
    #[arg(long, value_name = "NAME", requires_all = ["registry", "registry_password_file"])]
    registry_user: Option<String>,
    /// A file that contains the password of --registry-user
    #[arg(long, value_name = "FILE", requires = "registry_user")]
    registry_password_file: Option<PathBuf>,
    /// A file that contains a bearer token for the registry, shared by all users of the console
    #[arg(long, value_name = "FILE", requires = "registry", conflicts_with_all = ["registry_user", "registry_password_file"])]
    registry_token_file: Option<PathBuf>,
    /// A PEM file with the registry's CA certificates, used instead of the system's
    #[arg(long, value_name = "FILE", requires = "registry")]
    registry_ca_file: Option<PathBuf>,
}

/// The connections to the registry, which carry no user's login.
#[derive(Debug)]
pub(crate) struct RegistryAccess {
    registry: Registry,
    options: RegistryOptions,
}

/// A session's login, in the form that the cluster's registry accepts.
#[derive(Debug)]
pub(crate) enum RegistryLogin {
    Password(Authorization),
    Token(Arc<Renewer>),
}

/// The caller's session, and the registry as the caller may use it.
pub(crate) struct RegistryCaller(pub(crate) Arc<Session>, pub(crate) Registry);

impl RegistryOptions {
    pub(crate) fn of_cluster(url: &str) -> Self {
        Self { url: Some(url.to_owned()), registry_forward_login: true, ..Self::default() }
    }

    /// `shows_certificate`: whether all users act as the client certificate in `tls`.
    pub(crate) fn open(
        self,
        tls: Option<TlsSettings>,
        shows_certificate: bool,
    ) -> Result<Option<RegistryAccess>, StartError> {
        let Some(url) = &self.url else { return Ok(None) };
        let mut registry = Registry::new(url, self.registry_ca_file.clone())
            .map_err(|error| StartError::Invalid(error.message))?;
        if tls.is_none() || self.registry_ca_file.is_some() {
            registry.check_roots().map_err(|error| StartError::Invalid(error.to_string()))?;
        }
        if let Some(tls) = tls {
            registry = registry.with_cluster_tls(tls, shows_certificate && self.registry_forward_login);
        }
        let shared = self.shared_login().map_err(|failure| StartError::Invalid(failure.message))?;
        if registry.is_exposed() && (shared.is_some() || self.registry_forward_login) {
            tracing::warn!(%registry, "credentials are sent to the schema registry unencrypted: use an https URL");
        }
        Ok(Some(RegistryAccess { registry: registry.with_timeout(READ_TIMEOUT), options: self }))
    }

    /// Reads the file each time, so that a rotated secret needs no restart.
    fn shared_login(&self) -> Result<Option<Authorization>> {
        Ok(match (&self.registry_user, &self.registry_password_file, &self.registry_token_file) {
            (Some(user), Some(file), _) => Some(Authorization::basic(user, &read_secret(file)?)),
            (_, _, Some(file)) => Some(Authorization::bearer(&read_secret(file)?)?),
            _ => None,
        })
    }
}

impl RegistryAccess {
    /// The cluster must have just accepted a call of this session. That proves the login, and renews its token.
    pub(super) fn of(&self, session: &Session) -> Result<Registry> {
        let authorization = match &session.registry_login {
            _ if !self.options.registry_forward_login => self.options.shared_login()?,
            Some(RegistryLogin::Password(password)) => Some(password.clone()),
            Some(RegistryLogin::Token(renewer)) => Some(Authorization::bearer(&renewer.current_token())?),
            None => None,
        };
        Ok(self.registry.with_authorization(authorization))
    }
}

pub(crate) async fn registry(shared: &Shared, session: &Session) -> Result<Registry> {
    // Only the cluster knows whether a visitor must log in. Without this call, anyone could use the console's registry credentials.
    session.cluster.admin().who_am_i().await?;
    shared.registry.as_ref().ok_or_else(not_configured)?.of(session)
}

pub(super) fn not_configured() -> Failure {
    Failure::not_found("the console has no schema registry: start it with --registry URL")
}

impl FromRequestParts<Arc<Shared>> for RegistryCaller {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, shared: &Arc<Shared>) -> Result<Self> {
        let Caller(session) = Caller::from_request_parts(parts, shared).await?;
        let registry = Box::pin(registry(shared, &session)).await?;
        Ok(Self(session, registry))
    }
}

impl From<Error> for Failure {
    fn from(Error { kind, message, .. }: Error) -> Self {
        match kind {
            ErrorKind::NotFound => Self::not_found(message),
            ErrorKind::Refused | ErrorKind::Invalid => Self::bad_request(message),
            // Not 401, which would end a session that the cluster accepts.
            ErrorKind::Unauthenticated => Self::new(
                StatusCode::BAD_GATEWAY,
                "REGISTRY_LOGIN_FAILED",
                format!(
                    "{message}; check the console's --registry-forward-login, --registry-user or --registry-token-file"
                ),
            ),
            ErrorKind::Denied => Self::new(StatusCode::FORBIDDEN, "REGISTRY_AUTHORIZATION_FAILED", message),
            ErrorKind::Unavailable => Self::unavailable(message),
        }
    }
}

fn read_secret(path: &Path) -> Result<String> {
    let text = off_worker_if(true, || semel_model::input::read_text(File::open(path)?, SECRET_BYTES_MAX))
        .map_err(|error| Failure::unavailable(format!("cannot read {}: {error}", path.display())))?;
    match semel_model::input::password(&text) {
        "" => Err(Failure::unavailable(format!("{} is empty", path.display()))),
        secret => Ok(secret.to_owned()),
    }
}
