//! The console as a client of an OpenID Connect provider. The cluster verifies the token and determines its user.

use std::{fmt, sync::Arc, time::Duration};

use axum::http::Method;
use base64::{
    Engine as _,
    engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD},
};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, PercentEncode, utf8_percent_encode};
use semel_http_client::Endpoint;
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::Value;
use sha2::{Digest as _, Sha256};
use tokio::sync::OnceCell;

use super::{
    options::{ClientAuth, TokenKind},
    tokens::{Renewer, TokenResponse, unverified_claims},
};
use crate::{
    OidcConfig,
    error::{Failure, Result},
};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// A longer ID token is left out of the logout URL, because servers commonly limit a request line to 8 KiB.
const ID_TOKEN_HINT_BYTES_MAX: usize = 6 << 10;

pub(crate) struct Provider {
    config: OidcConfig,
    secret: Option<String>,
    discovery: Endpoint,
    /// Found at the first login, so that the console starts while the provider is down.
    metadata: OnceCell<Metadata>,
}

/// Where a browser goes to log out at the provider. `Debug` hides it, because it may contain an ID token.
pub(super) struct LogoutUrl(pub(super) String);

/// The result of discovery.
struct Metadata {
    authorization: Endpoint,
    token: Endpoint,
    /// Set only with `--oidc-logout`.
    end_session: Option<Endpoint>,
    client_auth: ClientAuth,
    is_entra_id: bool,
}

#[derive(Deserialize)]
struct Discovery {
    issuer: String,
    authorization_endpoint: String,
    token_endpoint: String,
    end_session_endpoint: Option<String>,
    token_endpoint_auth_methods_supported: Option<Vec<String>>,
    /// Only Entra ID has this field.
    cloud_instance_name: Option<Value>,
}

impl Provider {
    pub(crate) fn new(config: &OidcConfig) -> Result<Self, String> {
        if config.token_kind() == TokenKind::Id && !has_scope(config, "openid") {
            return Err("--oidc-token id requires openid in --oidc-scope".to_owned());
        }
        if let Some(url) = &config.logout_url {
            endpoint(url, config).map_err(|why| format!("invalid --oidc-logout-url: {why}"))?;
        }
        let url = format!("{}/.well-known/openid-configuration", config.issuer.trim_end_matches('/'));
        let discovery = endpoint(&url, config)?;
        discovery.check_roots().map_err(|error| format!("cannot verify the identity provider: {error}"))?;
        let text = |file| semel_model::input::read_text(file, 1 << 20);
        let read = |file: &std::path::PathBuf| match std::fs::File::open(file).and_then(text) {
            Ok(secret) if secret.trim().is_empty() => Err(format!("{} is empty", file.display())),
            Ok(secret) => Ok(secret.trim().to_owned()),
            Err(error) => Err(format!("cannot read {}: {error}", file.display())),
        };
        let secret = config.client_secret_file.as_ref().map(read).transpose()?;
        Ok(Self { config: config.clone(), secret, discovery, metadata: OnceCell::new() })
    }

    pub(super) fn token_kind(&self) -> TokenKind {
        self.config.token_kind()
    }

    /// Checks that this provider issued an ID token to this console (OpenID Connect Core, section 3.1.3.7).
    pub(super) fn check_id_claims(&self, claims: &Value) -> Result<()> {
        let (id, issuer) = (self.config.client_id.as_str(), self.config.issuer.trim_end_matches('/'));
        let stated = claims["iss"].as_str().unwrap_or_default().trim_end_matches('/');
        let audience = &claims["aud"];
        // Google may omit the scheme.
        let problem = if stated != issuer && Some(stated) != issuer.strip_prefix("https://") {
            "the ID token's iss claim does not match --oidc-issuer"
        } else if audience != id && !audience.as_array().is_some_and(|all| all.iter().any(|one| one == id)) {
            "the ID token's aud claim does not contain --oidc-client-id"
        } else if !claims["azp"].is_null() && claims["azp"] != id {
            "the ID token's azp claim does not match --oidc-client-id"
        } else {
            return Ok(());
        };
        Err(Failure::login_failed(problem))
    }

    pub(super) async fn authorization_url(
        &self,
        redirect_uri: &str,
        state: &str,
        verifier: &str,
    ) -> Result<String> {
        let (metadata, extra) = (self.metadata().await?, &self.config.auth_parameters);
        let (challenge, nonce) = (URL_SAFE_NO_PAD.encode(Sha256::digest(verifier)), nonce(verifier));
        let mut fields = vec![
            ("response_type", "code"),
            ("client_id", &self.config.client_id),
            ("redirect_uri", redirect_uri),
            ("scope", &self.config.scope),
            ("state", state),
            ("code_challenge", &challenge),
            ("code_challenge_method", "S256"),
        ];
        if self.token_kind() == TokenKind::Id {
            fields.push(("nonce", &nonce));
        }
        // OpenID Connect Core, section 11, requires this prompt. Entra ID does not, and with it locks out users who may not give consent
        // themselves, even after an administrator has given it.
        let needs_consent = has_scope(&self.config, "offline_access") && !metadata.is_entra_id;
        if needs_consent && extra.iter().all(|(name, _)| name != "prompt") {
            fields.push(("prompt", "consent"));
        }
        fields.extend(with_values(extra));
        Ok(with_query(&metadata.authorization, &fields))
    }

    /// Exchanges a code for tokens. After a logout, the provider redirects the browser to `home`.
    pub(super) async fn redeem(
        self: &Arc<Self>,
        code: &str,
        verifier: &str,
        redirect_uri: &str,
        home: &str,
    ) -> Result<(Arc<Renewer>, Option<LogoutUrl>)> {
        let grant = [
            ("grant_type", "authorization_code"),
            ("code", code),
            ("code_verifier", verifier),
            ("redirect_uri", redirect_uri),
        ];
        let response = self.grant(&grant).await?;
        let id_token = response.id_token.as_deref();
        if self.token_kind() == TokenKind::Id
            && id_token.and_then(unverified_claims).is_some_and(|claims| claims["nonce"] != nonce(verifier))
        {
            return Err(Failure::login_failed("the ID token's nonce does not match this login"));
        }
        let end_session = self.metadata().await?.end_session.as_ref().map(|endpoint| {
            let mut fields = vec![("client_id", &*self.config.client_id), ("post_logout_redirect_uri", home)];
            let hint = id_token.filter(|token| token.len() <= ID_TOKEN_HINT_BYTES_MAX);
            fields.extend(hint.map(|token| ("id_token_hint", token)));
            with_query(endpoint, &fields)
        });
        let logout_url = end_session.or_else(|| self.config.logout_url.clone()).map(LogoutUrl);
        Ok((response.into_renewer(Arc::clone(self))?, logout_url))
    }

    pub(super) async fn grant(&self, grant: &[(&str, &str)]) -> Result<TokenResponse> {
        let (metadata, id) = (self.metadata().await?, self.config.client_id.as_str());
        let mut headers =
            vec![("accept", "application/json"), ("content-type", "application/x-www-form-urlencoded")];
        let mut fields = grant.to_vec();
        fields.extend(with_values(&self.config.token_parameters));
        let mut basic = String::new();
        // Okta rejects a request that identifies the client in both the header and the body.
        match (self.secret.as_deref(), metadata.client_auth) {
            (Some(secret), ClientAuth::Basic) => {
                basic = format!("Basic {}", STANDARD.encode(format!("{}:{}", encode(id), encode(secret))));
                headers.push(("authorization", &basic));
            }
            (Some(secret), ClientAuth::Post) => fields.extend([("client_id", id), ("client_secret", secret)]),
            (None, _) => fields.push(("client_id", id)),
        }
        call(&metadata.token, Method::POST, &headers, form(&fields)).await.map_err(|mut failure| {
            // The provider's description of an error may quote the request. The code is masked last: the browser chooses it, and could
            // otherwise split another secret so that it no longer matches.
            let field = |name| grant.iter().find(|field| field.0 == name).map(|field| field.1);
            let secrets = [
                basic.strip_prefix("Basic "),
                self.secret.as_deref(),
                field("refresh_token"),
                field("code_verifier"),
                field("code"),
            ];
            for secret in secrets.into_iter().flatten().filter(|secret| !secret.is_empty()) {
                failure.message =
                    failure.message.replace(secret, "***").replace(&encode(secret).to_string(), "***");
            }
            failure
        })
    }

    async fn metadata(&self) -> Result<&Metadata> {
        self.metadata.get_or_try_init(|| self.discover()).await
    }

    async fn discover(&self) -> Result<Metadata> {
        let found: Discovery =
            call(&self.discovery, Method::GET, &[("accept", "application/json")], String::new()).await?;
        if found.issuer.trim_end_matches('/') != self.config.issuer.trim_end_matches('/') {
            return Err(Failure::unavailable(format!(
                "{} reports a different issuer: {}",
                self.discovery, found.issuer
            )));
        }
        if self.config.logout && found.end_session_endpoint.is_none() {
            return Err(Failure::unavailable(
                "the identity provider has no end_session_endpoint: remove --oidc-logout, or use --oidc-logout-url",
            ));
        }
        let methods = found.token_endpoint_auth_methods_supported.unwrap_or_default();
        let supports = |method| methods.iter().any(|one| one == method);
        let needs_post = supports("client_secret_post") && !supports("client_secret_basic");
        let default_auth = if needs_post { ClientAuth::Post } else { ClientAuth::Basic };
        let checked = |url: String| endpoint(&url, &self.config).map_err(Failure::unavailable);
        Ok(Metadata {
            authorization: checked(found.authorization_endpoint)?,
            token: checked(found.token_endpoint)?,
            end_session: found
                .end_session_endpoint
                .filter(|_| self.config.logout)
                .map(checked)
                .transpose()?,
            client_auth: self.config.client_auth.unwrap_or(default_auth),
            is_entra_id: found.cloud_instance_name.is_some(),
        })
    }
}

impl fmt::Debug for LogoutUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("LogoutUrl").finish_non_exhaustive()
    }
}

impl fmt::Debug for Provider {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Provider").field("config", &self.config).finish_non_exhaustive()
    }
}

fn has_scope(config: &OidcConfig, scope: &str) -> bool {
    config.scope.split_whitespace().any(|one| one == scope)
}

/// Derived from the PKCE verifier, which binds it to the browser's cookie.
fn nonce(verifier: &str) -> String {
    URL_SAFE_NO_PAD.encode(Sha256::digest(format!("nonce {verifier}")))
}

fn with_values(parameters: &[(String, String)]) -> impl Iterator<Item = (&str, &str)> {
    parameters.iter().filter(|(_, value)| !value.is_empty()).map(|(name, value)| (&**name, &**value))
}

fn with_query(endpoint: &Endpoint, fields: &[(&str, &str)]) -> String {
    let uri = endpoint.uri();
    format!("{uri}{}{}", if uri.query().is_some() { '&' } else { '?' }, form(fields))
}

fn endpoint(url: &str, config: &OidcConfig) -> Result<Endpoint, String> {
    match Endpoint::parse(url, config.ca_file.clone()) {
        Ok(endpoint) if endpoint.is_exposed() => {
            Err(format!("{endpoint} would send tokens unencrypted: use https"))
        }
        Ok(endpoint) => Ok(endpoint),
        Err(why) => Err(format!("the identity provider's URL is invalid: {why}")),
    }
}

async fn call<T: DeserializeOwned>(
    endpoint: &Endpoint,
    method: Method,
    headers: &[(&str, &str)],
    body: String,
) -> Result<T> {
    let failed = |why: &dyn fmt::Display| {
        Failure::unavailable(format!("the request to the identity provider at {endpoint} failed: {why}"))
    };
    let response =
        tokio::time::timeout(REQUEST_TIMEOUT, Box::pin(endpoint.send(method, headers, body))).await;
    let response = response.map_err(|_| failed(&"timed out"))?.map_err(|error| failed(&error))?;
    if !response.status.is_success() {
        let said: Value = serde_json::from_slice(&response.body).unwrap_or_default();
        // Okta reports some errors in `errorSummary`.
        let details = ["error", "error_description", "errorSummary"].map(|name| said[name].as_str());
        let details: Vec<_> = details.into_iter().flatten().collect();
        return Err(failed(&format!("{} {}", response.status, details.join(": "))));
    }
    // The parser's own text may quote a token.
    serde_json::from_slice(&response.body).map_err(|_| failed(&"the response is not valid OpenID Connect"))
}

/// A query, or the body of a form.
pub(super) fn form(fields: &[(&str, &str)]) -> String {
    fields
        .iter()
        .map(|(name, value)| format!("{}={}", encode(name), encode(value)))
        .collect::<Vec<_>>()
        .join("&")
}

fn encode(text: &str) -> PercentEncode<'_> {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
    utf8_percent_encode(text, ESCAPED)
}
