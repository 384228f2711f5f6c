//! TLS and SCRAM: who gets in, by librdkafka, Java and the command line, and who does not.

use std::fs;
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use semel_tests::node::{Dev, binary};
use semel_tests::programs;
use semel_tests::tools::{self, Output, kafka_tool, kcat};
use semel_tests::wire::{Body, Conn, Fate, frame};
use tempfile::TempDir;

const LIMIT: Duration = Duration::from_secs(180);
const SCRAM: &str = "--set=sasl.enabled.mechanisms=SCRAM-SHA-256,SCRAM-SHA-512";
/// Makes the subject of [`Certificates`] a node.
pub(crate) const AS_NODE: &str = "--set=semel.node.principals=CN=rcgen self signed cert";

/// A folder with a certificate for 127.0.0.1, of an authority of its own.
pub(crate) struct Certificates(TempDir);

impl Certificates {
    pub(crate) fn new() -> Result<Self> {
        let mut authority = CertificateParams::default();
        authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        authority.distinguished_name.push(DnType::CommonName, "authority");
        let authority = CertifiedIssuer::self_signed(authority, KeyPair::generate()?)?;
        let key = KeyPair::generate()?;
        let own = CertificateParams::new(["127.0.0.1".to_owned()])?.signed_by(&key, &authority)?;
        let made = Self(TempDir::new()?);
        for (name, pem) in
            [("ca.crt", authority.pem()), ("tls.crt", own.pem()), ("tls.key", key.serialize_pem())]
        {
            fs::write(made.path(name), pem)?;
        }
        Ok(made)
    }

    pub(crate) fn path(&self, name: &str) -> String {
        self.0.path().join(name).display().to_string()
    }

    pub(crate) fn option(&self) -> String {
        format!("--tls-dir={}", self.path(""))
    }

    fn take(&self, name: &str, from: &Self) -> Result<()> {
        Ok(fs::write(self.path(name), fs::read(from.path(name))?)?)
    }
}

fn semel(node: &Dev, words: &str) -> Result<Output> {
    programs::semel(node.addresses().grpc, words)
}

fn librdkafka(node: &Dev, words: &str) -> Result<Output> {
    let mut command = kcat(&["-b", &node.kafka().to_string()]);
    command.args(words.split_whitespace());
    tools::run(command, None, LIMIT)
}

#[test]
fn java_and_librdkafka_get_in_by_their_passwords() -> Result<()> {
    let own = Certificates::new()?;
    let (tls, authority) = (own.option(), own.path("ca.crt"));
    let mut node = Dev::start_with(&[&tls, SCRAM, AS_NODE, "--set=super.users=User:alice"])?;
    fs::create_dir_all(own.path("users/..data"))?;
    fs::write(own.path("users/alice"), "pencil\n")?;
    semel(&node, &format!("{tls} user apply {}", own.path("users")))?.ok()?;

    // Alice makes Bob, with Kafka's own tool.
    let login = r#"org.apache.kafka.common.security.scram.ScramLoginModule required username="alice" password="pencil";"#;
    let java = format!(
        "security.protocol=SASL_SSL\nsasl.mechanism=SCRAM-SHA-512\nsasl.jaas.config={login}\n\
         ssl.truststore.type=PEM\nssl.truststore.location={authority}\n"
    );
    fs::write(own.path("java"), java)?;
    let mut make = kafka_tool(
        "org.apache.kafka.tools.ConfigCommand",
        &["--alter", "--user=bob", "--add-config=SCRAM-SHA-256=[password=pen]"],
    );
    make.args(["--bootstrap-server", &node.kafka().to_string(), "--command-config", &own.path("java")]);
    tools::run(make, None, LIMIT)?.ok()?;
    node.kill()?;
    node.launch()?;
    let users = semel(&node, &format!("{tls} user list"))?.ok()?;
    ensure!(users.contains("alice") && users.contains("bob"), "{users}");

    let by = |user: &str, password: &str, bits: u16, words: &str| {
        let login =
            format!("-Xsasl.mechanism=SCRAM-SHA-{bits} -Xsasl.username={user} -Xsasl.password={password}");
        librdkafka(
            &node,
            &format!("-Xsecurity.protocol=SASL_SSL -Xssl.ca.location={authority} {login} {words}"),
        )
    };
    // More than sockets hold: both sides have to wait in the middle of a frame.
    let lines: String = (0..20_000).map(|number| format!("{number:01000}\n")).collect();
    fs::write(own.path("lines"), &lines)?;
    by("alice", "pencil", 512, &format!("-P -t secret -l {}", own.path("lines")))?.ok()?;
    ensure!(by("bob", "pen", 256, "-C -t secret -e -Xfetch.message.max.bytes=30000000")?.ok()? == lines);

    semel(&node, &format!("{tls} user delete --yes alice"))?.ok()?;
    for (user, password, bits) in [("bob", "pencil", 256), ("bob", "pen", 512), ("alice", "pencil", 512)] {
        let said = by(user, password, bits, "-C -t secret -e")?;
        ensure!(
            said.stdout.is_empty() && said.stderr.contains("invalid credentials"),
            "{user}: {}",
            said.stderr
        );
    }
    node.stop()
}

#[test]
fn nothing_passes_before_the_proof() -> Result<()> {
    let mut node = Dev::start_with(&[SCRAM])?;
    let handshake = |mechanism| frame(17, 1, 1, &Body::new().str(mechanism));
    let greeting = frame(36, 0, 2, &Body::new().bytes(b"n,,n=nobody,r=1"));
    for (what, sent, answers) in [
        ("at once", Vec::new(), 0),
        ("in a large frame", 1_000_000_i32.to_be_bytes().to_vec(), 0),
        ("behind endless ApiVersions", frame(18, 0, 1, &Body::new()).repeat(20), 7),
        ("without a handshake", greeting.clone(), 0),
        ("behind the handshake", handshake("SCRAM-SHA-256"), 1),
        ("behind another mechanism", handshake("PLAIN"), 1),
        ("behind a denial", [handshake("SCRAM-SHA-256"), greeting].concat(), 2),
    ] {
        let mut conn = Conn::open(node.kafka())?;
        conn.api_versions()?;
        let metadata = frame(3, 1, 3, &Body::new().i32(-1));
        let mut fate = conn.provoke(&[sent, metadata].concat(), Duration::from_secs(20))?;
        for _ in 0..answers {
            ensure!(matches!(fate, Fate::Answered(_)), "{what}: {fate:?}");
            fate = conn.fate(Duration::from_secs(20))?;
        }
        ensure!(fate == Fate::Closed, "Metadata {what}: {fate:?}");
    }
    node.stop()
}

#[test]
fn both_sides_check_certificates_and_new_ones_need_no_restart() -> Result<()> {
    let [own, stranger, doubter, next] = [(); 4].map(|()| Certificates::new());
    let (own, stranger, doubter, next) = (own?, stranger?, doubter?, next?);
    stranger.take("ca.crt", &own)?;
    ["tls.crt", "tls.key"].iter().try_for_each(|name| doubter.take(name, &own))?;
    let mut node = Dev::start_with(&[&own.option(), "--set=ssl.client.auth=required"])?;
    // It never says anything, and holds nobody up.
    let _silent = std::net::TcpStream::connect(node.addresses().grpc)?;
    semel(&node, &format!("{} topic list", own.option()))?.ok()?;
    let elsewhere = format!("{} --tls-server-name=elsewhere", own.option());
    for options in [String::new(), stranger.option(), doubter.option(), elsewhere] {
        let said = semel(&node, &format!("{options} --timeout=2 topic list"))?;
        ensure!(said.code == Some(1), "{options}: {}", said.stderr);
    }
    let ssl = format!("-L -Xsecurity.protocol=SSL -Xssl.ca.location={}", own.path("ca.crt"));
    ensure!(librdkafka(&node, &format!("{ssl} -m2"))?.code == Some(1), "no certificate was asked for");

    // Half renewed, the files don't fit together: the old ones count.
    own.take("tls.crt", &next)?;
    let (certificate, key) = (doubter.path("tls.crt"), doubter.path("tls.key"));
    librdkafka(&node, &format!("{ssl} -Xssl.certificate.location={certificate} -Xssl.key.location={key}"))?
        .ok()?;
    ["tls.key", "ca.crt"].iter().try_for_each(|name| own.take(name, &next))?;
    semel(&node, &format!("{} topic create renewed", next.option()))?.ok()?;
    node.check_alive()
}

/// Every role as a process of its own, killed at random.
#[test]
fn the_bank_keeps_exact_books_over_tls() -> Result<()> {
    let own = Certificates::new()?;
    let mut command = Command::new(binary("semel")?);
    command.args(["demo", "bank", "--seconds=10", &own.option()]);
    let said = tools::run(command, None, LIMIT)?.ok()?;
    ensure!(said.contains("books=exact"), "{said}");
    Ok(())
}
