//! Stored schemas open, and the registry and `semel schema` respond as they did.

use std::net::SocketAddr;
use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use semel_tests::node::free_port;
use semel_tests::programs::Programs;
use semel_tests::site::Site;
use semel_tests::{http, wait};
use serde_json::{Value, json};

use crate::archive::{self, compare, unpack};
use crate::interface::{read_http, read_json, read_response};
use crate::{LIMIT, Lines, released, still_offered};

/// A format, the name of a reference, the schema behind it, and a schema of [`RECORD`] that uses it.
const FORMATS: [[&str; 4]; 3] = [
    [
        "avro",
        "Item",
        r#"{"type": "record", "name": "Item", "fields": [{"name": "name", "type": "string"}]}"#,
        r#"{"type": "record", "name": "Order", "fields": [{"name": "item", "type": "Item"}]}"#,
    ],
    [
        "protobuf",
        "item.proto",
        r#"syntax = "proto3"; message Item { string name = 1; }"#,
        r#"syntax = "proto3"; import "item.proto"; message Order { Item item = 1; }"#,
    ],
    [
        "json",
        "item.json",
        r#"{"type": "object", "properties": {"name": {"type": "string"}}}"#,
        r#"{"type": "object", "properties": {"item": {"$ref": "item.json"}}}"#,
    ],
];
const RECORD: &str = r#"{"item":{"name":"lamp"}}"#;

/// After the six schemas of [`FORMATS`]. The last one is removed, and its id must stay used.
const CHANGES: &[(&str, &str)] = &[
    ("PUT /config", r#"{"compatibility": "FULL"}"#),
    ("PUT /config/number", r#"{"compatibility": "BACKWARD_TRANSITIVE", "normalize": true}"#),
    ("POST /subjects/number/versions", r#"{"schema": "\"int\""}"#),
    (
        "POST /subjects/number/versions",
        r#"{"schema": "\"long\"", "metadata": {"properties": {"owner": "shop"}}}"#,
    ),
    ("DELETE /subjects/number/versions/1", ""),
    ("POST /subjects/deleted/versions", r#"{"schema": "\"string\""}"#),
    ("DELETE /subjects/deleted", ""),
    ("PUT /mode/imported", r#"{"mode": "IMPORT"}"#),
    ("POST /subjects/imported/versions", r#"{"schema": "\"bytes\"", "id": 100, "version": 5}"#),
    ("PUT /mode/imported", r#"{"mode": "READONLY"}"#),
    ("POST /subjects/removed/versions", r#"{"schema": "\"boolean\""}"#),
    ("DELETE /subjects/removed", ""),
    ("DELETE /subjects/removed?permanent=true", ""),
];
const REMOVED_ID: i64 = 101;

/// Paths that show what is stored, each with the fields that are compared. Without fields, the whole response is.
const STORED: &[(&str, &[&str])] = &[
    (
        "/schemas?deleted=true",
        &["subject", "version", "id", "guid", "schemaType", "schema", "references", "metadata"],
    ),
    ("/schemas", &["subject", "version"]),
    ("/schemas/ids/101", &["error_code"]),
    ("/subjects?deletedOnly=true", &[]),
    ("/subjects/avro-item/versions/1/referencedby", &[]),
    ("/config", &["compatibilityLevel"]),
    ("/config/number", &["compatibilityLevel", "normalize"]),
    ("/mode/imported", &["mode"]),
    ("/semel/retired-ids", &[]),
];

/// The other routes.
const REQUESTS: &[&str] = &[
    "GET /schemas/types",
    "GET /schemas/ids/2?fetchMaxId=true",
    "GET /schemas/ids/1/schema",
    "GET /schemas/ids/1/subjects",
    "GET /schemas/ids/1/versions",
    "GET /subjects/number/versions",
    "GET /subjects/number/versions/latest",
    "GET /subjects/number/versions/2/schema",
    "GET /subjects/number/metadata?key=owner&value=shop",
    "GET /subjects/none/versions",
    r#"POST /subjects/number {"schema": "\"long\""}"#,
    r#"POST /subjects/number/versions {"schema": "\"string\""}"#,
    r#"POST /compatibility/subjects/number/versions?verbose=true {"schema": "\"string\""}"#,
    r#"POST /compatibility/subjects/number/versions/2 {"schema": "\"double\""}"#,
    r#"POST /subjects/new/versions {"schema": "\"int\""}"#,
    r#"PUT /config/new {"compatibility": "NONE"}"#,
    "DELETE /config/new",
    r#"PUT /config {"compatibility": "NONE"}"#,
    "DELETE /config",
    r#"PUT /mode/new {"mode": "READONLY"}"#,
    "DELETE /mode/new",
    r#"PUT /mode {"mode": "READWRITE"}"#,
    "GET /mode",
    "DELETE /mode",
    "DELETE /subjects/new/versions/1",
    "DELETE /subjects/new?permanent=true",
    "GET /contexts",
    "GET /associations/resources/-/orders",
    "GET /v1/metadata/id",
    "GET /v1/metadata/version",
    "GET /semel/highest-id",
    r#"PUT /semel/highest-id {"id": 100000}"#,
    "POST /semel/retired-ids {}",
];

/// Commands, with their standard input.
const TOUR: &[(&str, &str)] = &[
    ("schema list --deleted", ""),
    ("schema versions number --deleted", ""),
    ("schema show avro-value", ""),
    ("schema show --id 2", ""),
    ("schema check number - --type avro", r#""string""#),
    ("schema register number - --type avro", r#""double""#),
    ("schema diff number", ""),
    ("schema compatibility number --set none", ""),
    ("schema compatibility", ""),
    ("schema mode number --set readwrite", ""),
    ("schema mode", ""),
    ("schema delete number --dry-run", ""),
    ("schema delete number --yes", ""),
    ("schema import --from-topic _schemas --dry-run", ""),
    ("consume avro -e --json", ""),
];

#[test]
fn schemas_of_the_third_release() -> Result<()> {
    open(&released("58d75ff2"))
}

#[test]
fn schemas_of_the_fourth_release() -> Result<()> {
    open(&released("80d608e6"))
}

#[test]
fn long_archives_of_todays_schemas_open_too() -> Result<()> {
    archive::record(|folder| write(folder).and_then(|()| open(folder)))
}

fn write(folder: &Path) -> Result<()> {
    let (mut site, registry) = planned(Programs::default())?;
    start(&mut site, registry)?;
    register_formats(registry)?;
    for [topic, ..] in FORMATS {
        site.create_topic(topic, 1, "")?;
        site.run(&format!("produce {topic} --encode --registry http://{registry}"), RECORD)?.ok()?;
    }
    for (request, body) in CHANGES {
        call(registry, request, body)?;
    }
    let report = report_of(registry)?;
    site.kill()?;
    archive::save(&site, folder, "schemas", &report)
}

fn open(folder: &Path) -> Result<()> {
    let (programs, expected) = archive::load(folder, "schemas")?;
    let (mut site, registry) = planned(programs)?;
    unpack(&folder.join("schemas.tar.gz"), &site)?;
    start(&mut site, registry)?;
    compare(&report_of(registry)?, &expected).context("after the first start")?;
    // Serialisers register their schemas at each start, which must add no version.
    register_formats(registry)?;
    site.kill()?;
    start(&mut site, registry)?;
    compare(&report_of(registry)?, &expected).context("after the second start")?;
    for [topic, ..] in FORMATS {
        let decoded = site.semel(&format!("consume {topic} -eq --registry http://{registry}"))?;
        ensure!(decoded.trim_end() == RECORD, "{topic}: {decoded:?}");
    }
    let next = call(registry, "POST /subjects/next/versions", r#"{"schema": "\"float\""}"#)?;
    ensure!(next["id"].as_i64() > Some(REMOVED_ID), "an id is used again: {next}");
    still_offered("schemas-interface.txt", &tour(&site, registry)?)
}

fn tour(site: &Site, registry: SocketAddr) -> Result<Lines> {
    let mut lines = Lines::new();
    let first = call(registry, "GET /subjects/avro-item/versions/1", "")?;
    let guid = first["guid"].as_str().context("a GUID")?;
    let by_guid = ["", "/ids"].map(|rest| format!("GET /schemas/guids/{guid}{rest}"));
    for request in by_guid.iter().map(String::as_str).chain(REQUESTS.iter().copied()) {
        read_response(registry, request, &mut lines)?;
    }
    for (words, input) in TOUR {
        read_json(site, &format!("{words} --registry http://{registry}"), input, &mut lines)?;
    }
    let mut metrics = Lines::new();
    read_http("registry", site.http(), &mut metrics)?;
    lines.extend(metrics.into_iter().filter(|line| line.contains("semel_registry_")));
    Ok(lines)
}

fn register_formats(registry: SocketAddr) -> Result<()> {
    for [format, name, item, order] in FORMATS {
        let reference = json!({"name": name, "subject": format!("{format}-item"), "version": 1});
        for (suffix, schema, references) in [("item", item, json!([])), ("value", order, json!([reference]))]
        {
            let body =
                json!({"schemaType": format.to_uppercase(), "schema": schema, "references": references});
            call(registry, &format!("POST /subjects/{format}-{suffix}/versions"), &body.to_string())?;
        }
    }
    Ok(())
}

fn report_of(registry: SocketAddr) -> Result<Lines> {
    let mut lines = Lines::new();
    for (path, fields) in STORED {
        let response: Value = serde_json::from_str(&http::get(registry, path)?.1)?;
        for item in response.as_array().map_or(std::slice::from_ref(&response), Vec::as_slice) {
            let mut compared = if fields.is_empty() {
                item.clone()
            } else {
                fields.iter().map(|name| item[name].clone()).collect()
            };
            compared.sort_all_objects();
            lines.insert(format!("{path}: {compared}"));
        }
    }
    Ok(lines)
}

fn call(registry: SocketAddr, request: &str, body: &str) -> Result<Value> {
    let (status, text) = http::send(registry, request, body)?;
    ensure!(status == 200, "{request}: {status} {text}");
    Ok(serde_json::from_str(&text)?)
}

fn start(site: &mut Site, registry: SocketAddr) -> Result<()> {
    site.start()?;
    wait::until("the registry", LIMIT, || Ok(call(registry, "GET /subjects", "").ok().map(drop)))
}

fn planned(programs: Programs) -> Result<(Site, SocketAddr)> {
    let registry = SocketAddr::from(([127, 0, 0, 1], free_port()?));
    Ok((Site::planned_node(programs, &[format!("--registry={registry}")])?, registry))
}
