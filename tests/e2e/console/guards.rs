//! What a console without logins refuses, and where `semel dev` and the demo serve theirs.

use std::fs;
use std::process::Command;

use anyhow::{Context as _, Result};
use semel_tests::node::{Dev, Process, binary};
use semel_tests::{tools, wait};
use serde_json::json;

use super::browser::{Browser, each};
use super::{LIMIT, Stage, console};

#[test]
fn other_sites_changes_in_read_only_mode_and_excess_are_refused() -> Result<()> {
    let mut stage = Stage::start(&[])?;
    stage.create_topic("orders", 1)?;
    let browser = &mut stage.browser;
    let page = browser.send("GET", "/topics/orders", &[], "")?;
    let policy = page.header("content-security-policy");
    assert!(policy.starts_with("default-src 'none'") && !policy.contains("unsafe"), "{policy}");
    assert!(page.text()?.contains("<title>Semel"));
    assert_eq!(browser.send("GET", "/assets/api.d.ts", &[], "")?.status, 404);
    for header in
        [("host", "other.example"), ("origin", "http://other.example"), ("sec-fetch-site", "cross-site")]
    {
        assert_eq!(
            browser.send("GET", "/api/topics", &[header], "")?.failure()?,
            "403 FORBIDDEN",
            "{header:?}"
        );
    }
    let delete = json!({"name": "orders", "confirm": "orders"}).to_string();
    for headers in [&[][..], &[("x-csrf-token", "guess")]] {
        assert_eq!(browser.send("POST", "/api/topic/delete", headers, &delete)?.failure()?, "403 FORBIDDEN");
    }

    let mut streams: Vec<_> =
        (0..32).map(|_| browser.open("records/follow?topic=orders")).collect::<Result<_>>()?;
    assert_eq!(browser.open("records/search?topic=orders")?.failure()?, "429 BUSY");
    streams.clear();
    wait::until("the streams' end", LIMIT, || {
        Ok((browser.open("records/search?topic=orders")?.status == 200).then_some(()))
    })?;

    let (_process, mut reader) = console(&stage.node, &["--read-only", "--allow-host=console.example"])?;
    assert_eq!(reader.send("GET", "/api/topics", &[("host", "console.example:80")], "")?.status, 200);
    let contract = fs::read_to_string(tools::root().join("crates/tools/console/assets/api.d.ts"))?;
    let posts = contract
        .split("export interface Post")
        .nth(1)
        .context("the POSTs")?
        .lines()
        .take_while(|line| *line != "}");
    let posts: Vec<_> = posts.filter_map(|line| line.strip_prefix("  \"/api/")?.split('"').next()).collect();
    assert!(posts.len() > 15, "{posts:?}");
    for path in posts.into_iter().filter(|path| !path.starts_with("log") && *path != "subject/check") {
        let body = match path {
            "group/reset" => json!({"id": "billing", "topic": "orders", "preview": false}),
            _ => json!({"topic": "orders", "preview": false}),
        };
        assert_eq!(reader.try_post(path, &body)?.failure()?, "403 READ_ONLY", "{path}");
    }
    assert_eq!(each(&reader.get("topics")?["rows"], "/name"), json!(["orders"]));

    let (_process, mut asking) = console(&stage.node, &["--login=scram"])?;
    assert_ne!(asking.try_post("login", &json!({"user": "anybody", "password": "anything"}))?.status, 200);
    assert_eq!(asking.open("topics")?.failure()?, "401 LOGIN_REQUIRED");
    Ok(())
}

#[test]
fn each_node_has_a_console_also_if_it_advertises_another_address() -> Result<()> {
    // Nothing listens at what it advertises, as inside a container whose port is mapped.
    let advertised = format!("--grpc-advertised=127.0.0.1:{}", semel_tests::node::free_port()?);
    let (mut first, mut second) = (Dev::start()?, Dev::start_with(&[&advertised])?);
    let (first, mut second) = (Browser::of(first.process()?)?, Browser::of(second.process()?)?);
    assert!(first.address != second.address && second.address.ip().is_loopback());
    second.post("topic/create", &json!({"name": "orders"}))?;
    assert_eq!(
        second.post("records/produce", &json!({"topic": "orders", "value": {"text": "paid"}}))?["offset"],
        0
    );
    Ok(())
}

#[test]
fn long_the_bank_is_shown_live() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let (log, mut command) = (folder.path().join("bank.log"), Command::new(binary("semel")?));
    command.args(["demo", "bank", "--console", "--no-kills", "--data"]).arg(folder.path().join("bank"));
    let mut bank = Process::spawn("bank", command, &log)?;
    let shown = || {
        let announced =
            |line: &str| line.strip_prefix("watch the bank at http://")?.trim_end_matches('/').parse().ok();
        let address = wait::until("the console's address", LIMIT, || {
            Ok(fs::read_to_string(&log)?.lines().find_map(announced))
        })?;
        let mut browser = Browser { address, cookies: [].into() };
        anyhow::Ok(
            browser.open("records/follow?topic=bank-postings&state=committed")?.event("record")?["record"]
                .take(),
        )
    };
    // The bank ends its processes only if it is stopped in order.
    let (record, status) = (shown(), bank.stop()?);
    assert_eq!((&record?["transactional"], status.success()), (&json!(true), true));
    Ok(())
}
