//! `semel schema`, and schemas in `semel consume` and `semel produce`.

mod import;
mod mistakes;
mod records;

use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use semel_tests::node::{Dev, binary};
use semel_tests::tools::{self, Output};
use serde_json::{Value, json};

use super::Registry;
use crate::logins::Secrets;

const LIMIT: Duration = Duration::from_secs(120);
const ORDER: &str = r#"{"type":"record","name":"Order","fields":[{"name":"id","type":"long"}]}"#;

/// A node, and the command line pointed at it and its registry.
struct Cli {
    node: Dev,
    registry: Registry,
}

impl Cli {
    fn start() -> Result<Self> {
        super::dev(&[]).map(|(node, registry)| Self { node, registry })
    }

    fn command(&self, words: &str) -> Result<Command> {
        let mut command = Command::new(binary("semel")?.canonicalize()?);
        command
            .args(words.split_whitespace())
            .current_dir(self.node.scratch())
            .env("XDG_CONFIG_HOME", self.node.scratch());
        command.env("SEMEL_SERVER", self.node.addresses().grpc.to_string());
        command.env(
            "SEMEL_REGISTRY_URL",
            if words.contains("--profile") { String::new() } else { self.registry.url() },
        );
        Ok(command)
    }

    fn run(&self, words: &str, input: &str) -> Result<Output> {
        let file = self.node.scratch().join("input");
        fs::write(&file, input)?;
        tools::run(self.command(words)?, Some(&file), LIMIT)
    }

    fn ok(&self, words: &str, input: &str) -> Result<String> {
        self.run(words, input)?.ok()
    }

    fn json(&self, words: &str, input: &str) -> Result<Value> {
        Ok(serde_json::from_str(&self.ok(&format!("{words} --output json"), input)?)?)
    }

    /// Returns the standard output.
    fn fails(&self, words: &str, input: &str, expected: &[&str]) -> Result<String> {
        let output = self.run(words, input)?;
        ensure!(
            output.code == Some(1) && expected.iter().all(|text| output.stderr.contains(text)),
            "{words}: {output:?}"
        );
        Ok(output.stdout)
    }
}

/// Starts another vendor's registry, and returns its URL. `respond` gets a request's path and its header lines.
fn outside(respond: impl Fn(&str, &str) -> (u16, Value) + Send + 'static) -> Result<String> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let url = format!("http://{}", listener.local_addr()?);
    std::thread::spawn(move || {
        for mut stream in listener.incoming().map_while(Result::ok) {
            let head: String = BufReader::new(&stream)
                .lines()
                .map_while(Result::ok)
                .take_while(|line| !line.is_empty())
                .collect();
            let (status, body) = respond(head.split(' ').nth(1).unwrap_or_default(), &head);
            let _ = stream.write_all(format!("HTTP/1.0 {status} X\r\n\r\n{body}").as_bytes());
        }
    });
    Ok(url)
}

#[test]
fn a_subject_is_registered_compared_and_deleted() -> Result<()> {
    let cli = Cli::start()?;
    let saved = format!("\u{feff}{}", ORDER.replace(',', ",\r\n"));
    fs::write(
        cli.node.scratch().join("order.json"),
        saved.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>(),
    )?;
    cli.fails("schema check a/b -", &ORDER.replace("long", "lung"), &["lung"])?;
    cli.fails("schema register a/b -", r#"{"type":"string"}"#, &["--type"])?;
    for (file, created) in [("order.json", true), ("-", false)] {
        let result = cli.json(&format!("schema register a/b {file}"), ORDER)?;
        assert_eq!(
            result,
            json!({"subject": "a/b", "version": 1, "id": 1, "type": "AVRO", "created": created})
        );
    }
    let next = ORDER.replace(']', r#",{"name":"zip","type":"int"}]"#);
    cli.fails("schema register a/b -", &next, &["(BACKWARD)\n", "field 'zip'"])?;
    assert!(
        cli.fails("schema check a/b - --output json", &next, &["field 'zip'"])?
            .contains(r#""compatible": false"#)
    );
    assert_eq!(cli.ok("schema compatibility a/b --set forward-transitive", "")?, "FORWARD_TRANSITIVE\n");
    cli.ok("schema register a/b -", &next)?;
    assert!(cli.ok("schema diff a/b", "")?.contains("\n+      \"name\": \"zip\",\n"));
    assert_eq!(cli.json("schema diff a/b -", &cli.ok("schema show --id 2", "")?)?["identical"], true);

    assert_eq!(cli.ok("schema delete a/b --dry-run", "")?, "would soft-delete versions 1,2 of subject a/b\n");
    cli.ok("schema delete --yes a/b --version latest", "")?;
    let versions = cli.json("schema versions a/b --deleted", "")?;
    assert_eq!(json!([versions[0]["deleted"], versions[1]["deleted"]]), json!([false, true]));
    cli.ok("schema delete --yes a/b --permanent", "")?;
    assert_eq!(cli.json("schema list --deleted", "")?, json!([]));
    Ok(())
}

#[test]
fn credentials_reach_only_the_registry_that_they_are_for() -> Result<()> {
    let secrets = Secrets::new()?;
    let tls = format!("--tls-dir={}", secrets.path(""));
    let mut node = secrets.node(&format!("{tls} --set=sasl.enabled.mechanisms=SCRAM-SHA-512"))?;
    let cli = Cli { registry: Registry::of(node.process()?)?, node };
    fs::write(cli.node.scratch().join("password"), "pencil\r\n")?;
    fs::copy(secrets.path("ca.crt"), cli.node.scratch().join("ca.crt"))?;
    let (as_node, alice) = (
        format!("--node-secret-file={}", secrets.path("node.secret")),
        "--user alice --password-file password",
    );
    cli.ok(&format!("{tls} {as_node} user set alice --password-file password"), "")?;
    let own = format!("schema mode --registry https://{}", cli.registry.address);
    for login in
        [&tls, &format!("--tls-dir=. {alice}"), &format!("--tls-dir=. {as_node} --registry-forward-login")]
    {
        assert_eq!(cli.ok(&format!("{own} {login}"), "")?, "READWRITE\n");
    }
    cli.fails(&format!("{own} --tls-dir=. {as_node}"), "", &["cannot log in"])?;
    cli.fails(&format!("{own} {alice} --connect-wait 0"), "", &["certificate"])?;

    let other = outside(|_, head| (200, json!({"mode": head})))?;
    cli.ok(
        &format!(
            "profile set other --registry {other} --registry-user alice --registry-password-file password"
        ),
        "",
    )?;
    for (flags, is_sent) in [
        (format!("--registry {other} {alice}"), false),
        (format!("--registry {other} {alice} --registry-forward-login"), true),
        ("--profile other".to_owned(), true),
        (format!("--profile other --registry {other}/elsewhere"), false),
    ] {
        assert_eq!(
            cli.ok(&format!("schema mode {flags}"), "")?.contains("Basic YWxpY2U6cGVuY2ls"),
            is_sent,
            "{flags}"
        );
    }
    Ok(())
}
