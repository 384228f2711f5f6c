//! Tests through the REST interface, on a log in memory.

mod contexts;
mod foreign;
mod ids;
mod model;
mod references;
mod rest;
mod rights;

use serde_json::{Value, json};

use crate::subjects::*;

#[derive(Default)]
struct Registry {
    state: State,
    log: Vec<Record>,
}

impl Registry {
    fn call_as(&mut self, rights: &dyn Rights, line: &str, body: &Value) -> Value {
        let decision = decision(&self.state, rights, line, body);
        for record in decision.records {
            self.append(record).unwrap();
        }
        serde_json::from_str(&decision.response.body).unwrap_or_else(|_| decision.response.body.into())
    }

    fn call(&mut self, line: &str, body: &Value) -> Value {
        self.call_as(&Unrestricted, line, body)
    }

    fn register(&mut self, subject: &str, body: &Value) -> Value {
        self.call(&format!("POST /subjects/{subject}/versions"), body)
    }

    fn append(&mut self, record: Record) -> Result<(), Skipped> {
        let result = self.state.apply(&record.key, record.value.as_deref());
        self.log.push(record);
        result
    }

    /// Compacts the whole log and loads it again, which must change nothing.
    #[track_caller]
    fn restart(&mut self) {
        self.log = compact(&self.log, || true);
        let before = std::mem::replace(&mut self.state, load(&self.log));
        assert_eq!(self.state.export(), before.export());
    }

    #[track_caller]
    fn check(&mut self, script: &str) {
        self.check_as(&Unrestricted, script);
    }

    /// A line is `METHOD URL [BODY] => EXPECTED`. That is `!CODE [part of the message]`, or JSON that may omit fields.
    /// In a body, `$int` is short for a `schema` field with that Avro type.
    #[track_caller]
    fn check_as(&mut self, rights: &dyn Rights, script: &str) {
        for line in script.lines().map(str::trim).filter(|line| !line.is_empty()) {
            let line = ["int", "long", "string", "bytes"].iter().fold(line.to_owned(), |line, name| {
                line.replace(&format!("${name}"), &format!(r#""schema":"\"{name}\"""#))
            });
            let (request, expected) = line.split_once(" => ").unwrap();
            let (request, body) = request.find(" {").map_or((request, "null"), |at| request.split_at(at));
            let actual = self.call_as(rights, request, &body.parse().unwrap());
            let is_expected =
                match expected.strip_prefix('!').map(|rest| rest.split_once(' ').unwrap_or((rest, ""))) {
                    Some((code, text)) => {
                        actual["error_code"] == code.parse::<u32>().unwrap()
                            && actual["message"].as_str().unwrap().contains(text)
                    }
                    None => actual["error_code"].is_null() && includes(&actual, &expected.parse().unwrap()),
                };
            assert!(is_expected, "{line}\ngot {actual}");
        }
    }
}

fn includes(actual: &Value, expected: &Value) -> bool {
    match (actual, expected) {
        (Value::Object(_), Value::Object(fields)) => {
            fields.iter().all(|(name, value)| includes(&actual[name], value))
        }
        (Value::Array(all), Value::Array(items)) => {
            all.len() == items.len() && all.iter().zip(items).all(|(one, item)| includes(one, item))
        }
        _ => actual == expected,
    }
}

fn decision(state: &State, rights: &dyn Rights, line: &str, body: &Value) -> Decision {
    let (method, url) = line.split_once(' ').unwrap();
    let (path, query) = url.split_once('?').unwrap_or((url, ""));
    match Request::parse(HttpRequest {
        method,
        path,
        query,
        content_type: None,
        body: body.to_string().as_bytes(),
    }) {
        Ok(request) => {
            let decision = decide(state, &request, &Context { rights, now_ms: 5, cluster_id: "cluster" });
            assert!(request.writes() || decision.records.is_empty());
            decision
        }
        Err(response) => Decision { records: Vec::new(), response },
    }
}

fn load(log: &[Record]) -> State {
    let mut state = State::default();
    log.iter().for_each(|record| _ = state.apply(&record.key, record.value.as_deref()));
    state
}

/// Removes any chosen records that a cleaner may: superseded ones, and tombstones that no longer hide anything.
fn compact(log: &[Record], mut choose: impl FnMut() -> bool) -> Vec<Record> {
    let mut kept: Vec<Record> = Vec::new();
    for (offset, record) in log.iter().enumerate() {
        let has_key = |records: &[Record]| records.iter().any(|other| other.key == record.key);
        let is_removable = !has_key(&kept) && (record.value.is_none() || has_key(&log[offset + 1..]));
        if !(is_removable && choose()) {
            kept.push(record.clone());
        }
    }
    kept
}

/// A version as another registry writes it, with its own spelling of the key.
fn foreign_version(subject: &str, version: i32, id: i32, schema: &str) -> Record {
    let key = format!(r#"{{"subject":"{subject}","version":{version},"magic":1,"keytype":"SCHEMA"}}"#);
    record(
        &key,
        &json!({"subject": subject, "version": version, "id": id, "schema": schema, "deleted": false})
            .to_string(),
    )
}

fn record(key: &str, value: &str) -> Record {
    Record { key: key.into(), value: Some(value.into()) }
}

fn fixed(name: &str) -> String {
    format!(r#"{{"type":"fixed","name":"{name}","size":1}}"#)
}

/// A record with one field, whose type has the name of the subject that defines it.
fn referring(name: &str, target: &str, version: i32) -> Value {
    let schema = json!({"type": "record", "name": name, "fields": [{"name": "field", "type": target}]});
    json!({"schema": schema.to_string(), "references": [{"name": target, "subject": target, "version": version}]})
}
