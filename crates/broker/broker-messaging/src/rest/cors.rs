//! The web pages of other origins that may call the API (CORS).

use axum::{body::Body, response::Response};
use hyper::{
    HeaderMap, Method, StatusCode,
    header::{self, HeaderValue},
    http::{request::Parts, uri::Authority},
};
use serde::Deserialize;

/// An entry of `rest.allowed-origins`, as browsers write it in the header `Origin`.
#[derive(Clone, Debug, Deserialize)]
#[serde(try_from = "String")]
pub struct AllowedOrigin(String);

impl TryFrom<String> for AllowedOrigin {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let normalized = normalize(&text.to_ascii_lowercase());
        normalized.map(Self).ok_or_else(|| {
            format!("expected an origin such as https://app.example.com, without a path or a wildcard; found {text:?}")
        })
    }
}

fn normalize(origin: &str) -> Option<String> {
    let (scheme, address) = origin.strip_suffix('/').unwrap_or(origin).split_once("://")?;
    let default_port = match scheme {
        "http" => 80,
        "https" => 443,
        _ => return None,
    };
    let authority = address.parse::<Authority>().ok().filter(|_| !address.contains(['@', '*', ',']))?;
    let host = Some(authority.host()).filter(|host| !host.is_empty())?;
    match if host == address { default_port } else { authority.port_u16()? } {
        port if port == default_port => Some(format!("{scheme}://{host}")),
        port => Some(format!("{scheme}://{host}:{port}")),
    }
}

/// The request's `Origin`, if it is one of these.
pub(crate) fn listed_origin<'a>(
    allowed: &[AllowedOrigin],
    headers: &'a HeaderMap,
) -> Option<&'a HeaderValue> {
    let mut origins = headers.get_all(header::ORIGIN).into_iter();
    origins.next().filter(|origin| origins.next().is_none() && allowed.iter().any(|one| **origin == *one.0))
}

/// The response to a preflight request, if this is one. It needs no login, as browsers send none.
pub(crate) fn preflight(head: &Parts) -> Option<Response> {
    let method =
        head.headers.get(header::ACCESS_CONTROL_REQUEST_METHOD).filter(|_| head.method == Method::OPTIONS)?;
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::NO_CONTENT;
    // Whatever is asked for: a page can read why its request is refused, but not why its preflight is.
    let headers = response.headers_mut();
    headers.insert(header::ACCESS_CONTROL_ALLOW_METHODS, method.clone());
    for names in head.headers.get_all(header::ACCESS_CONTROL_REQUEST_HEADERS) {
        headers.append(header::ACCESS_CONTROL_ALLOW_HEADERS, names.clone());
    }
    headers.insert(header::ACCESS_CONTROL_MAX_AGE, HeaderValue::from_static("600"));
    Some(response)
}

/// Lets pages of `origin` read the response.
pub(crate) fn share_with(origin: &HeaderValue, response: &mut Response) {
    response.headers_mut().extend([
        (header::ACCESS_CONTROL_ALLOW_ORIGIN, origin.clone()),
        (header::ACCESS_CONTROL_ALLOW_CREDENTIALS, HeaderValue::from_static("true")),
        (header::ACCESS_CONTROL_EXPOSE_HEADERS, HeaderValue::from_static("Retry-After")),
        (header::VARY, HeaderValue::from_static("Origin")),
    ]);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_is_one_exact_origin() {
        let parsed = |text: &str| AllowedOrigin::try_from(text.to_owned()).map(|origin| origin.0);
        for (text, origin) in [
            ("HTTPS://App.Example:443/", "https://app.example"),
            ("http://localhost:443", "http://localhost:443"),
            ("http://[::1]", "http://[::1]"),
        ] {
            assert_eq!(parsed(text).unwrap(), origin);
        }
        for text in [
            "*",
            "null",
            "a.example",
            "https://*.example",
            "https://a/b",
            "https://a:x",
            "https://u@a",
            "ftp://a",
            "http://",
        ] {
            assert!(parsed(text).is_err(), "{text}");
        }
    }
}
