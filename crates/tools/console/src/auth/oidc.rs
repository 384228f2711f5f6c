//! The browser's way to the identity provider and back: the authorization code flow with PKCE (RFC 7636).
//!
//! A login that is under way lives in a cookie, so that callers without a login take none of the console's memory.

use std::{net::IpAddr, sync::Arc};

use axum::{
    Extension,
    extract::State,
    http::{HeaderMap, header},
    response::{AppendHeaders, IntoResponse as _, Redirect, Response},
};
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use semel_node::transport::http::Client;
use serde::Deserialize;

use super::{Provider, login::open_session, provider::form};
use crate::{
    error::{Failure, Result},
    extract::Params,
    guard::{Cookie, is_same_secret},
    schemas::access::RegistryLogin,
    state::{Shared, random_token},
};

/// Where the provider leads the browser back to.
pub(crate) const CALLBACK_PATH: &str = "/auth/callback";
/// A cookie has 4 KiB.
const NEXT_BYTES_MAX: usize = 2048;

#[derive(Deserialize)]
pub(crate) struct Begin {
    #[serde(default)]
    next: String,
}

#[derive(Deserialize)]
pub(crate) struct Callback {
    #[serde(default)]
    state: String,
    code: Option<String>,
    error: Option<String>,
    error_description: Option<String>,
}

pub(crate) async fn begin(
    State(shared): State<Arc<Shared>>,
    headers: HeaderMap,
    Params(begin): Params<Begin>,
) -> Response {
    lead_to_provider(&shared, &headers, &begin.next).await.unwrap_or_else(|failure| failed(&failure))
}

pub(crate) async fn callback(
    State(shared): State<Arc<Shared>>,
    Extension(client): Extension<Client>,
    headers: HeaderMap,
    Params(given): Params<Callback>,
) -> Response {
    Box::pin(finish(&shared, client.address.ip(), &headers, given))
        .await
        .unwrap_or_else(|failure| failed(&failure))
}

async fn lead_to_provider(shared: &Shared, headers: &HeaderMap, next: &str) -> Result<Response> {
    let (state, verifier) = (random_token(), random_token());
    let url = provider(shared)?.authorization_url(&redirect_uri(shared, headers)?, &state, &verifier).await?;
    let pending = format!("{state}.{verifier}.{}", URL_SAFE_NO_PAD.encode(local_path(next)));
    let cookie = [(header::SET_COOKIE, shared.site.set_cookie(Cookie::PendingLogin, Some(&pending)))];
    Ok((cookie, Redirect::to(&url)).into_response())
}

async fn finish(shared: &Shared, peer: IpAddr, headers: &HeaderMap, given: Callback) -> Result<Response> {
    let pending: Vec<_> =
        shared.site.cookie(Cookie::PendingLogin, headers).unwrap_or_default().split('.').collect();
    let (verifier, next) = match pending[..] {
        [state, verifier, next] if is_same_secret(&given.state, state) => (verifier, next),
        _ => {
            return Err(Failure::login_failed(
                "the login expired or was started in another browser: try again",
            ));
        }
    };
    let Some(code) = given.code else {
        let why = given.error_description.or(given.error).unwrap_or_default();
        return Err(Failure::login_failed(format!("the identity provider refused the login: {why}")));
    };
    let _permit = shared.login_permit(peer).await?;
    let (redirect_uri, home) = (redirect_uri(shared, headers)?, shared.site.origin(headers)? + "/");
    let (renewer, logout_url) = provider(shared)?.redeem(&code, verifier, &redirect_uri, &home).await?;
    let login = shared.log_in(Arc::clone(&renewer).credentials()).await?;
    let (id, _) = open_session(shared, headers, login, RegistryLogin::Token(renewer), logout_url)?;
    let next = String::from_utf8(URL_SAFE_NO_PAD.decode(next).unwrap_or_default()).unwrap_or_default();
    let cookies = [(Cookie::Session, Some(id.as_str())), (Cookie::PendingLogin, None)];
    let cookies = cookies.map(|(cookie, value)| (header::SET_COOKIE, shared.site.set_cookie(cookie, value)));
    Ok((AppendHeaders(cookies), Redirect::to(local_path(&next))).into_response())
}

fn provider(shared: &Shared) -> Result<&Arc<Provider>> {
    shared.oidc.as_ref().ok_or_else(|| Failure::not_found("this console has no identity provider"))
}

fn redirect_uri(shared: &Shared, headers: &HeaderMap) -> Result<String> {
    Ok(shared.site.origin(headers)? + CALLBACK_PATH)
}

fn failed(failure: &Failure) -> Response {
    let message = &failure.message[..failure.message.floor_char_boundary(500)];
    Redirect::to(&format!("/?{}", form(&[("loginError", message)]))).into_response()
}

/// `next` if it stays on this site, else the overview. Browsers take `//host` and `/\host` for other sites.
fn local_path(next: &str) -> &str {
    let is_plain =
        next.len() <= NEXT_BYTES_MAX && next.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'\\');
    if is_plain && next.starts_with('/') && !next.starts_with("//") { next } else { "/" }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_login_never_leads_to_another_site() {
        assert_eq!(local_path("/group?id=a%20b"), "/group?id=a%20b");
        for other in
            ["", "https://other.example", "//other.example", "/\\other.example", "/\t/other.example", "/é"]
        {
            assert_eq!(local_path(other), "/", "{other}");
        }
    }
}
