//! A node's HTTP port: metrics and health.

use std::io::{BufRead as _, BufReader, Read, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use anyhow::{Context as _, Result};

/// The status and the body of a GET.
///
/// # Errors
/// Nobody listens, or there is no HTTP response within a minute.
pub fn get(address: SocketAddr, path: &str) -> Result<(u16, String)> {
    exchange(address, &format!("GET {path} HTTP/1.0\r\nHost: localhost\r\n\r\n"))
}

/// The server-sent events of a stream that ends by itself.
///
/// # Errors
/// As [`get`].
pub fn events(address: SocketAddr, path: &str) -> Result<String> {
    let request = format!("GET {path} HTTP/1.0\r\nHost: localhost\r\nAccept: text/event-stream\r\n\r\n");
    Ok(exchange(address, &request)?.1)
}

/// The status and the body of a request such as `PUT /config`, with a body of JSON.
///
/// # Errors
/// As [`get`].
pub fn send(address: SocketAddr, request: &str, body: &str) -> Result<(u16, String)> {
    let headers =
        format!("Host: localhost\r\nContent-Type: application/json\r\nContent-Length: {}", body.len());
    exchange(address, &format!("{request} HTTP/1.0\r\n{headers}\r\n\r\n{body}"))
}

fn exchange(address: SocketAddr, request: &str) -> Result<(u16, String)> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(Duration::from_secs(60)))?;
    stream.write_all(request.as_bytes())?;
    let mut text = String::new();
    stream.read_to_string(&mut text)?;
    let (head, body) = text.split_once("\r\n\r\n").context("an HTTP response")?;
    Ok((head.split(' ').nth(1).context("an HTTP status")?.parse()?, body.to_owned()))
}

/// The value of a metric without labels.
///
/// # Errors
/// The node does not answer, or has no such metric.
pub fn metric(address: SocketAddr, name: &str) -> Result<f64> {
    let (_, text) = get(address, "/metrics")?;
    let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok());
    value.ok_or_else(|| anyhow::anyhow!("there is no metric {name}"))
}

/// The request line and the headers, as a mock server reads them.
pub fn read_head(stream: impl Read) -> String {
    let lines = BufReader::new(stream).lines().map_while(Result::ok);
    lines.take_while(|line| !line.is_empty()).collect::<Vec<_>>().join("\n")
}
