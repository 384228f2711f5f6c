//! The object store's settings, as a server sees them.

use std::io::Write as _;
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, mpsc};
use std::thread;

use rustls::{ServerConnection, StreamOwned};

use super::*;
use crate::outgoing_proxy::server_tls;

/// A server that never responds. `read` returns a connection's request.
fn silent_server(
    read: impl Fn(&TcpStream) -> Result<String> + Send + 'static,
) -> Result<(String, mpsc::Receiver<String>)> {
    let (listener, (sender, requests)) = (TcpListener::bind("127.0.0.1:0")?, mpsc::channel());
    let url = format!("http://{}", listener.local_addr()?);
    thread::spawn(move || {
        let mut open = Vec::new();
        for stream in listener.incoming().map_while(Result::ok) {
            if let Some(head) = read(&stream).ok().filter(|head| !head.is_empty()) {
                drop(sender.send(head));
            }
            open.push(stream);
        }
    });
    Ok((url, requests))
}

#[test]
fn requests_follow_the_settings_and_a_silent_store_is_reported() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let [ca, keys] = ["ca.crt", "keys"].map(|name| dir.path().join(name));
    let own = rcgen::generate_simple_self_signed(["logs.store.test".to_owned()])?;
    fs::write(&ca, own.cert.pem())?;
    fs::write(&keys, "AWS_ACCESS_KEY_ID=alice\nAWS_SECRET_ACCESS_KEY=hunter2")?;
    let tls = server_tls(&own)?;
    let tls = Arc::new(tls);
    // It is also the proxy, so no host name is resolved.
    let (proxy, requests) = silent_server(move |mut stream| {
        http::read_head(stream);
        stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n")?;
        Ok(http::read_head(StreamOwned::new(ServerConnection::new(tls.clone())?, stream)))
    })?;
    let programs =
        Programs::default().with_variable("https_proxy", &proxy).with_variable("no_proxy", "other.test");
    let mut node = Dev::planned(
        programs,
        &[
            "--set=semel.object.store.url=s3://logs/production",
            "--set=semel.object.store.endpoint=https://store.test",
            "--set=semel.object.store.s3.addressing=virtual",
            "--set=semel.object.store.region=north-7",
            "--set=semel.object.store.request.timeout.ms=500",
            &format!("--set=semel.object.store.ca.file={}", ca.display()),
            &format!("--set=semel.object.store.credentials.file={}", keys.display()),
        ],
    )?;
    node.launch()?;
    let head = requests.recv_timeout(LIMIT)?;
    for expected in ["host: logs.store.test", "prefix=production", "Credential=alice/", "/north-7/s3/"] {
        ensure!(head.contains(expected), "{head}");
    }
    let cause = Cli(node.addresses().grpc, String::new()).names("object_store_failing", "broker")?;
    ensure!(cause.to_string().contains("timed out"), "{cause}");
    node.stop()?;
    ensure!(!crate::logins::log(&node)?.contains("hunter2"));
    Ok(())
}

#[test]
fn workload_identity_exchanges_the_pods_token() -> Result<()> {
    let token = tempfile::NamedTempFile::new()?;
    fs::write(&token, "pod-token")?;
    let (url, requests) = silent_server(|stream| Ok(http::read_head(stream)))?;
    let (issuer, path) = (format!("{url}/credentials"), token.path().display().to_string());
    let programs = Programs::default()
        .with_variable("AWS_CONTAINER_CREDENTIALS_FULL_URI", &issuer)
        .with_variable("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", &path);
    let mut node = Dev::planned(
        programs,
        &[
            "--set=semel.object.store.url=s3://logs",
            "--set=semel.object.store.authentication=workload-identity",
            &format!("--set=semel.object.store.endpoint={url}"),
        ],
    )?;
    node.launch()?;
    let head = requests.recv_timeout(LIMIT)?;
    ensure!(head.starts_with("GET /credentials ") && head.contains("pod-token"), "{head}");
    node.stop()
}

#[test]
fn uploads_name_the_kms_key() -> Result<()> {
    const EMPTY_LISTING: &[u8] =
        b"HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 19\r\n\r\n<ListBucketResult/>";
    let (url, uploads) = silent_server(|mut stream| match http::read_head(stream) {
        head if head.starts_with("PUT ") => Ok(head),
        _ => Ok(stream.write_all(EMPTY_LISTING).map(|()| String::new())?),
    })?;
    let programs = Programs::default()
        .with_variable("AWS_ACCESS_KEY_ID", "a")
        .with_variable("AWS_SECRET_ACCESS_KEY", "b");
    let endpoint = format!("--set=semel.object.store.endpoint={url}");
    let settings = [
        "--set=semel.object.store.url=s3://logs",
        "--set=semel.object.store.s3.kms.key=alias/logs",
        &endpoint,
    ];
    let mut node = Dev::planned(programs, &settings)?;
    node.launch()?;
    let head = uploads.recv_timeout(LIMIT)?;
    ensure!(head.contains("x-amz-server-side-encryption-aws-kms-key-id: alias/logs"), "{head}");
    node.stop()
}
