//! Keeps web pages from using a listener through their visitors' browsers.

use std::net::IpAddr;

use hyper::{HeaderMap, http::uri::Authority};

/// Names that public DNS does not resolve.
const PRIVATE_SUFFIXES: [&str; 4] = [".localhost", ".internal", ".svc", ".svc.cluster.local"];

/// The rules for the headers `Host`, `Origin` and `Sec-Fetch-Site`. The default is the strictest.
#[derive(Debug, Default)]
pub struct OriginPolicy {
    /// Without TLS a page can point its own DNS name at the listener, on any interface, and so have the same origin (DNS rebinding).
    pub is_encrypted: bool,
    /// The listener's public DNS names. Ports do not count.
    pub allowed_hosts: Vec<String>,
    /// Whether other names are accepted from requests without an `Origin`. Browsers send one with every change, so a page can only read.
    pub serves_unlisted_hosts: bool,
    /// The hosts whose pages may call the listener, with any scheme and port.
    pub origin_hosts: Vec<String>,
    /// The listener's own origin behind a proxy that replaces `Host`.
    pub public_origin: Option<String>,
}

/// Why a request is refused. Each API names its own settings in the message.
#[derive(Debug, PartialEq, Eq)]
pub enum OriginError {
    /// This header is repeated, or is not UTF-8.
    Malformed(&'static str),
    /// This name in `Host` is not allowed.
    Host(String),
    /// The request comes from a page of another origin.
    CrossOrigin,
}

impl OriginPolicy {
    /// Checks a request for a page to which other sites may link. Returns its `Host`.
    pub fn check_host<'a>(&self, headers: &'a HeaderMap) -> Result<Option<&'a str>, OriginError> {
        match single(headers, "Host")? {
            Some(host) if !self.serves_unlisted_hosts && !self.is_own_host(host) => {
                Err(OriginError::Host(name_of(host).unwrap_or_default()))
            }
            host => Ok(host),
        }
    }

    /// Checks a call of an API.
    pub fn check(&self, headers: &HeaderMap) -> Result<(), OriginError> {
        let (host, origin) = (self.check_host(headers)?, single(headers, "Origin")?);
        // A page's images and scripts are requested without `Origin`.
        let is_own_site = matches!(single(headers, "Sec-Fetch-Site")?, None | Some("none" | "same-origin"));
        let is_allowed = match origin {
            Some(origin) if self.lists_origin(origin) => true,
            Some(origin) => is_own_site && host.is_some_and(|host| self.is_same_origin(origin, host)),
            None => is_own_site,
        };
        if is_allowed { Ok(()) } else { Err(OriginError::CrossOrigin) }
    }

    fn is_own_host(&self, host: &str) -> bool {
        self.is_encrypted
            || name_of(host).is_some_and(|name| is_private(&name))
            || lists(&self.allowed_hosts, host)
    }

    fn lists_origin(&self, origin: &str) -> bool {
        self.public_origin.as_deref() == Some(origin)
            || origin.split_once("://").is_some_and(|(_, host)| lists(&self.origin_hosts, host))
    }

    fn is_same_origin(&self, origin: &str, host: &str) -> bool {
        let Some((scheme, authority)) = origin.split_once("://") else { return false };
        // A proxy may have added TLS.
        let is_own_scheme = scheme == "https" || scheme == "http" && !self.is_encrypted;
        is_own_scheme && authority.eq_ignore_ascii_case(host) && self.is_own_host(host)
    }
}

/// Whether public DNS has no control over the name.
fn is_private(name: &str) -> bool {
    name.parse::<IpAddr>().is_ok()
        || !name.contains('.')
        || PRIVATE_SUFFIXES.iter().any(|suffix| name.ends_with(suffix))
}

fn lists(hosts: &[String], host: &str) -> bool {
    name_of(host).is_some_and(|name| hosts.iter().any(|listed| name_of(listed).as_ref() == Some(&name)))
}

fn name_of(address: &str) -> Option<String> {
    let authority = address.parse::<Authority>().ok().filter(|_| !address.contains('@'))?;
    Some(authority.host().trim_matches(['[', ']', '.']).to_ascii_lowercase())
}

fn single<'a>(headers: &'a HeaderMap, name: &'static str) -> Result<Option<&'a str>, OriginError> {
    let mut values = headers.get_all(name).into_iter().map(|value| str::from_utf8(value.as_bytes()));
    match (values.next().transpose(), values.next()) {
        (Ok(value), None) => Ok(value),
        _ => Err(OriginError::Malformed(name)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_foreign_pages_are_refused() {
        let listing = |host: &str| OriginPolicy { allowed_hosts: vec![host.into()], ..Default::default() };
        let plain = listing("hooks.example:9490");
        let tls = OriginPolicy { is_encrypted: true, ..Default::default() };
        let with_ui = OriginPolicy { origin_hosts: vec!["ui.example".into()], ..listing("ui.example") };
        let unlisted = OriginPolicy { serves_unlisted_hosts: true, ..Default::default() };
        // The values of Host, Origin, Sec-Fetch-Site and a second Host; `-` omits one.
        for (policy, values, is_accepted) in [
            (&plain, "-", true),
            (&plain, "semel", true),
            (&plain, "localhost:8081", true),
            (&plain, "[::1]:9490", true),
            (&plain, "semel-rest.prod.svc", true),
            (&plain, "host.docker.internal:8081", true),
            (&plain, "HOOKS.example", true),
            (&plain, "localhost.example", false),
            (&plain, "localhost - - other.example", false),
            (&plain, "localhost - same-site", false),
            (&plain, "hooks.example https://hooks.example same-origin", true),
            (&plain, "hooks.example http://hooks.example cross-site", false),
            (&plain, "localhost:9490 https://hooks.example", false),
            (&plain, "localhost:9490 http://localhost:3000", false),
            (&plain, "localhost:9490 null", false),
            (&plain, "- http://localhost", false),
            (&tls, "other.example", true),
            (&tls, "other.example https://other.example", true),
            (&tls, "other.example http://other.example", false),
            (&with_ui, "UI.example https://ui.example", true),
            (&with_ui, "127.0.0.1:8081 http://ui.example:3000 cross-site", true),
            (&with_ui, "127.0.0.1:8081 http://127.0.0.1:8081", true),
            (&with_ui, "127.0.0.1:8081 http://127.0.0.1:3000", false),
            (&with_ui, "127.0.0.1:8081 null", false),
            (&with_ui, "127.0.0.1:8081 ", false),
            (&unlisted, "other.example", true),
            (&unlisted, "other.example http://other.example", false),
        ] {
            let mut headers = HeaderMap::new();
            let pairs = ["host", "origin", "sec-fetch-site", "host"].into_iter().zip(values.split(' '));
            for (name, value) in pairs.filter(|(_, value)| *value != "-") {
                headers.append(name, value.parse().unwrap());
            }
            assert_eq!(policy.check(&headers).is_ok(), is_accepted, "{values} {policy:?}");
        }
    }
}
