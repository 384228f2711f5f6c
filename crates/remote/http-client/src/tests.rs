//! Proxy selection, redirects and compression. The end-to-end module `outgoing_proxy` sends requests through a proxy.

use std::io::Write as _;

use axum::{Router, http::HeaderMap, response::Redirect, routing::any};
use bytes::Bytes;
use flate2::{Compression, write::GzEncoder};
use hyper::{Method, Request, Response};
use tokio::net::{TcpListener, TcpSocket};

use crate::{BODY_BYTES_MAX, Endpoint, proxy, redirect};

/// Returns the proxy's host, `direct`, or the error.
fn route(url: &str, variables: &str) -> String {
    let environment = |name: &str| {
        variables.split(';').find_map(|pair| Some(pair.strip_prefix(name)?.strip_prefix('=')?.to_owned()))
    };
    match proxy::select(&url.parse().unwrap(), environment) {
        Ok(proxy) => proxy.map_or("direct".to_owned(), |proxy| proxy.host_str().unwrap().to_owned()),
        Err(error) => error.to_string(),
    }
}

#[test]
fn the_most_specific_variable_selects_the_proxy() {
    for (url, variables, expected) in [
        ("https://idp.test", "HTTPS_PROXY=http://a:1;HTTP_PROXY=b;all_proxy=c", "a"),
        ("http://idp.test", "HTTPS_PROXY=a;HTTP_PROXY=user:password@b:1;all_proxy=c", "b"),
        ("https://idp.test", "HTTPS_PROXY=a;https_proxy=https://b/", "b"),
        ("https://idp.test", "https_proxy=;ALL_PROXY=c", "c"),
        ("https://idp.test", "http_proxy=b", "direct"),
    ] {
        assert_eq!(route(url, variables), expected, "{variables}");
    }
}

#[test]
fn local_and_excluded_hosts_bypass_the_proxy() {
    for host in ["LOCALHOST:1", "idp.localhost", "127.0.0.2", "[::1]", "[::ffff:127.0.0.1]", "0.0.0.0"] {
        assert_eq!(route(&format!("http://{host}"), "ALL_PROXY=socks5://a"), "direct", "{host}");
    }
    for (host, matching, other) in [
        ("a.idp.test", "*|x, IDP.test|.idp.test|*.idp.test|a.idp.test:443", "dp.test,,a.idp.test:80"),
        ("192.0.2.1", "*|192.0.2.0/24|192.0.2.1:443", "192.0.2.10"),
        ("[2001:db8::443]", "2001:db8::443|[2001:db8::443]:443|2001:db8::/32", "2001:db8::1"),
    ] {
        let with = |list| route(&format!("https://{host}"), &format!("ALL_PROXY=a;NO_PROXY={list}"));
        matching.split('|').for_each(|list| assert_eq!(with(list), "direct", "{list}"));
        assert_eq!(with(other), "a");
    }
}

#[test]
fn an_invalid_proxy_is_reported_without_its_value() {
    for value in ["socks5://u:hunter2@a", "http://u:hunter2@a:port", "http://hunter2:1/2@a", "hunter2:#@a"] {
        let error = route("https://idp.test", &format!("HTTPS_PROXY={value}"));
        assert!(error.starts_with("HTTPS_PROXY is not valid") && !error.contains("hunter2"), "{error}");
    }
}

#[test]
fn unsafe_redirects_are_refused() {
    let get = Request::new(Bytes::new());
    let with_key = Request::get("/").header("x-api-key", "hunter2").body(Bytes::new()).unwrap();
    let post = Request::post("/").body("hunter2".into()).unwrap();
    for (request, from, status, to, expected) in [
        (&get, "https://a.test", 302, "http://a.test/?hunter2", "does not use TLS"),
        (&get, "http://localhost", 302, "http://a.test", "does not use TLS"),
        (&get, "https://a.test", 302, "https://u:hunter2@a.test", "user name or password"),
        (&get, "https://a.test", 302, "file:///hunter2", "invalid location"),
        (&with_key, "https://a.test", 302, "//b.test", "another origin"),
        (&post, "https://a.test", 307, "https://a.test:444", "another origin"),
        (&post, "https://a.test", 302, "/login", "to a GET"),
    ] {
        let response = Response::builder().status(status).header("location", to).body(()).unwrap();
        let error = redirect::target(request, &from.parse().unwrap(), &response).unwrap_err().to_string();
        assert!(error.contains(expected) && !error.contains("hunter2"), "{error}");
    }
}

async fn serve(router: Router) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(axum::serve(listener, router).into_future());
    url
}

/// Returns the response's body, or the error.
async fn send(url: &str, path: &str, body: &str) -> String {
    let method = if body.is_empty() { Method::GET } else { Method::POST };
    let endpoint = Endpoint::parse(&format!("{url}{path}?key=hunter2"), None).unwrap();
    let response = endpoint.send(method, &[("accept", "text/plain")], body.to_owned()).await;
    let text =
        response.map_or_else(|error| error.to_string(), |response| String::from_utf8(response.body).unwrap());
    assert!(!text.contains("hunter2"), "{text}");
    text
}

#[tokio::test]
async fn safe_redirects_are_followed_up_to_the_limit() {
    let echo =
        Router::new().route("/", any(async |headers: HeaderMap, body: String| format!("{headers:?} {body}")));
    let other = serve(echo.clone()).await;
    let router = echo
        .route("/moved", any(Redirect::permanent("/")))
        .route("/away", any(Redirect::temporary(&other)))
        .route("/loop", any(Redirect::to("/loop")));
    let url = serve(router).await;
    assert!(send(&url, "/moved", "form").await.ends_with(" form"));
    assert!(send(&url, "/away", "").await.contains("text/plain"));
    assert!(send(&url, "/away", "form").await.contains("another origin"));
    assert_eq!(send(&url, "/loop", "").await, "more than 5 redirects");
}

#[tokio::test]
async fn the_body_limit_applies_after_decompression() {
    let spaces = async |length: String| {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(&vec![b' '; length.parse().unwrap()]).unwrap();
        ([("content-encoding", "gzip")], encoder.finish().unwrap())
    };
    let url = serve(Router::new().route("/", any(spaces))).await;
    assert_eq!(send(&url, "/", &BODY_BYTES_MAX.to_string()).await.len(), BODY_BYTES_MAX);
    assert!(send(&url, "/", &(BODY_BYTES_MAX + 1).to_string()).await.contains("larger than"));
}

#[tokio::test]
async fn an_unsupported_encoding_is_named() {
    let url =
        serve(Router::new().route("/", any(async |name: String| ([("content-encoding", name)], "{}")))).await;
    for name in ["GZIP", "x-gzip", "br"] {
        assert!(send(&url, "/", name).await.contains(&format!("Content-Encoding '{name}'")), "{name}");
    }
    assert_eq!(send(&url, "/", "Identity").await, "{}");
}

#[tokio::test]
async fn an_error_shows_its_cause() {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let error = send(&format!("http://{}", socket.local_addr().unwrap()), "/", "").await;
    assert!(error.contains("Connection refused"), "{error}");
}
