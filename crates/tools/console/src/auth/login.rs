//! Who the caller is, logging in by password, and logging out.

use std::{sync::Arc, time::Duration};

use axum::{
    Extension, Json,
    extract::State,
    http::{HeaderMap, header},
    response::{IntoResponse as _, Response},
};
use semel_client::{Cluster, Credentials};
use semel_node::transport::http::Client;
use semel_registry_client::Authorization;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Session, provider::LogoutUrl};
use crate::{
    error::{Failure, Reply, Result},
    extract::{Body, Caller},
    guard::Cookie,
    schemas::access::RegistryLogin,
    state::Shared,
};

/// A failed login keeps its permit for this long, which bounds the rate of guesses.
const FAILURE_DELAY: Duration = Duration::from_millis(250);
const CREDENTIAL_BYTES_MAX: usize = 1024;
/// For asking the cluster whether it serves the caller.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Password {
    user: String,
    password: String,
}

pub(crate) async fn session(
    State(shared): State<Arc<Shared>>,
    headers: HeaderMap,
    caller: Result<Caller>,
) -> Reply {
    let session = match caller {
        Ok(Caller(session)) => {
            // While the cluster is silent the pages are shown, with their errors.
            let asked = tokio::time::timeout(PROBE_TIMEOUT, session.cluster.admin().who_am_i()).await;
            (!matches!(asked, Ok(Err(error)) if error.is_unauthenticated())).then_some(session)
        }
        Err(_) => None,
    };
    if session.is_none() && !shared.takes_passwords && shared.oidc.is_none() {
        return Err(Failure::unavailable(
            "the cluster requires authentication, but the console runs with --login none",
        ));
    }
    Ok(Json(describe(&shared, session.as_deref(), shared.site.session_id(&headers))))
}

pub(crate) async fn login(
    State(shared): State<Arc<Shared>>,
    Extension(client): Extension<Client>,
    headers: HeaderMap,
    Body(given): Body<Password>,
) -> Result<Response> {
    if !shared.takes_passwords {
        return Err(Failure::forbidden("password login is not enabled on this console"));
    }
    if [&given.user, &given.password].iter().any(|text| text.is_empty() || text.len() > CREDENTIAL_BYTES_MAX)
    {
        return Err(Failure::bad_request(format!(
            "the user name and the password must each be 1 to {CREDENTIAL_BYTES_MAX} bytes"
        )));
    }
    let registry_login = RegistryLogin::Password(Authorization::basic(&given.user, &given.password));
    let login = {
        let (permit, shared) = (shared.login_permit(client.address.ip()).await?, Arc::clone(&shared));
        // A task of its own: hanging up must not end the delay.
        tokio::spawn(async move {
            let _permit = permit;
            connect_by_password(&shared, &given).await
        })
        .await??
    };
    let (id, session) = open_session(&shared, &headers, login, registry_login, None)?;
    let cookie = [(header::SET_COOKIE, shared.site.set_cookie(Cookie::Session, Some(&id)))];
    Ok((cookie, Json(describe(&shared, Some(&session), Some(&id)))).into_response())
}

pub(crate) async fn logout(State(shared): State<Arc<Shared>>, headers: HeaderMap) -> Response {
    let session = shared.site.session_id(&headers).and_then(|id| shared.sessions.remove(id));
    let body = match session.as_ref().and_then(|session| session.logout_url.as_ref()) {
        Some(LogoutUrl(url)) => json!({"redirect": url}),
        None => json!({}),
    };
    ([(header::SET_COOKIE, shared.site.set_cookie(Cookie::Session, None))], Json(body)).into_response()
}

/// Makes a session of a client that has logged in, in place of the browser's earlier one. Returns its id too.
pub(super) fn open_session(
    shared: &Shared,
    headers: &HeaderMap,
    (cluster, principal): (Cluster, String),
    registry_login: RegistryLogin,
    logout_url: Option<LogoutUrl>,
) -> Result<(String, Arc<Session>)> {
    if let Some(earlier) = shared.site.session_id(headers) {
        shared.sessions.remove(earlier);
    }
    tracing::info!(?principal, "logged in to the console");
    let session = Arc::new(Session {
        registry_login: Some(registry_login),
        logout_url,
        ..Session::new(cluster, Some(principal))
    });
    Ok((shared.sessions.insert(Arc::clone(&session), shared.monotonic())?, session))
}

async fn connect_by_password(
    shared: &Shared,
    Password { user, password }: &Password,
) -> Result<(Cluster, String)> {
    // The cluster, or the user, may have only one of the mechanisms.
    for credentials in
        [Credentials::scram_sha_512(user, password), Credentials::scram_sha_256(user, password)]
    {
        match shared.log_in(credentials).await {
            Err(failure) if failure.needs_login() => {}
            result => return result,
        }
    }
    tokio::time::sleep(FAILURE_DELAY).await;
    Err(Failure::login_failed(
        "the user name or password is incorrect, or SCRAM is not enabled on the cluster",
    ))
}

fn describe(shared: &Shared, session: Option<&Session>, id: Option<&str>) -> Value {
    let is_open = session.is_some_and(|session| session.principal.is_none());
    let methods = [("scram", shared.takes_passwords), ("oidc", shared.oidc.is_some())];
    let methods: Vec<_> =
        methods.into_iter().filter(|(_, is_on)| *is_on && !is_open).map(|(name, _)| name).collect();
    json!({
        "authenticated": session.is_some(),
        "loginMethods": methods,
        "principal": session.and_then(|session| session.principal.as_ref()),
        "csrfToken": shared.site.csrf_token(id),
        "readOnly": shared.read_only,
        "registry": shared.registry.is_some(),
        "version": env!("CARGO_PKG_VERSION"),
    })
}
