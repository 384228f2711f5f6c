//! TLS to PostgreSQL: each `sslmode`, and certificates of both sides. The server's `pg_hba.conf` tells what a connection is.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Result, ensure};
use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair, date_time_ymd};
use semel_sql::{DEFAULT_TIMEOUT, OutboxConfig, OutboxRelay, connect_postgres, sqlx};
use semel_tests::node::binary;
use semel_tests::postgres::{Lost, Postgres, Proxy};
use semel_tests::tools;
use tokio::runtime::Runtime;

use super::failover::TIMEOUT;
use super::{LIMIT, Stage};
use crate::nodes::Authority;

const RULES: &str = "host all bank all trust
hostssl all encrypted all trust
hostnossl all plain all trust
hostssl all certified all cert
hostssl all guarded all scram-sha-256
";

const REFUSED: &str = "pg_hba.conf";
const UNKNOWN_CA: &str = "invalid peer certificate";
const WRONG_NAME: &str = "not valid for name";

#[test]
fn postgresql_sslmodes_are_those_of_libpq() -> Result<()> {
    let (ca, other) = (Authority::new()?, Authority::new()?);
    let (stage, client) = (stage_with_tls(&ca)?, ca.issue("certified", |_| {})?);
    let home = stage.node.scratch();
    // The server's certificate is for 127.0.0.1. To the relay, its CA is one of the system's.
    let relay = |who: &str, parameters: &str| {
        let parameters = parameters
            .replace("OURS", &format!("sslrootcert={}/ca.crt", ca.bare().display()))
            .replace("OTHERS", &format!("sslrootcert={}/ca.crt", other.bare().display()))
            .replace("CLIENT", &format!("sslcert={0}/tls.crt&sslkey={0}/tls.key", client.display()));
        let url = format!("{}?{parameters}", stage.url.replace("bank@127.0.0.1", who));
        let mut command = Command::new(binary("semel")?);
        command.args(["outbox", "relay", "outbox", "--exit", "--database", &url]).envs(stage.environment());
        command.env("HOME", home).env("SSL_CERT_FILE", ca.bare().join("ca.crt")).env_remove("SSL_CERT_DIR");
        let said = tools::run(command, None, LIMIT)?;
        anyhow::Ok(format!("{url}: {}{}", said.stdout, said.stderr))
    };
    let mut sent = 0;
    let mut check = |who: &str, parameters: &str, refusal: Option<&str>| {
        if refusal.is_none() {
            stage.enqueue(sent..sent + 1)?;
            sent += 1;
        }
        let said = relay(who, parameters)?;
        ensure!(said.contains(refusal.unwrap_or("1 record sent")), "not {refusal:?}: {said}");
        Ok(())
    };
    for (who, parameters, refusal) in [
        ("encrypted@127.0.0.1", "", None),
        ("plain@127.0.0.1", "", None),
        ("encrypted@127.0.0.1", "sslmode=disable", Some(REFUSED)),
        ("encrypted@127.0.0.1", "sslmode=allow", None),
        ("encrypted@localhost", "sslmode=require", None),
        ("plain@127.0.0.1", "sslmode=require", Some(REFUSED)),
        ("encrypted@127.0.0.1", "sslmode=require&OTHERS", Some(UNKNOWN_CA)),
        ("encrypted@localhost", "sslmode=verify-ca&OURS", None),
        ("encrypted@localhost", "sslmode=verify-ca&OTHERS", Some(UNKNOWN_CA)),
        ("encrypted@127.0.0.1", "sslmode=verify-full&OURS", None),
        ("encrypted@localhost", "sslmode=verify-full&OURS", Some(WRONG_NAME)),
        ("encrypted@127.0.0.1", "sslmode=verify-full&OTHERS", Some(UNKNOWN_CA)),
        ("encrypted@127.0.0.1", "sslmode=verify-full&sslrootcert=nowhere", Some("sslrootcert nowhere")),
        ("encrypted@127.0.0.1", "sslrootcert=system", None),
        ("encrypted@localhost", "sslrootcert=system", Some(WRONG_NAME)),
        ("guarded:secret@127.0.0.1", "sslmode=verify-full&OURS", None),
        ("guarded:wrong@127.0.0.1", "sslmode=allow", Some("password authentication failed")),
        ("certified@127.0.0.1", "sslmode=require", Some("client certificate")),
        ("certified@127.0.0.1", "sslmode=require&CLIENT", None),
        ("certified@127.0.0.1", "sslmode=verify-full&OURS&CLIENT", None),
        ("certified@127.0.0.1", "sslcert=nowhere&sslkey=nowhere", Some("sslcert nowhere")),
    ] {
        check(who, parameters, refusal)?;
    }
    fs::create_dir(home.join(".postgresql"))?;
    for (from, to) in [("ca.crt", "root.crt"), ("tls.crt", "postgresql.crt"), ("tls.key", "postgresql.key")] {
        fs::copy(client.join(from), home.join(".postgresql").join(to))?;
    }
    check("certified@localhost", "sslmode=verify-ca", None)?;
    // As an editor on Windows saves them, and `cat` joins them.
    let saved = |path: PathBuf| anyhow::Ok(format!("\u{feff}{}", fs::read_to_string(path)?.trim_end()));
    let folder = home.join(".postgresql");
    fs::write(folder.join("root.crt"), saved(other.bare().join("ca.crt"))? + &saved(client.join("ca.crt"))?)?;
    for name in ["postgresql.crt", "postgresql.key"] {
        fs::write(folder.join(name), saved(folder.join(name))?)?;
    }
    check("certified@localhost", "sslmode=verify-ca", None)?;
    check("certified@127.0.0.1", "sslrootcert=system", None)?;
    assert_eq!(stage.numbers("out")?, Vec::from_iter(0..sent));
    Ok(())
}

#[test]
fn long_postgresql_goes_silent_within_tls() -> Result<()> {
    let ca = Authority::new()?;
    let stage = stage_with_tls(&ca)?;
    let port = stage.server()?.port();
    let (proxy, mut sent) = (Proxy::start(port)?, 0);
    for mode in ["require".to_owned(), format!("verify-full&sslrootcert={}/ca.crt", ca.bare().display())] {
        let url = format!("{}?sslmode={mode}", proxy.url().replace("bank@", "encrypted@"));
        let mut relay = stage.runtime.block_on(async {
            let pool = connect_postgres(&url, TIMEOUT).await?;
            OutboxRelay::open_with_timeout(&stage.client, pool, OutboxConfig::new("outbox"), TIMEOUT).await
        })?;
        for messages in (1..25).step_by(3) {
            stage.enqueue(sent..sent + 3)?;
            proxy.silence_at(&vec![""; messages], Lost::Response, port);
            assert_eq!(stage.runtime.block_on(relay.drain())?, 3, "{mode} {messages}");
            proxy.wait_for_silence()?;
            sent += 3;
        }
    }
    assert_eq!(stage.numbers("out")?, Vec::from_iter(0..sent));
    Ok(())
}

#[test]
fn long_postgresql_without_tls_or_with_a_self_signed_certificate() -> Result<()> {
    let (runtime, files) = (Runtime::new()?, Authority::new()?);
    // More than a socket's buffers hold, in both directions.
    let echo = |url: String| {
        let text = "x".repeat(20 << 20);
        let echoed = runtime.block_on(async {
            let pool = connect_postgres(&url, DEFAULT_TIMEOUT).await?;
            anyhow::Ok(sqlx::query_scalar::<_, String>("SELECT $1").bind(&text).fetch_one(&pool).await?)
        });
        echoed.map_or_else(|error| error.to_string(), |echoed| format!("echoed: {}", echoed == text))
    };
    for (until, expected) in [(2999, "echoed: true"), (2001, "expired")] {
        // As `openssl req -x509` makes it.
        let (key, mut params) = (KeyPair::generate()?, CertificateParams::new(["127.0.0.1".to_owned()])?);
        (params.is_ca, params.not_after) =
            (IsCa::Ca(BasicConstraints::Unconstrained), date_time_ymd(until, 1, 1));
        let certificate = params.self_signed(&key)?.pem();
        let root = files.write("root.crt", &certificate)?;
        let server = Postgres::start_with(
            &["ssl=on"],
            &[("server.crt", &certificate), ("server.key", &key.serialize_pem())],
        )?;
        let url = format!("{}?sslmode=verify-full&sslrootcert={root}", server.url());
        let said = echo(url.clone());
        ensure!(said.contains(expected), "{said}");
        let said = echo(url.replace("127.0.0.1", "localhost"));
        ensure!(said.contains(UNKNOWN_CA), "{said}");
        assert_eq!(echo(format!("{}?sslmode=require", server.url())), "echoed: true");
    }
    let server = Postgres::start()?;
    for mode in ["require".to_owned(), format!("verify-ca&sslrootcert={}/ca.crt", files.bare().display())] {
        let said = echo(format!("{}?sslmode={mode}", server.url()));
        ensure!(said.contains("server does not support TLS"), "{said}");
    }
    Ok(())
}

/// Its server has a certificate of this CA for 127.0.0.1, and the users of [`RULES`].
fn stage_with_tls(ca: &Authority) -> Result<Stage> {
    let own = ca.issue("server", |_| {})?;
    let [certificate, key, root] =
        ["tls.crt", "tls.key", "ca.crt"].map(|name| fs::read_to_string(own.join(name)));
    let stage = Stage::new(Some(Postgres::start_with(
        &["ssl=on", "ssl_ca_file=ca.crt", "fsync=off"],
        &[("server.crt", &certificate?), ("server.key", &key?), ("ca.crt", &root?), ("pg_hba.conf", RULES)],
    )?))?;
    for user in ["encrypted", "plain", "certified", "guarded"] {
        stage.sql(&format!("CREATE ROLE {user} LOGIN SUPERUSER PASSWORD 'secret'"))?;
    }
    Ok(stage)
}
