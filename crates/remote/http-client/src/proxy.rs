//! Selects the proxy for a URL from the standard environment variables.
//!
//! reqwest can read these variables itself, but it sends loopback requests to the proxy and silently ignores invalid values.

use std::{io, net::IpAddr};

use hyper_util::client::proxy::matcher::Matcher;
use reqwest::Url;

/// Returns the proxy's URL, which may contain a password, or `None` for a direct connection.
pub(crate) fn select(target: &Url, environment: impl Fn(&str) -> Option<String>) -> io::Result<Option<Url>> {
    let variable = |name: &str| {
        [name.to_owned(), name.to_uppercase()].into_iter().find_map(|name| {
            let value = environment(&name)?.trim().to_owned();
            (!value.is_empty()).then_some((name, value))
        })
    };
    if is_local(target) || variable("no_proxy").is_some_and(|(_, list)| is_excluded(target, &list)) {
        return Ok(None);
    }
    let Some((name, value)) =
        variable(&format!("{}_proxy", target.scheme())).or_else(|| variable("all_proxy"))
    else {
        return Ok(None);
    };
    let value = if value.contains("://") { value } else { format!("http://{value}") };
    // An unescaped `/`, `?` or `#` in a password would turn the credentials into the host and port, which are logged.
    let is_valid = |url: &Url| {
        matches!(url.scheme(), "http" | "https")
            && url.path() == "/"
            && url.query().or(url.fragment()).is_none()
    };
    Url::parse(&value).ok().filter(is_valid).map(Some).ok_or_else(|| {
        io::Error::other(format!(
            "{name} is not valid: expected http[s]://[USER:PASSWORD@]HOST[:PORT], with percent-encoded credentials"
        ))
    })
}

/// Whether the URL refers to this host. A proxy would connect to its own host instead.
pub(crate) fn is_local(url: &Url) -> bool {
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']', '.']);
    match host.parse::<IpAddr>() {
        Ok(ip) => ip.to_canonical().is_loopback() || ip.is_unspecified(),
        Err(_) => host == "localhost" || host.ends_with(".localhost"),
    }
}

/// Adds the common forms that the library's matcher lacks: `*.DOMAIN`, `HOST:PORT` and `[IPV6]`.
fn is_excluded(target: &Url, list: &str) -> bool {
    let Ok(origin) = target.origin().ascii_serialization().parse() else { return false };
    let port = format!(":{}", target.port_or_known_default().unwrap_or_default());
    list.split([',', ' ']).any(|entry| {
        let host = entry.strip_suffix(&port).filter(|_| entry.parse::<IpAddr>().is_err()).unwrap_or(entry);
        let matcher =
            Matcher::builder().all("unused").no(host.trim_start_matches("*.").trim_matches(['[', ']']));
        matcher.build_lossy().intercept(&origin).is_none()
    })
}
