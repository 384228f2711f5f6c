//! The client against scripted HTTP responses.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use semel_schema::frame::SchemaId;
use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
    net::TcpListener,
};

use crate::{Authorization, Decoder, Deleted, Encoder, ErrorKind, Registry, SchemaChoice};

/// Answers each path with `respond`, and keeps the heads of the requests.
async fn serve(
    respond: impl Fn(&str) -> (u16, Value) + Send + 'static,
) -> (Registry, Arc<Mutex<Vec<String>>>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let registry = Registry::new(&format!("http://{}", listener.local_addr().unwrap()), None).unwrap();
    let requests = Arc::<Mutex<Vec<String>>>::default();
    let seen = requests.clone();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let (mut stream, mut head) = (BufReader::new(stream), String::new());
            while stream.read_line(&mut head).await.unwrap() > 2 {}
            let (status, body) = respond(head.split(' ').nth(1).unwrap());
            seen.lock().push(head);
            stream.write_all(format!("HTTP/1.0 {status} X\r\n\r\n{body}").as_bytes()).await.unwrap();
        }
    });
    (registry, requests)
}

/// An Avro record with a field for each of the records that it references.
fn record(name: &str, uses: &[&str]) -> (u16, Value) {
    let fields: Value = uses.iter().map(|used| json!({"name": used, "type": used})).collect();
    let references: Value =
        uses.iter().map(|used| json!({"name": used, "subject": used, "version": 1})).collect();
    let schema = json!({"type": "record", "name": name, "fields": fields}).to_string();
    (
        200,
        json!({"subject": name, "version": 1, "id": 1, "schema": schema, "references": references, "schemaType": null}),
    )
}

#[tokio::test]
async fn only_the_registrys_own_code_means_not_found() {
    for (status, body, expected) in [
        (404, json!({"error_code": 40403}), ErrorKind::NotFound),
        (404, json!({"error_code": 404}), ErrorKind::Unavailable),
        (404, json!("a proxy's page"), ErrorKind::Unavailable),
        (200, json!("a login page"), ErrorKind::Unavailable),
        (429, json!({"error_code": 42901}), ErrorKind::Unavailable),
        (422, json!({"error_code": 42201}), ErrorKind::Refused),
        (401, Value::Null, ErrorKind::Unauthenticated),
        (403, Value::Null, ErrorKind::Denied),
    ] {
        let (registry, _) = serve(move |_| (status, body.clone())).await;
        assert_eq!(registry.definition(SchemaId::Id(1)).await.unwrap_err().kind, expected, "{status}");
    }
}

#[tokio::test]
async fn a_failed_instance_is_skipped_from_then_on() {
    let ((down, refused), (up, served)) =
        (serve(|_| (503, Value::Null)).await, serve(|_| (200, json!([2, 1]))).await);
    let base = Registry::new(&format!("{down}, {up}/api/"), None).unwrap();
    let alice = base.with_authorization(Some(Authorization::basic("alice", "pencil")));
    for registry in [&alice, &base] {
        assert_eq!(registry.versions("a/b c", Deleted::Exclude).await, Ok(vec![1, 2]));
    }
    assert_eq!(alice.is_semel().await, Ok(false));
    assert_eq!(refused.lock().len(), 1);
    let served = served.lock();
    assert!(served[0].starts_with("GET /api/subjects/a%2Fb%20c/versions "));
    assert_eq!(
        served.iter().map(|head| head.contains("Basic YWxpY2U6cGVuY2ls")).collect::<Vec<_>>(),
        [true, false, false]
    );
}

#[tokio::test]
async fn a_silent_registry_times_out_and_bad_names_are_refused_locally() {
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", silent.local_addr().unwrap());
    let registry = Registry::new(&url, None).unwrap().with_timeout(Duration::from_millis(20));
    assert!(registry.subjects(Deleted::Exclude).await.unwrap_err().message.contains("no response"));
    assert_eq!(registry.reset_config(Some(".")).await.unwrap_err().kind, ErrorKind::Invalid);
    for urls in ["", "hunter2:8081", "http://hunter2/x@a", "http://a/?hunter2"] {
        assert!(!Registry::new(urls, None).unwrap_err().message.contains("hunter2"));
    }
}

#[tokio::test]
async fn a_shared_reference_is_fetched_once_and_the_schema_is_cached() {
    let (registry, requests) = serve(|path| match path.split('/').nth(2).unwrap() {
        "ids" => record("A", &["B", "C"]),
        "D" => record("D", &[]),
        name => record(name, &["D"]),
    })
    .await;
    let (decoder, json) = (Decoder::new(registry.clone()), r#"{"B":{"D":{}},"C":{"D":{}}}"#);
    for (bytes, header) in [(&b"\0\0\0\0\x01"[..], None), (b"", Some(&b"\0\0\0\0\x01"[..]))] {
        assert_eq!(decoder.decode(bytes, header).await.unwrap().unwrap().json, json);
    }
    assert_eq!(decoder.decode(b"plain", None).await, Ok(None));
    assert_eq!(requests.lock().len(), 4);
    let encoder = Encoder::new(&registry, &SchemaChoice::Id(SchemaId::Id(1)), None).await.unwrap();
    assert_eq!(encoder.encode(json).unwrap(), b"\0\0\0\0\x01");
}

#[tokio::test]
async fn cyclic_and_endless_references_are_refused() {
    for (suffix, expected) in [("", "form a cycle"), ("x", "more than 256")] {
        let (registry, _) =
            serve(move |path| record("A", &[&format!("{}{suffix}", path.split('/').nth(2).unwrap())])).await;
        let error = registry.schema(SchemaId::Id(1)).await.unwrap_err();
        assert!(error.kind == ErrorKind::Invalid && error.message.contains(expected), "{error}");
    }
}

#[tokio::test]
async fn a_registry_without_guids_is_not_an_outage() {
    for (status, expected) in [(200, ErrorKind::NotFound), (404, ErrorKind::Unavailable)] {
        let (registry, _) =
            serve(move |path| (if path == "/schemas/types" { status } else { 404 }, json!([]))).await;
        assert_eq!(Decoder::new(registry).decode(&[1; 20], None).await.unwrap_err().kind, expected);
    }
}
