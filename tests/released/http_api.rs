//! The HTTP API keeps its routes, parameters, statuses and the names in its responses.

use std::net::SocketAddr;

use anyhow::Result;
use semel_tests::node::free_port;
use semel_tests::programs::Programs;
use semel_tests::site::Site;
use semel_tests::{http, wait};

use crate::interface::read_response;
use crate::{LIMIT, Lines, still_offered};

/// With every parameter: one that the broker does not know changes the status.
const REQUESTS: &[&str] = &[
    "POST /v1/topics/t/records?key=k&header=a:b&timestamp_ms=1&partition=0&expected_offset=0&timeout_ms=30000 {}",
    r#"POST /v1/topics/t/batches?partition=0&expected_offset=1&timeout_ms=30000 {"records": [
        {"key": "k", "value": {"a": 1}, "headers": [{"name": "a", "value": "b"}]}, {"value_base64": "/w=="}]}"#,
    "POST /v1/topics/t/records?partition=0&expected_offset=0 {}",
    "GET /v1/topics/t",
    "HEAD /v1/topics/t",
    "GET /v1/topics/t/records?offset=0",
    "GET /v1/topics/t/records?partition=0&offset=0&limit=1&wait_ms=30000&isolation=read_uncommitted&encoding=base64",
    "GET /v1/topics/t/records?offset=9",
    "GET /v1/topics/t/records?unknown=1",
    "GET /v1/topics/none",
    r#"PUT /v1/queues/q {"policy": {"topics": ["t"], "skip_existing": false}, "mode": "create"}"#,
    r#"POST /v1/queues/q/receive {"max_jobs": 1, "wait_ms": 30000, "lease_ms": 60000}"#,
    "GET /v1/queues",
    "GET /v1/queues/q",
    "GET /v1/queues/q/jobs?state=running&limit=1&with_records=true",
    r#"POST /v1/queues/q/redrive {"all": true}"#,
    r#"POST /v1/queues/q/discard {"ids": ["t/0/0"]}"#,
    "DELETE /v1/queues/q",
];

#[test]
fn requests_and_responses_are_as_released() -> Result<()> {
    let address = SocketAddr::from(([127, 0, 0, 1], free_port()?));
    let mut site = Site::planned_node(Programs::default(), &[format!("--rest={address}")])?;
    site.start()?;
    site.create_topic("t", 1, "")?;
    let (status, _) = wait::until("the HTTP API", LIMIT, || Ok(http::get(address, "/openapi.json").ok()))?;
    let mut lines = Lines::from([format!("GET /openapi.json: status {status}")]);
    for request in REQUESTS {
        read_response(address, request, &mut lines)?;
    }
    still_offered("http-api.txt", &lines)
}
