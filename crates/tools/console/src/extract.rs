//! The arguments of handlers, which fail as the API does.

use std::sync::Arc;

use axum::{
    Json,
    extract::{FromRequest, FromRequestParts, Query, Request},
    http::request::Parts,
};
use semel_runtime::budget::Permit;
use serde::de::DeserializeOwned;
use serde_json::json;

use crate::{
    auth::Session,
    error::{Failure, Reply, Result},
    state::Shared,
};

/// The caller's session: the only way by which a handler reaches the cluster.
pub(crate) struct Caller(pub(crate) Arc<Session>);

/// The caller's session, and the right to run one search, export, live view or replay.
pub(crate) struct Job(pub(crate) Arc<Session>, pub(crate) Permit);

/// Parameters in the query. A handler may take several kinds from one query.
pub(crate) struct Params<T>(pub(crate) T);

/// A JSON body.
pub(crate) struct Body<T>(pub(crate) T);

impl FromRequestParts<Arc<Shared>> for Caller {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, shared: &Arc<Shared>) -> Result<Self> {
        let id = shared.site.session_id(&parts.headers);
        match id.and_then(|id| shared.sessions.get(id, shared.monotonic())) {
            Some(session) => Ok(Self(session)),
            None => shared.anonymous().map(Self),
        }
    }
}

impl FromRequestParts<Arc<Shared>> for Job {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, shared: &Arc<Shared>) -> Result<Self> {
        let Caller(session) = Caller::from_request_parts(parts, shared).await?;
        let permit = shared.job_permit(&session)?;
        Ok(Self(session, permit))
    }
}

impl<T: DeserializeOwned, S: Sync> FromRequestParts<S> for Params<T> {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self> {
        let Query(params) =
            Query::try_from_uri(&parts.uri).map_err(|why| Failure::bad_request(why.body_text()))?;
        Ok(Self(params))
    }
}

impl<T: DeserializeOwned, S: Send + Sync> FromRequest<S> for Body<T> {
    type Rejection = Failure;

    async fn from_request(request: Request, state: &S) -> Result<Self> {
        let Json(body) =
            Json::from_request(request, state).await.map_err(|why| Failure::bad_request(why.body_text()))?;
        Ok(Self(body))
    }
}

/// The reply to a change that has no result.
pub(crate) fn done() -> Reply {
    Ok(Json(json!({})))
}

/// Errors: the caller has not repeated the name of what it destroys.
pub(crate) fn confirmed(name: &str, confirm: &str) -> Result<()> {
    if name == confirm { Ok(()) } else { Err(Failure::bad_request("`confirm` must repeat the name")) }
}
