//! Logins at the Kafka listener: PLAIN, certificates and tokens, and what the audit log and the metrics say of them.

use std::fs;
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD as BASE64};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DistinguishedName, DnType, IsCa, KeyPair};
use ring::signature::{Ed25519KeyPair, KeyPair as _};
use semel_tests::node::{Dev, binary};
use semel_tests::tools::{self, Output, kcat};
use semel_tests::wire::{Body, Conn, Fate, Reader, frame};
use semel_tests::{clock, http, wait};
use serde_json::json;
use tempfile::TempDir;

pub(crate) const LIMIT: Duration = Duration::from_secs(180);

/// A folder with a CA; certificates of it for 127.0.0.1, `tls`, `shop` and `guest`; a node secret; and an issuer's key set.
pub(crate) struct Secrets(TempDir);

impl Secrets {
    pub(crate) fn new() -> Result<Self> {
        let mut ca = CertificateParams::default();
        ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let (ca, made) = (CertifiedIssuer::self_signed(ca, KeyPair::generate()?)?, Self(TempDir::new()?));
        fs::write(made.path("ca.crt"), ca.pem())?;
        for (name, unit) in [("tls", "Nodes"), ("shop", "Services"), ("guest", "Guests")] {
            let (key, mut params) = (KeyPair::generate()?, CertificateParams::new(["127.0.0.1".to_owned()])?);
            params.distinguished_name = DistinguishedName::new();
            params.distinguished_name.push(DnType::OrganizationalUnitName, unit);
            params.distinguished_name.push(DnType::CommonName, name);
            fs::write(made.path(&format!("{name}.crt")), params.signed_by(&key, &ca)?.pem())?;
            fs::write(made.path(&format!("{name}.key")), key.serialize_pem())?;
        }
        fs::write(made.path("node.secret"), "a secret of the test's own nodes\n")?;
        let key = json!({"kty": "OKP", "crv": "Ed25519", "x": BASE64.encode(signer().public_key())});
        fs::write(made.path("keys.json"), json!({"keys": [key]}).to_string())?;
        Ok(made)
    }

    pub(crate) fn path(&self, name: &str) -> String {
        self.0.path().join(name).display().to_string()
    }

    /// A node with these further arguments, which trusts the issuer.
    pub(crate) fn node(&self, arguments: &str) -> Result<Dev> {
        let usual = [
            format!("semel.node.secret.file={}", self.path("node.secret")),
            format!("sasl.oauthbearer.jwks.endpoint.url=file://{}", self.path("keys.json")),
            "sasl.oauthbearer.expected.issuer=issuer".to_owned(),
            "sasl.oauthbearer.expected.audience=semel".to_owned(),
            "sasl.oauthbearer.clock.skew.seconds=0".to_owned(),
        ];
        let is_kept =
            |setting: &&String| setting.split('=').next().is_some_and(|name| !arguments.contains(name));
        let usual = usual.iter().filter(is_kept).flat_map(|setting| ["--set", setting]);
        Dev::start_with(&usual.chain(arguments.split_whitespace()).collect::<Vec<_>>())
    }

    /// A node with TLS and these mechanisms, at which Alice's password is `pencil`.
    fn node_with_alice(&self, mechanisms: &str) -> Result<Dev> {
        let tls = format!("--tls-dir={}", self.path(""));
        let node = self.node(&format!("{tls} --set=sasl.enabled.mechanisms={mechanisms}"))?;
        fs::create_dir(self.path("users"))?;
        fs::write(self.path("users/alice"), "pencil\n")?;
        let mut apply = Command::new(binary("semel")?);
        apply.args([format!("--server={}", node.addresses().grpc), tls]);
        apply.args(["--node-secret-file", &self.path("node.secret"), "user", "apply", &self.path("users")]);
        tools::run(apply, None, LIMIT)?.ok()?;
        Ok(node)
    }

    /// Lists the cluster by librdkafka, over TLS.
    fn list(&self, node: &Dev, words: &str) -> Result<Output> {
        let mut command = kcat(&["-L", "-b", &node.kafka().to_string()]);
        command.arg(format!("-Xssl.ca.location={}", self.path("ca.crt"))).args(words.split_whitespace());
        tools::run(command, None, LIMIT)
    }
}

fn signer() -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[1; 32]).expect("any 32 bytes are a key")
}

/// Of Alice, until `expires_ms`.
fn token(expires_ms: i64) -> String {
    signed(json!({"iss": "issuer", "aud": "semel", "sub": "alice", "exp": expires_ms as f64 / 1000.0}))
}

pub(crate) fn signed(claims: serde_json::Value) -> String {
    let signed = [json!({"alg": "EdDSA"}), claims].map(|part| BASE64.encode(part.to_string())).join(".");
    format!("{signed}.{}", BASE64.encode(signer().sign(signed.as_bytes())))
}

/// Logs in by OAUTHBEARER: the lifetime in ms, or the message of the denial.
pub(crate) fn log_in(conn: &mut Conn, token: &str) -> Result<Result<i64, String>> {
    ensure!(Reader(&conn.call(17, 1, &Body::new().str("OAUTHBEARER"))?).i16()? == 0, "the handshake failed");
    let mut send = |message: &str| -> Result<_> {
        let answer = conn.call(36, 1, &Body::new().bytes(message.as_bytes()))?;
        let mut r = Reader(&answer);
        Ok((r.i16()?, r.str()?.to_owned(), r.bytes()?.to_vec(), r.i64()?))
    };
    let (code, message, challenge, lifetime_ms) = send(&format!("n,,\x01auth=Bearer {token}\x01\x01"))?;
    ensure!(code == 0, "the first step failed: {message}");
    if challenge.is_empty() {
        return Ok(Ok(lifetime_ms));
    }
    let (code, message, ..) = send("\x01")?;
    ensure!(code == 58, "not SASL_AUTHENTICATION_FAILED but {code}");
    Ok(Err(message))
}

pub(crate) fn log(node: &Dev) -> Result<String> {
    Ok(fs::read_to_string(node.scratch().join("node.log"))?)
}

/// Waits for an audit line with all these parts.
fn audited(node: &Dev, parts: &[&str]) -> Result<()> {
    wait::until(format!("an audit line with {parts:?}"), Duration::from_secs(20), || {
        Ok(log(node)?.lines().any(|line| parts.iter().all(|part| line.contains(part))).then_some(()))
    })
}

#[test]
fn plain_takes_the_stored_password_only() -> Result<()> {
    let secrets = Secrets::new()?;
    let mut node = secrets.node_with_alice("PLAIN")?;
    let by = |user: &str, password: &str| {
        let login = format!("-Xsasl.mechanism=PLAIN -Xsasl.username={user} -Xsasl.password={password}");
        secrets.list(&node, &format!("-Xsecurity.protocol=SASL_SSL {login}"))
    };
    by("alice", "pencil -m60")?.ok()?;
    audited(&node, &[r#"event="login""#, r#"user="alice""#, r#"mechanism="PLAIN""#, "host=127.0.0.1:"])?;
    for (user, password) in [("alice", "crayon"), ("nobody", "pencil")] {
        ensure!(by(user, &format!("{password} -m1"))?.code == Some(1), "{user} got in");
        audited(&node, &["login_failed", &format!("user={user:?}"), "invalid credentials"])?;
    }
    ensure!(!["pencil", "crayon"].iter().any(|password| log(&node).is_ok_and(|log| log.contains(password))));
    let (_, metrics) = http::get(node.addresses().http, "/metrics")?;
    ensure!(metrics.contains(r#"mechanism="PLAIN",result="denied"}"#), "{metrics}");
    node.stop()
}

#[test]
fn a_certificate_is_the_user_that_the_rules_make_of_it() -> Result<()> {
    let secrets = Secrets::new()?;
    let rules = "--set=ssl.principal.mapping.rules=RULE:^CN=(.*?),OU=Services$/$1/U";
    let mut node =
        secrets.node(&format!("--tls-dir={} --set=ssl.client.auth=required {rules}", secrets.path("")))?;
    let by = |name: &str, seconds: u8| {
        let files =
            format!("-Xssl.certificate.location={0}.crt -Xssl.key.location={0}.key", secrets.path(name));
        secrets.list(&node, &format!("-Xsecurity.protocol=SSL {files} -m{seconds}"))
    };
    by("shop", 60)?.ok()?;
    audited(&node, &[r#"event="login""#, r#"user="SHOP""#, r#"mechanism="certificate""#])?;
    ensure!(by("guest", 1)?.code == Some(1), "a subject without a rule got in");
    audited(&node, &["login_failed", "CN=guest,OU=Guests"])?;
    node.stop()
}

#[test]
fn semel_gives_each_certificate_its_own_quota() -> Result<()> {
    let secrets = Secrets::new()?;
    let tls = format!("--tls-dir={}", secrets.path(""));
    let mut node = secrets.node(&format!("{tls} --set=ssl.client.auth=required"))?;
    let semel = |words: &str| {
        let mut command = Command::new(binary("semel")?);
        command.arg(format!("--server={}", node.addresses().grpc)).arg(&tls);
        command.args(["--node-secret-file", &secrets.path("node.secret")]).args(words.split(' '));
        tools::run(command, None, LIMIT)?.ok()
    };
    semel("topic create t")?;
    semel("quota set --user CN=shop,OU=Services --produce 1000")?;
    fs::write(secrets.path("record"), [b'x'; 100_000])?;
    let is_throttled = |name: &str| {
        let mut command =
            kcat(&["-P", "-v", "-t", "t", "-b", &node.kafka().to_string(), "-Xsecurity.protocol=SSL"]);
        for (setting, file) in
            [("ca", "ca.crt"), ("certificate", &format!("{name}.crt")), ("key", &format!("{name}.key"))]
        {
            command.arg(format!("-Xssl.{setting}.location={}", secrets.path(file)));
        }
        command.arg(secrets.path("record"));
        let output = tools::run(command, None, LIMIT)?;
        ensure!(output.code == Some(0), "{output:?}");
        Ok(output.stderr.contains("throttled"))
    };
    wait::until("the quota of the subject", LIMIT, || Ok(is_throttled("shop")?.then_some(())))?;
    ensure!(!is_throttled("guest")?, "a client rests for another");
    node.stop()
}

#[test]
fn a_connection_lasts_as_long_as_its_newest_token() -> Result<()> {
    let secrets = Secrets::new()?;
    let mut node = secrets.node("--set=sasl.enabled.mechanisms=OAUTHBEARER")?;
    let [mut renewed, mut lapsed] = [Conn::open(node.kafka())?, Conn::open(node.kafka())?];
    // The first login may wait for the keys.
    ensure!(log_in(&mut renewed, &token(clock::unix_ms() + 600_000))?.is_ok());
    let ends = clock::unix_ms() + 2000;
    for conn in [&mut renewed, &mut lapsed] {
        let lifetime = log_in(conn, &token(ends))?;
        ensure!(matches!(lifetime, Ok(1..=2000)), "{lifetime:?}");
    }
    wait::until("the token's end", LIMIT, || Ok((clock::unix_ms() > ends + 300).then_some(())))?;
    ensure!(log_in(&mut renewed, &token(ends + 600_000))?.is_ok());
    renewed.api_versions()?;
    ensure!(lapsed.provoke(&frame(3, 1, 3, &Body::new().i32(-1)), LIMIT)? == Fate::Closed);
    let refused = log_in(&mut Conn::open(node.kafka())?, &token(ends))?;
    ensure!(refused == Err("authentication failed: the token has expired".to_owned()), "{refused:?}");
    node.stop()
}

#[test]
fn semel_judges_tokens_by_its_settings() -> Result<()> {
    let secrets = Secrets::new()?;
    let keys = secrets.path("other-keys.json");
    fs::rename(secrets.path("keys.json"), &keys)?;
    let mut node = secrets.node(&format!(
        "--set=sasl.enabled.mechanisms=OAUTHBEARER --set=sasl.oauthbearer.jwks.endpoint.url=file://{keys} \
         --set=sasl.oauthbearer.jwks.endpoint.refresh.ms=1000 --set=sasl.oauthbearer.expected.issuer=bank \
         --set=sasl.oauthbearer.expected.audience=ledger --set=sasl.oauthbearer.sub.claim.name=client \
         --set=sasl.oauthbearer.clock.skew.seconds=600 --set=connections.max.reauth.ms=77000 \
         --set=connection.failed.authentication.delay.ms=500"
    ))?;
    let by = |issuer: &str, audience: &str, expired_s: i64| {
        let exp = clock::unix_ms() / 1000 - expired_s;
        let claims = json!({"iss": issuer, "aud": audience, "sub": "alice", "client": "shop", "exp": exp});
        log_in(&mut Conn::open(node.kafka())?, &signed(claims))
    };
    let lifetime = by("bank", "ledger", 100)?;
    ensure!(matches!(lifetime, Ok(60_000..=77_000)), "{lifetime:?}");
    audited(&node, &[r#"event="login""#, r#"user="shop""#])?;
    for (issuer, audience, expired_s) in
        [("issuer", "ledger", 0), ("bank", "semel", 0), ("bank", "ledger", 700)]
    {
        let began = clock::now();
        ensure!(by(issuer, audience, expired_s)?.is_err(), "{issuer}, {audience}, {expired_s}");
        ensure!(began.elapsed() >= Duration::from_millis(500), "the denial came at once");
    }
    // Nothing but the refresh tells the node that a key is withdrawn.
    let other = Ed25519KeyPair::from_seed_unchecked(&[2; 32]).expect("any 32 bytes are a key");
    let key = json!({"kty": "OKP", "crv": "Ed25519", "x": BASE64.encode(other.public_key())});
    fs::write(&keys, json!({"keys": [key]}).to_string())?;
    wait::until("the withdrawal of the key", LIMIT, || Ok(by("bank", "ledger", 0)?.err()))?;
    node.stop()
}

#[test]
fn long_old_kafka_python_logs_in_with_bare_tokens() -> Result<()> {
    let secrets = Secrets::new()?;
    let mut node = secrets.node_with_alice("SCRAM-SHA-256,SCRAM-SHA-512,PLAIN,OAUTHBEARER")?;
    let token = token(clock::unix_ms() + 600_000);
    for (mechanism, secret) in [
        ("SCRAM-SHA-256", "pencil"),
        ("SCRAM-SHA-512", "pencil"),
        ("PLAIN", "pencil"),
        ("OAUTHBEARER", &token),
    ] {
        let mut client = Command::new(tools::root().join(".tools/old-python/bin/python"));
        client.arg(tools::root().join("tests/clients/python/old_login.py"));
        client.args([&node.kafka().to_string(), &secrets.path("ca.crt"), mechanism, secret]);
        tools::run(client, None, LIMIT)?.ok()?;
    }
    node.stop()
}
