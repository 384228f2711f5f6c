//! The tokens of one session, and their renewal.

use std::{fmt, sync::Arc, time::Duration};

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use parking_lot::Mutex;
use semel_client::{Credentials, Token};
use serde::Deserialize;
use serde_json::Value;
use tokio::sync::Semaphore;

use super::{Provider, options::TokenKind};
use crate::error::{Failure, Result};

/// The lifetime of a token that states none, and of one that could not be renewed.
const FALLBACK_LIFETIME: Duration = Duration::from_secs(30);

/// A successful response of the token endpoint.
#[derive(Deserialize)]
pub(super) struct TokenResponse {
    access_token: Option<String>,
    pub(super) id_token: Option<String>,
    refresh_token: Option<String>,
    /// Seconds; some providers send them as text.
    #[serde(default)]
    expires_in: Value,
}

pub(crate) struct Renewer {
    provider: Arc<Provider>,
    current: Mutex<SessionTokens>,
    /// One permit: a provider that rotates refresh tokens revokes them all if one is used twice.
    renewal: Semaphore,
}

struct SessionTokens {
    bearer: String,
    /// `None` after the session's client has been given `bearer`.
    lifetime: Option<Duration>,
    refresh: Option<String>,
}

impl TokenResponse {
    pub(super) fn into_renewer(self, provider: Arc<Provider>) -> Result<Arc<Renewer>> {
        let (bearer, lifetime) = self.bearer(&provider)?;
        let current =
            Mutex::new(SessionTokens { bearer, lifetime: Some(lifetime), refresh: self.refresh_token });
        Ok(Arc::new(Renewer { provider, current, renewal: Semaphore::new(1) }))
    }

    /// The token for the cluster, and its lifetime.
    fn bearer(&self, provider: &Provider) -> Result<(String, Duration)> {
        let kind = provider.token_kind();
        let (token, problem) = match kind {
            TokenKind::Access => (
                &self.access_token,
                "the identity provider's access token is not a signed JWT: request one with --oidc-auth-param or --oidc-scope, \
                 or use --oidc-token id",
            ),
            TokenKind::Id => (&self.id_token, "the identity provider returned no signed ID token"),
        };
        let token = token.clone().unwrap_or_default();
        let claims = unverified_claims(&token).ok_or_else(|| Failure::login_failed(problem))?;
        if kind == TokenKind::Id {
            provider.check_id_claims(&claims)?;
        }
        // `expires_in` describes only the access token.
        let stated = seconds(&self.expires_in).filter(|_| kind == TokenKind::Access);
        let lifetime = stated.or_else(|| seconds(&claims["exp"])?.checked_sub(seconds(&claims["iat"])?));
        Ok((
            token,
            lifetime.map_or(FALLBACK_LIFETIME, |seconds| Duration::from_secs(seconds.clamp(1, 86_400))),
        ))
    }
}

impl fmt::Debug for Renewer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Renewer").finish_non_exhaustive()
    }
}

impl Renewer {
    /// Credentials that renew themselves if there is a refresh token.
    pub(super) fn credentials(self: Arc<Self>) -> Credentials {
        // In a separate task, so that a browser that cancels its request does not lose a rotated refresh token.
        Credentials::token_provider(move || tokio::spawn(Arc::clone(&self).next_token()))
    }

    /// The token that the session's client last asked for.
    pub(crate) fn current_token(&self) -> String {
        self.current.lock().bearer.clone()
    }

    /// Returns the old token if there is no new one. The cluster rejects it once it has expired, which ends the session.
    async fn next_token(self: Arc<Self>) -> Token {
        let _permit = self.renewal.acquire().await;
        if let Err(failure) = self.renew().await {
            tracing::info!(error = failure.message, "cannot renew a session's token");
        }
        let current = &mut *self.current.lock();
        Token::new(&current.bearer, current.lifetime.take().unwrap_or(FALLBACK_LIFETIME))
    }

    async fn renew(&self) -> Result<()> {
        let refresh = match &*self.current.lock() {
            SessionTokens { lifetime: None, refresh: Some(refresh), .. } => refresh.clone(),
            _ => return Ok(()),
        };
        let mut response =
            self.provider.grant(&[("grant_type", "refresh_token"), ("refresh_token", &refresh)]).await?;
        let mut current = self.current.lock();
        // A response may rotate the refresh token even if it has no ID token.
        current.refresh = response.refresh_token.take().filter(|new| !new.is_empty()).or(Some(refresh));
        let (bearer, lifetime) = response.bearer(&self.provider)?;
        // OpenID Connect Core, section 12.2.
        let subject = |token: &str| unverified_claims(token).map(|claims| claims["sub"].clone());
        if self.provider.token_kind() == TokenKind::Id && subject(&bearer) != subject(&current.bearer) {
            return Err(Failure::login_failed("the new ID token's sub claim names a different user"));
        }
        (current.bearer, current.lifetime) = (bearer, Some(lifetime));
        Ok(())
    }
}

/// `None` for an opaque or encrypted token.
pub(super) fn unverified_claims(token: &str) -> Option<Value> {
    let [_, claims, _] = token.split('.').collect::<Vec<_>>()[..] else { return None };
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(claims).ok()?).ok()
}

fn seconds(value: &Value) -> Option<u64> {
    value.as_f64().map(|seconds| seconds as u64).or_else(|| value.as_str()?.parse().ok())
}
