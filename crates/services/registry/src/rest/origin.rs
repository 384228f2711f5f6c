//! Keeps web pages from using the registry through their visitors' browsers.

use std::net::IpAddr;

use hyper::{HeaderMap, Uri, header};
use semel_subjects::Response;

pub(super) struct OriginPolicy {
    pub(super) allowed_hosts: Vec<String>,
    /// For plain HTTP on loopback, which a page can reach by pointing its own DNS name there.
    pub(super) checks_host: bool,
}

impl OriginPolicy {
    /// Browsers send `Origin` with every request that can change something, whatever its content type. Other clients send none.
    pub(super) fn check(&self, headers: &HeaderMap) -> Result<(), Response> {
        let uri = |name| headers.get(name).map(|value| Uri::try_from(value.as_bytes()).unwrap_or_default());
        let host = uri(header::HOST);
        if self.checks_host && host.as_ref().is_some_and(|host| !is_local(host) && !self.is_allowed(host)) {
            return Err(Response::error(
                403,
                403,
                "the Host header is not allowed: use localhost or an IP address, or add the name to rest.allowed-hosts",
            ));
        }
        let is_own =
            |origin: &Uri| is_local(origin) && origin.authority() == host.as_ref().and_then(Uri::authority);
        if uri(header::ORIGIN).is_some_and(|origin| !is_own(&origin) && !self.is_allowed(&origin)) {
            return Err(Response::error(
                403,
                403,
                "requests from web pages are not allowed, unless their host is in rest.allowed-hosts",
            ));
        }
        Ok(())
    }

    fn is_allowed(&self, uri: &Uri) -> bool {
        uri.host()
            .is_some_and(|host| self.allowed_hosts.iter().any(|allowed| allowed.eq_ignore_ascii_case(host)))
    }
}

/// Whether public DNS has no control over the host.
fn is_local(uri: &Uri) -> bool {
    let host = uri.host().unwrap_or_default().trim_matches(['[', ']', '.']).to_ascii_lowercase();
    host.parse::<IpAddr>().is_ok() || matches!(host.rsplit('.').next(), Some("localhost" | "internal"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_foreign_pages_are_refused() {
        for (checks_host, host, origin, is_accepted) in [
            (true, "localhost:8081", None, true),
            (true, "[::1]:8081", None, true),
            (true, "host.docker.internal:8081", None, true),
            (true, "UI.example", Some("https://ui.example"), true),
            (true, "127.0.0.1:8081", Some("http://127.0.0.1:8081"), true),
            (true, "127.0.0.1:8081", Some("http://127.0.0.1:3000"), false),
            (true, "127.0.0.1:8081", Some("null"), false),
            (true, "127.0.0.1:8081", Some(""), false),
            (true, "localhost.example:8081", None, false),
            (false, "other.example", None, true),
            (false, "other.example", Some("http://other.example"), false),
        ] {
            let mut headers = HeaderMap::from_iter([(header::HOST, host.parse().unwrap())]);
            headers.extend(origin.map(|origin| (header::ORIGIN, origin.parse().unwrap())));
            let policy = OriginPolicy { allowed_hosts: vec!["ui.example".to_owned()], checks_host };
            assert_eq!(policy.check(&headers).is_ok(), is_accepted, "{host} {origin:?}");
        }
    }
}
