//! What every request passes: the checks of its host, origin and CSRF token, the read-only mode, a time limit, and the headers that
//! keep a browser from running anything but the console's own files.

use std::{fmt, sync::Arc, time::Duration};

use axum::{
    body::{HttpBody as _, to_bytes},
    extract::{Request, State},
    http::{HeaderMap, HeaderValue, Method},
    middleware::Next,
    response::{IntoResponse as _, Response},
};
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use hmac::{Hmac, KeyInit as _, Mac as _};
use semel_http_client::Endpoint;
use semel_node::transport::http::{Client, OriginError, OriginPolicy, charged};
use sha2::Sha256;
use subtle::ConstantTimeEq as _;

use crate::{
    Config, cookies,
    error::{Failure, Result},
    memory,
    state::{Shared, random_token},
};

/// From a request's head to that of its response.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// The POSTs that a read-only console lets in. Those with a preview refuse all but the preview themselves.
const READ_ONLY_POSTS: [&str; 5] =
    ["/api/login", "/api/logout", "/api/group/reset", "/api/dead-letters/replay", "/api/subject/check"];

const RESPONSE_HEADERS: [(&str, &str); 7] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'none'; \
         form-action 'self'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'",
    ),
    ("x-content-type-options", "nosniff"),
    ("x-frame-options", "DENY"),
    ("referrer-policy", "same-origin"),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    ("cache-control", "no-store"),
];

/// The console as browsers see it: its names, its cookies and its CSRF tokens.
pub(crate) struct Site {
    origins: OriginPolicy,
    /// Whether browsers reach it by TLS, which may end at a proxy.
    is_encrypted: bool,
    cookie_prefix: String,
    csrf: Hmac<Sha256>,
}

/// The console's cookies.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Cookie {
    /// The id of a session.
    Session,
    /// An OIDC login that is under way.
    PendingLogin,
}

pub(crate) async fn check(State(shared): State<Arc<Shared>>, request: Request, next: Next) -> Response {
    let session = shared.site.session_id(request.headers()).map(str::to_owned);
    let mut response = match admit(&shared, &request) {
        Ok(()) => tokio::time::timeout(REQUEST_TIMEOUT, serve(&shared, session.as_deref(), request, next))
            .await
            .unwrap_or_else(|_| {
                Failure::unavailable(
                    "the cluster did not respond in time; a requested change may still have been applied",
                )
                .into_response()
            }),
        Err(failure) => failure.into_response(),
    };
    // The cluster no longer takes its login: the password was changed, or the token has expired.
    if let Some(id) = session.filter(|_| response.status() == axum::http::StatusCode::UNAUTHORIZED) {
        shared.sessions.remove(&id);
    }
    for (name, value) in RESPONSE_HEADERS {
        response.headers_mut().entry(name).or_insert(HeaderValue::from_static(value));
    }
    response
}

/// Serves a user within its shares of connections, requests and memory.
async fn serve(shared: &Shared, session: Option<&str>, request: Request, next: Next) -> Response {
    let Some(session) = session.and_then(|id| shared.sessions.get(id, shared.monotonic())) else {
        return next.run(request).await;
    };
    if let Some(client) = request.extensions().get::<Client>() {
        client.peer.belongs_to(&*session);
    }
    let _permit = shared.requests.of(&*session).acquire(1).await;
    let memory = memory::of(&session);
    memory.acquire(0).await;
    let (head, body) = next.run(request).await.into_parts();
    // A stream counts its pieces itself.
    if body.size_hint().exact().is_none() {
        return Response::from_parts(head, body);
    }
    match to_bytes(body, usize::MAX).await {
        Ok(bytes) => Response::from_parts(head, charged(bytes, &memory).into()),
        Err(error) => Failure::unavailable(error.to_string()).into_response(),
    }
}

fn admit(shared: &Shared, request: &Request) -> Result<()> {
    let (site, headers, path) = (&shared.site, request.headers(), request.uri().path());
    if path.starts_with("/api/") {
        site.origins.check(headers)?;
    } else {
        site.origins.check_host(headers)?;
    }
    if matches!(*request.method(), Method::GET | Method::HEAD) {
        return Ok(());
    }
    let token = headers.get("x-csrf-token").and_then(|token| token.to_str().ok()).unwrap_or_default();
    if !is_same_secret(token, &site.csrf_token(site.session_id(headers))) {
        return Err(Failure::forbidden("the CSRF token is missing or out of date: reload the page"));
    }
    if READ_ONLY_POSTS.contains(&path) { Ok(()) } else { shared.allow_change() }
}

impl Site {
    pub(crate) fn new(config: &Config, port: u16) -> Result<Self, String> {
        let public = config.url.as_deref().map(public_url).transpose()?;
        let mut hosts = vec![config.listen.clone()];
        hosts.extend(public.iter().filter_map(|url| url.uri().host()).map(str::to_owned));
        for name in &config.allowed_hosts {
            let name = name.trim();
            if name.is_empty()
                || !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte))
            {
                return Err(format!(
                    "{name:?} is not a valid host name: omit the scheme, port and wildcards"
                ));
            }
            hosts.push(name.to_owned());
        }
        let is_encrypted = public.as_ref().map_or(config.https_dir.is_some(), Endpoint::is_encrypted);
        Ok(Self {
            origins: OriginPolicy {
                is_encrypted: config.https_dir.is_some(),
                allowed_hosts: hosts,
                public_origin: public.as_ref().map(origin),
                ..OriginPolicy::default()
            },
            is_encrypted,
            // Cookies ignore ports, and one host may have several consoles.
            cookie_prefix: format!("{}semel-{port}", if is_encrypted { "__Host-" } else { "" }),
            csrf: Hmac::new_from_slice(random_token().as_bytes()).map_err(|error| error.to_string())?,
        })
    }

    pub(crate) fn public_origin(&self) -> Option<&str> {
        self.origins.public_origin.as_deref()
    }

    pub(crate) const fn is_encrypted(&self) -> bool {
        self.is_encrypted
    }

    /// The origin to which a browser that sent these headers is led back.
    pub(crate) fn origin(&self, headers: &HeaderMap) -> Result<String> {
        let scheme = if self.is_encrypted { "https" } else { "http" };
        let host = self.origins.check_host(headers)?.ok_or(OriginError::Malformed("Host"))?;
        Ok(self.origins.public_origin.clone().unwrap_or_else(|| format!("{scheme}://{host}")))
    }

    /// Bound to the session, so that one user's token is of no use against another.
    pub(crate) fn csrf_token(&self, session_id: Option<&str>) -> String {
        let mac = self.csrf.clone().chain_update(session_id.unwrap_or_default());
        URL_SAFE_NO_PAD.encode(mac.finalize().into_bytes())
    }

    pub(crate) fn session_id<'a>(&self, headers: &'a HeaderMap) -> Option<&'a str> {
        self.cookie(Cookie::Session, headers)
    }

    pub(crate) fn cookie<'a>(&self, cookie: Cookie, headers: &'a HeaderMap) -> Option<&'a str> {
        cookies::find(headers, &self.cookie_name(cookie))
    }

    /// The value of a `Set-Cookie` header; `None` removes the cookie.
    pub(crate) fn set_cookie(&self, cookie: Cookie, value: Option<&str>) -> String {
        let attributes = match (cookie, value) {
            (_, None) => "Max-Age=0",
            (Cookie::Session, _) => "SameSite=Strict",
            // It must come along when the provider leads the browser back.
            (Cookie::PendingLogin, _) => "SameSite=Lax; Max-Age=600",
        };
        let secure = if self.is_encrypted { "; Secure" } else { "" };
        format!(
            "{}={}; Path=/; HttpOnly; {attributes}{secure}",
            self.cookie_name(cookie),
            value.unwrap_or_default()
        )
    }

    fn cookie_name(&self, cookie: Cookie) -> String {
        match cookie {
            Cookie::Session => format!("{}-session", self.cookie_prefix),
            Cookie::PendingLogin => format!("{}-login", self.cookie_prefix),
        }
    }
}

impl From<OriginError> for Failure {
    fn from(error: OriginError) -> Self {
        Self::forbidden(match error {
            OriginError::Malformed(name) => format!("the header {name} is invalid"),
            OriginError::Host(name) => {
                format!("the host name {name:?} is not allowed: add it with --allow-host")
            }
            OriginError::CrossOrigin => "cross-origin requests are not allowed".to_owned(),
        })
    }
}

impl fmt::Debug for Site {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Site").field("origins", &self.origins).finish_non_exhaustive()
    }
}

/// A comparison whose time tells nothing of the secret.
pub(crate) fn is_same_secret(given: &str, expected: &str) -> bool {
    given.as_bytes().ct_eq(expected.as_bytes()).into()
}

fn public_url(url: &str) -> Result<Endpoint, String> {
    let shown = semel_node::config::redacted_url(url);
    let endpoint =
        Endpoint::parse(url, None).map_err(|why| format!("the console's URL {shown:?} is invalid: {why}"))?;
    if endpoint.uri().path() != "/" || endpoint.uri().query().is_some() {
        return Err(format!(
            "the console's URL {shown:?} has a path: the console needs its own host name or port"
        ));
    }
    Ok(endpoint)
}

fn origin(url: &Endpoint) -> String {
    let (scheme, default_port) = if url.is_encrypted() { ("https", 443) } else { ("http", 80) };
    let port = url.uri().port_u16().filter(|port| *port != default_port).map(|port| format!(":{port}"));
    format!(
        "{scheme}://{}{}",
        url.uri().host().unwrap_or_default().to_ascii_lowercase(),
        port.unwrap_or_default()
    )
}

#[cfg(test)]
mod tests {
    use axum::http::header;

    use super::*;
    use crate::Upstream;

    fn site(url: &str) -> Result<Site, String> {
        Site::new(
            &Config { url: Some(url.to_owned()), ..Config::new(Upstream::default(), "0.0.0.0:1".to_owned()) },
            1,
        )
    }

    fn one(name: &'static str, value: &'static str) -> HeaderMap {
        HeaderMap::from_iter([(header::HeaderName::from_static(name), HeaderValue::from_static(value))])
    }

    #[test]
    fn only_known_names_and_addresses_are_hosts() {
        let site = site("https://Console.example:443").unwrap();
        for host in ["localhost:1", "LOCALHOST", "127.0.0.1:1", "[::1]:1", "console.example"] {
            assert!(site.origins.check_host(&one("host", host)).is_ok(), "{host}");
        }
        for host in ["", "other.example", "localhost.other.example", "127.0.0.1.other.example", "a@localhost"]
        {
            assert!(site.origins.check_host(&one("host", host)).is_err(), "{host}");
        }
    }

    #[test]
    fn only_the_own_origin_is_served() {
        let site = site("https://Console.example:443").unwrap();
        for (origin, is_own) in [
            ("http://localhost:1", true),
            ("https://console.example", true),
            ("http://console.example", false),
            ("http://localhost:2", false),
            ("null", false),
        ] {
            let mut headers = one("origin", origin);
            headers.extend(one("host", "localhost:1"));
            assert_eq!(site.origins.check(&headers).is_ok(), is_own, "{origin}");
        }
        assert!(site.origins.check(&one("sec-fetch-site", "same-site")).is_err());
    }

    #[test]
    fn a_cookie_is_found_beside_cookies_in_any_encoding() {
        let mut headers = one("cookie", "first=line");
        let line =
            b"city=Z\xfcrich; nameless; a=\"; \xc2\xa0__Host-semel-1-session=no;__Host-semel-1-session=id";
        headers.append(header::COOKIE, HeaderValue::from_bytes(line).unwrap());
        assert_eq!(site("https://console.example").unwrap().session_id(&headers), Some("id"));
    }

    #[test]
    fn cookies_behind_tls_are_secure_and_a_url_has_no_path() {
        let cookie = site("https://console.example").unwrap().set_cookie(Cookie::Session, Some("id"));
        assert_eq!(cookie, "__Host-semel-1-session=id; Path=/; HttpOnly; SameSite=Strict; Secure");
        assert!(site("https://example.com/semel").unwrap_err().contains("has a path"));
    }
}
