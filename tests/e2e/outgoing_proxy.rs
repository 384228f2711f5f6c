//! A node that can reach its identity provider and its collector only through an HTTP proxy.

use std::io::Write;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::{fs, thread};

use anyhow::{Result, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rustls::pki_types::PrivateKeyDer;
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use semel_tests::http::read_head;
use semel_tests::node::Dev;
use semel_tests::wire::Conn;
use semel_tests::{clock, wait};
use serde_json::json;

use crate::logins::{LIMIT, Secrets, log, log_in, signed};
use crate::telemetry::exporting_to;

/// A proxy that requires a password. It also acts as the servers behind it, so no host name is resolved.
struct MockProxy {
    address: SocketAddr,
    secrets: Secrets,
    tls: Arc<ServerConfig>,
    /// The request line and headers of each authorized request, including those inside tunnels.
    requests: Mutex<Vec<String>>,
}

impl MockProxy {
    fn start() -> Result<Arc<Self>> {
        let (listener, secrets) = (TcpListener::bind("127.0.0.1:0")?, Secrets::new()?);
        let own =
            rcgen::generate_simple_self_signed(["login.test", "keys.test", "otel.test"].map(String::from))?;
        fs::write(secrets.path("servers.crt"), own.cert.pem())?;
        let tls = server_tls(&own)?;
        let proxy = Arc::new(Self {
            address: listener.local_addr()?,
            secrets,
            tls: tls.into(),
            requests: Mutex::default(),
        });
        let weak = Arc::downgrade(&proxy);
        thread::spawn(move || {
            while let (Ok((stream, _)), Some(proxy)) = (listener.accept(), weak.upgrade()) {
                thread::spawn(move || proxy.serve(stream));
            }
        });
        Ok(proxy)
    }

    fn serve(&self, mut stream: TcpStream) -> Result<()> {
        let head = read_head(&mut stream);
        if !head.contains(&format!("Basic {}", STANDARD.encode("semel:hunter2@"))) {
            return Ok(stream.write_all(b"HTTP/1.1 407 Denied\r\n\r\n")?);
        }
        self.requests.lock().unwrap().push(head.clone());
        stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n")?;
        if !head.starts_with("CONNECT ") {
            return Ok(());
        }
        let mut tunnel = StreamOwned::new(ServerConnection::new(self.tls.clone())?, stream);
        let head = read_head(&mut tunnel);
        ensure!(!head.contains("authorization"), "the proxy's password reached the server");
        let status =
            if head.contains("login.test") { "302 Found\r\nlocation: https://keys.test/" } else { "200 OK" };
        self.requests.lock().unwrap().push(head);
        let keys = fs::read_to_string(self.secrets.path("keys.json"))?;
        Ok(write!(tunnel, "HTTP/1.1 {status}\r\ncontent-length: {}\r\n\r\n{keys}", keys.len())?)
    }

    /// The node exports traces over gRPC with TLS, and metrics over plain HTTP.
    fn node(&self, password: &str) -> Result<Dev> {
        let (url, ca) =
            (format!("http://semel:{password}@{}", self.address), self.secrets.path("servers.crt"));
        let programs = exporting_to("https://otel.test:4317")
            .with_variable("OTEL_EXPORTER_OTLP_TRACES_CERTIFICATE", &ca)
            .with_variable("OTEL_EXPORTER_OTLP_METRICS_ENDPOINT", "http://otel.test/metrics")
            .with_variable("OTEL_EXPORTER_OTLP_METRICS_PROTOCOL", "http/protobuf")
            .with_variable("RUST_LOG", "info,reqwest=trace,hyper_util=trace")
            .with_variable("https_proxy", "")
            .with_variable("HTTPS_PROXY", &url)
            .with_variable("http_proxy", &url)
            .with_variable("no_proxy", "other.test");
        let arguments = format!(
            "--set=sasl.enabled.mechanisms=OAUTHBEARER --set=semel.node.secret.file={} \
             --set=sasl.oauthbearer.jwks.endpoint.url=https://login.test/keys?key=hunter2 \
             --set=semel.oauthbearer.jwks.ca.file={ca} --set=sasl.oauthbearer.expected.issuer=issuer \
             --set=sasl.oauthbearer.expected.audience=semel",
            self.secrets.path("node.secret")
        );
        let mut node = Dev::planned(programs, &arguments.split_whitespace().collect::<Vec<_>>())?;
        node.launch()?;
        Ok(node)
    }
}

fn stop_and_check_log(mut node: Dev) -> Result<()> {
    node.stop()?;
    let log = log(&node)?;
    ensure!(!log.contains("hunter2") && !log.contains(&STANDARD.encode("semel:hunter")), "{log}");
    Ok(())
}

#[test]
fn signing_keys_and_telemetry_go_through_the_proxy() -> Result<()> {
    let proxy = MockProxy::start()?;
    let node = proxy.node("hunter2%40")?;
    let claims =
        json!({"iss": "issuer", "aud": "semel", "sub": "alice", "exp": clock::unix_ms() / 1000 + 600});
    let login = log_in(&mut Conn::open(node.kafka())?, &signed(claims))?;
    ensure!(login.is_ok(), "{login:?}");
    for expected in [
        "CONNECT keys.test:443 ",
        "CONNECT otel.test:4317 ",
        "PRI * HTTP/2",
        "POST http://otel.test/metrics ",
    ] {
        wait::until(expected, LIMIT, || {
            Ok(proxy.requests.lock().unwrap().iter().any(|head| head.starts_with(expected)).then_some(()))
        })?;
    }
    stop_and_check_log(node)
}

#[test]
fn a_rejected_proxy_password_is_reported_but_not_logged() -> Result<()> {
    let proxy = MockProxy::start()?;
    let node = proxy.node("hunter2-wrong")?;
    let expected = format!("proxy authorization required (through the proxy http://{})", proxy.address);
    wait::until("the warning", LIMIT, || Ok(log(&node)?.contains(&expected).then_some(())))?;
    stop_and_check_log(node)
}

/// The TLS settings of a mock server with this certificate.
pub(crate) fn server_tls(own: &rcgen::CertifiedKey<rcgen::KeyPair>) -> Result<ServerConfig> {
    let key = PrivateKeyDer::Pkcs8(own.signing_key.serialize_der().into());
    let builder =
        ServerConfig::builder_with_provider(semel_tls::provider()).with_safe_default_protocol_versions()?;
    Ok(builder.with_no_client_auth().with_single_cert(vec![own.cert.der().clone()], key)?)
}
