//! Keeps web pages from using the API through their visitors' browsers.

use std::net::IpAddr;

use hyper::{HeaderMap, StatusCode, http::uri::Authority};

use crate::{parameters::single_header, problem::Problem};

/// Names that public DNS does not resolve.
const PRIVATE_SUFFIXES: [&str; 4] = [".localhost", ".internal", ".svc", ".svc.cluster.local"];

pub(crate) struct OriginPolicy {
    allowed_hosts: Vec<String>,
    /// Without TLS a page can point its own DNS name at the listener, on any interface, and so have the same origin.
    is_encrypted: bool,
}

impl OriginPolicy {
    pub(crate) fn new(allowed_hosts: &[String], is_encrypted: bool) -> Self {
        Self { allowed_hosts: allowed_hosts.iter().filter_map(|host| name_of(host)).collect(), is_encrypted }
    }

    pub(crate) fn check(&self, headers: &HeaderMap) -> Result<(), Problem> {
        let host = single_header(headers, "Host")?;
        if !self.is_encrypted
            && host.is_some_and(|host| !name_of(host).is_some_and(|name| self.allows(&name)))
        {
            let detail =
                "the Host header is not allowed: use an IP address, or add the name to rest.allowed-hosts";
            return Err(Problem::new(StatusCode::FORBIDDEN, "HOST_NOT_ALLOWED", detail));
        }
        let is_own = |origin: &str| match origin.split_once("://") {
            Some(("https", authority)) => Some(authority) == host,
            Some(("http", authority)) => Some(authority) == host && !self.is_encrypted,
            _ => false,
        };
        // A page's images and scripts are requested without `Origin`.
        if single_header(headers, "Origin")?.is_none_or(is_own)
            && matches!(single_header(headers, "Sec-Fetch-Site")?, None | Some("none" | "same-origin"))
        {
            return Ok(());
        }
        Err(Problem::new(
            StatusCode::FORBIDDEN,
            "ORIGIN_NOT_ALLOWED",
            "requests from web pages of another origin are not allowed",
        ))
    }

    fn allows(&self, name: &str) -> bool {
        name.parse::<IpAddr>().is_ok()
            || !name.contains('.')
            || PRIVATE_SUFFIXES.iter().any(|suffix| name.ends_with(suffix))
            || self.allowed_hosts.iter().any(|allowed| allowed == name)
    }
}

fn name_of(address: &str) -> Option<String> {
    Some(address.parse::<Authority>().ok()?.host().trim_matches(['[', ']', '.']).to_ascii_lowercase())
}

#[cfg(test)]
mod tests {
    use hyper::header;

    use super::*;

    #[test]
    fn only_foreign_pages_are_refused() {
        for (is_encrypted, host, origin, is_accepted) in [
            (false, "[::1]:9490", None, true),
            (false, "semel-rest.prod.svc", None, true),
            (false, "HOOKS.example", None, true),
            (false, "hooks.example", Some("https://hooks.example"), true),
            (false, "localhost:9490", Some("https://hooks.example"), false),
            (false, "localhost:9490", Some("http://localhost:3000"), false),
            (false, "localhost:9490", Some("null"), false),
            (false, "localhost.example", None, false),
            (true, "other.example", None, true),
            (true, "other.example", Some("http://other.example"), false),
        ] {
            let mut headers = HeaderMap::from_iter([(header::HOST, host.parse().unwrap())]);
            headers.extend(origin.map(|origin| (header::ORIGIN, origin.parse().unwrap())));
            let policy = OriginPolicy::new(&["hooks.example:9490".to_owned()], is_encrypted);
            assert_eq!(policy.check(&headers).is_ok(), is_accepted, "{host} {origin:?}");
        }
    }
}
