//! The schema registry's REST requests, and the records of `_schemas`, also as consumers print them.

#[path = "../../../crates/tools/cli/src/schema/import/dump.rs"]
mod dump;

use std::collections::BTreeMap;

use semel_schema::subjects::{
    Context, HttpRequest, Record, Request, State, Unrestricted, content_type, decide,
};
use serde::de::IgnoredAny;

use crate::{
    Check,
    input::{fields, text},
};

pub(crate) const CHECKS: &[Check] = &[requests, records, |data| dump::read(text(data)?).ok().map(drop)];

/// A line for each request: the method, the path with its query, and the body, with spaces between them.
fn requests(data: &[u8]) -> Option<()> {
    let (mut state, mut last_by_key, mut is_accepted) = (State::default(), BTreeMap::new(), true);
    let mut log = Vec::new();
    for line in text(data)?.lines() {
        let records = serve(&state, line);
        is_accepted &= records.is_some();
        for record in records.unwrap_or_default() {
            state.apply(&record.key, record.value.as_deref()).expect("the registry reads its own records");
            last_by_key.insert(record.key.clone(), log.len());
            log.push(record);
        }
    }
    let mut compacted = State::default();
    for (offset, Record { key, value }) in log.iter().enumerate() {
        if last_by_key[key] == offset && value.is_some() {
            compacted.apply(key, value.as_deref()).expect("the registry reads what compaction leaves");
        }
    }
    assert_eq!(compacted.export(), state.export(), "compaction changed the state");
    is_accepted.then_some(())
}

/// A line for each record, with its key and its value.
fn records(data: &[u8]) -> Option<()> {
    let (mut state, mut is_accepted) = (State::default(), true);
    for [key, value] in data.split(|byte| *byte == b'\n').map(fields) {
        let highest_id = state.highest_id();
        is_accepted &= state.apply(key, Some(value).filter(|value| !value.is_empty())).is_ok();
        assert!(state.highest_id() >= highest_id, "an id became free again");
    }
    let mut schemas = BTreeMap::new();
    for version in state.export().versions {
        assert!(version.id <= state.highest_id());
        assert_eq!(*schemas.entry(version.id).or_insert_with(|| version.schema.clone()), version.schema);
    }
    for line in ["GET /schemas", r#"POST /subjects/s/versions {"schema":"\"long\""}"#, "DELETE /subjects/s"] {
        serve(&state, line);
    }
    is_accepted.then_some(())
}

/// The records to append, if the request succeeds.
fn serve(state: &State, line: &str) -> Option<Vec<Record>> {
    let (method, rest) = line.split_once(' ')?;
    let (target, body) = rest.split_once(' ').unwrap_or((rest, ""));
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let http = HttpRequest {
        method,
        path,
        query,
        content_type: Some(content_type(Some(query))),
        body: body.as_bytes(),
    };
    let request = Request::parse(http).ok()?;
    let decision = decide(state, &request, &Context { rights: &Unrestricted, now_ms: 1, cluster_id: "c1" });
    assert!(request.writes() || decision.records.is_empty(), "a read wrote records");
    if decision.response.status >= 300 {
        serde_json::from_str::<IgnoredAny>(&decision.response.body).expect("an error is JSON");
        return None;
    }
    Some(decision.records)
}
