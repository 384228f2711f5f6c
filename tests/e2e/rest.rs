//! The HTTP API. The cases are in `rest/`, and use Python's HTTP client and librdkafka.

use std::time::Duration;

use anyhow::Result;
use semel_tests::node::binary;
use semel_tests::tools;

fn run(case: &str, arguments: &[&str]) -> Result<()> {
    let mut python = tools::python_module(Some("clients"), &format!("e2e.rest.{case}"));
    python.arg(binary("semel")?.with_file_name("")).args(arguments);
    println!("{}", tools::run(python, None, Duration::from_secs(540))?.ok()?);
    Ok(())
}

#[test]
fn responses_match_the_manual_and_the_openapi_document() -> Result<()> {
    run("api", &[])
}

#[test]
fn logins_acls_and_quotas_apply() -> Result<()> {
    run("security", &[])
}

#[test]
fn a_topic_takes_keys_and_headers_from_webhooks() -> Result<()> {
    run("senders", &["semel.http.idempotency.key", "semel.http.headers"])
}

#[test]
fn one_event_stream_serves_a_topic_and_resumes_exactly() -> Result<()> {
    run("streams", &[])
}

#[test]
fn a_page_in_chromium_follows_a_topic_through_restarts_behind_nginx() -> Result<()> {
    run("browser", &[])
}

#[test]
fn queues_are_managed_and_worked_on() -> Result<()> {
    run("queues", &[])
}

#[test]
fn a_webhook_is_stored_once_through_broker_kills() -> Result<()> {
    run("webhook", &["2"])
}

#[test]
fn long_a_webhook_is_stored_once_through_broker_kills() -> Result<()> {
    run("webhook", &["24"])
}
