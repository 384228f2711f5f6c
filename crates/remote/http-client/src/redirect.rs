//! Decides which redirects are followed.
//!
//! reqwest's own policy would send a request's body and any custom API key header to another origin.

use std::io;

use bytes::Bytes;
use hyper::{Method, Request, Response, header};
use reqwest::Url;

use crate::proxy::is_local;

/// The maximum number of redirects for one request.
pub(crate) const REDIRECTS_MAX: usize = 5;

/// Returns the URL at which to repeat `request`, or `None` if the response from `from` is final.
pub(crate) fn target<B>(
    request: &Request<Bytes>,
    from: &Url,
    response: &Response<B>,
) -> io::Result<Option<Url>> {
    let status = response.status().as_u16();
    let (301..=303 | 307 | 308, Some(location)) = (status, response.headers().get(header::LOCATION)) else {
        return Ok(None);
    };
    let to = str::from_utf8(location.as_bytes()).ok().and_then(|location| from.join(location).ok());
    let to = to
        .filter(|to| matches!(to.scheme(), "http" | "https"))
        .ok_or_else(|| refused(format!("the {status} redirect has an invalid location")))?;
    let is_read = [Method::GET, Method::HEAD].contains(request.method());
    // Any other header may hold a credential.
    let is_anonymous =
        request.body().is_empty() && request.headers().keys().all(|name| name == header::ACCEPT);
    let reason = if to.scheme() == "http" && (from.scheme() == "https" || (is_local(from) && !is_local(&to)))
    {
        "the new location does not use TLS"
    } else if to.authority().contains('@') {
        "the new location contains a user name or password"
    } else if to.origin() != from.origin() && !is_anonymous {
        "the request's credentials and body are not sent to another origin"
    } else if status < 307 && !is_read {
        "it would change the request to a GET"
    } else {
        return Ok(Some(to));
    };
    Err(refused(format!(
        "the {status} redirect to {} is not followed: {reason}",
        to.origin().ascii_serialization()
    )))
}

pub(crate) fn refused(message: String) -> io::Error {
    io::Error::new(io::ErrorKind::Unsupported, message)
}
