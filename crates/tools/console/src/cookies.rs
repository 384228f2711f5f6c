//! The `Cookie` request header.

use axum::http::{HeaderMap, header};

/// The value of the first cookie with this name.
pub(crate) fn find<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    // Other applications on this host or a parent domain may set cookies in any encoding.
    headers
        .get_all(header::COOKIE)
        .into_iter()
        .flat_map(|line| line.as_bytes().split(|byte| *byte == b';'))
        .filter_map(|pair| str::from_utf8(pair).ok())
        // Trimming Unicode spaces would let another cookie's name pass for one with the `__Host-` prefix.
        .find_map(|pair| pair.trim_ascii().strip_prefix(name)?.strip_prefix('='))
}
