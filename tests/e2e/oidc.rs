//! OAUTHBEARER against a real OpenID Connect provider on loopback, whose keys the broker fetches over TLS with a private CA.

use std::collections::BTreeSet;
use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use semel_tests::node::{Dev, Process, free_port};
use semel_tests::tools::{self, go_client, kafka_tool};
use semel_tests::wire::Conn;
use semel_tests::{clock, wait};
use serde_json::Value;

use crate::logins::{LIMIT, Secrets, log, log_in};

/// The addresses and certificate of a provider, which outlive its processes.
struct Provider {
    secrets: Secrets,
    http: u16,
    https: u16,
}

impl Provider {
    fn planned() -> Result<Self> {
        Ok(Self { secrets: Secrets::new()?, http: free_port()?, https: free_port()? })
    }

    /// With a new key.
    fn start(&self, algorithm: &str) -> Result<Process> {
        let mut command = Command::new("node");
        command.args(["tests/clients/oidc/provider.mjs", ".tools"].map(|path| tools::root().join(path)));
        command.args([&self.http.to_string(), &self.https.to_string(), &self.secrets.path(""), algorithm]);
        let mut process = Process::spawn("provider", command, self.secrets.path("provider.log").as_ref())?;
        process.line("the ready line", LIMIT, |line| (line == "provider ready").then_some(()))?;
        Ok(process)
    }

    /// `trust` names the CA of the keys' URL.
    fn node(&self, trust: &str) -> Result<Dev> {
        self.secrets.node(&format!(
            "--set=sasl.enabled.mechanisms=OAUTHBEARER --set=connections.max.reauth.ms=4000 \
             --set=sasl.oauthbearer.jwks.endpoint.url=https://127.0.0.1:{}/jwks {trust} \
             --set=sasl.oauthbearer.expected.issuer=http://127.0.0.1:{}",
            self.https, self.http
        ))
    }

    /// By the grant `client_credentials`.
    fn token(&self, client: &str) -> Result<String> {
        let (basic, form) = (STANDARD.encode(format!("{client}:secret")), "grant_type=client_credentials");
        let (mut stream, mut answer) = (TcpStream::connect(("127.0.0.1", self.http))?, String::new());
        stream.set_read_timeout(Some(LIMIT))?;
        write!(
            stream,
            "POST /token HTTP/1.0\r\nHost: 127.0.0.1\r\nAuthorization: Basic {basic}\r\n\
             Content-Type: application/x-www-form-urlencoded\r\nContent-Length: {}\r\n\r\n{form}",
            form.len()
        )?;
        stream.read_to_string(&mut answer)?;
        let body: Value = serde_json::from_str(answer.split_once("\r\n\r\n").context("an HTTP response")?.1)?;
        Ok(body["access_token"].as_str().context(answer)?.to_owned())
    }
}

/// Runs a client that must succeed, and must not send its loopback calls to a proxy.
fn run(mut client: Command) -> Result<String> {
    client.env("no_proxy", "127.0.0.1");
    tools::run(client, None, LIMIT)?.ok()
}

fn who_am_i(node: &Dev, token: &str) -> Result<String> {
    let mut client = Command::new(tools::root().join(".tools/grpc/bin/python"));
    client
        .arg(tools::root().join("tests/clients/grpc/python/whoami.py"))
        .arg(node.addresses().grpc.to_string());
    client.env("PYTHONPATH", tools::root().join(".tools/grpc/stubs")).env("TOKEN", token);
    Ok(run(client)?.trim().to_owned())
}

/// Whether the user has logged in twice on one connection.
fn has_renewed(log: &str, user: &str) -> bool {
    let logins = log.lines().filter(|line| line.contains(&format!(r#"event="login" user="{user}""#)));
    let mut seen = BTreeSet::new();
    logins.filter_map(|line| line.split("host=").nth(1)).any(|host| !seen.insert(host))
}

#[test]
fn clients_log_in_and_renew_their_logins() -> Result<()> {
    let provider = Provider::planned()?;
    let trust = format!("--set=semel.oauthbearer.jwks.ca.file={}", provider.secrets.path("ca.crt"));
    let (_running, mut node) = (provider.start("RS256")?, provider.node(&trust)?);
    let (bootstrap, token_url) =
        (node.kafka().to_string(), format!("http://127.0.0.1:{}/token", provider.http));

    let properties = provider.secrets.path("java.properties");
    let settings = format!(
        "bootstrap.servers={bootstrap}\nsecurity.protocol=SASL_PLAINTEXT\nsasl.mechanism=OAUTHBEARER\n\
         sasl.login.callback.handler.class=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginCallbackHandler\n\
         sasl.jaas.config=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required extension_trace=\"test\";\n\
         sasl.oauthbearer.token.endpoint.url={token_url}\nsasl.oauthbearer.client.credentials.client.id=java\n\
         sasl.oauthbearer.client.credentials.client.secret=secret\n"
    );
    fs::write(&properties, settings)?;
    let load = [
        "--topic=logins",
        "--num-records=3000",
        "--throughput=10",
        "--record-size=10",
        "--command-config",
        &properties,
    ];
    let mut java = kafka_tool("org.apache.kafka.tools.ProducerPerformance", &load);
    java.env("JAVA_TOOL_OPTIONS", format!("-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={token_url}"));
    java.env("no_proxy", "127.0.0.1");
    // Its rate counts from before the login, so a fixed number of records may all be sent within one session.
    let mut java = Process::spawn("java", java, provider.secrets.path("java.log").as_ref())?;
    wait::until("Java's second login", LIMIT, || Ok(has_renewed(&log(&node)?, "java").then_some(())))?;
    java.line("acknowledged records", LIMIT, |line| line.contains("records sent").then_some(()))?;
    drop(java);

    let mut librdkafka = Command::new(tools::root().join(".tools/clients/bin/python"));
    librdkafka.arg(tools::root().join("tests/clients/python/oidc.py")).args([&bootstrap, &token_url]);
    run(librdkafka)?;

    let mut franz = go_client(&["oauth", &bootstrap]);
    franz.env("TOKEN", provider.token("franz-go")?);
    run(franz)?;

    let log = log(&node)?;
    for user in ["java", "librdkafka", "franz-go"] {
        ensure!(has_renewed(&log, user), "{user} never logged in twice on one connection:\n{log}");
    }
    ensure!(!log.contains("login_failed") && !log.contains("not authenticated"), "{log}");
    let principal = who_am_i(&node, &provider.token("grpc")?)?;
    ensure!(principal == "User:grpc", "{principal}");
    node.stop()
}

#[test]
fn long_keys_rotate_and_bad_tokens_are_refused() -> Result<()> {
    let provider = Provider::planned()?;
    let trust = format!("--set=semel.oauthbearer.jwks.ca.file={}", provider.secrets.path("ca.crt"));
    // The provider is not up yet.
    let mut node = provider.node(&trust)?;
    let accepts = |token: &str| -> Result<()> {
        let (kafka, grpc) = (log_in(&mut Conn::open(node.kafka())?, token)?, who_am_i(&node, token)?);
        ensure!(kafka == Ok(4000) && grpc == "User:grpc", "{kafka:?}, {grpc}");
        Ok(())
    };
    let refuses = |token: &str, why: &str| -> Result<()> {
        let (kafka, grpc) = (log_in(&mut Conn::open(node.kafka())?, token)?, who_am_i(&node, token)?);
        ensure!(kafka.as_ref().is_err_and(|said| said.contains(why)), "{why}: {kafka:?}");
        ensure!(grpc.starts_with("UNAUTHENTICATED") && grpc.contains(why), "{why}: {grpc}");
        Ok(())
    };

    let running = provider.start("RS256")?;
    let (old, brief, issued) = (provider.token("grpc")?, provider.token("brief")?, clock::unix_ms());
    accepts(&old)?;
    refuses(&provider.token("astray")?, "expected audience")?;
    let [header, claims, _]: [&str; 3] =
        old.split('.').collect::<Vec<_>>().try_into().ok().context("a JWT")?;
    refuses(&format!("{}.{claims}.", URL_SAFE_NO_PAD.encode(r#"{"alg":"none"}"#)), "is not signed by")?;
    refuses(&format!("{header}.{claims}."), "signature is invalid")?;
    wait::until("the token's end", LIMIT, || Ok((clock::unix_ms() > issued + 1000).then_some(())))?;
    refuses(&brief, "has expired")?;

    drop(running);
    accepts(&old)?;
    let _running = provider.start("ES256")?;
    accepts(&provider.token("grpc")?)?;
    refuses(&old, "any of the issuer's keys")?;
    node.stop()
}
