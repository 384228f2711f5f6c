//! Contexts, each with its own ids.

use super::*;

/// Id 1 is an `int` in the default context, and a `long` in `.eu`.
fn imported() -> Registry {
    let mut registry = Registry::default();
    for record in [
        record(
            r#"{"keytype":"CONTEXT","tenant":"default","context":".eu","magic":0}"#,
            r#"{"context":".eu"}"#,
        ),
        foreign_version("a", 1, 1, "\"int\""),
        foreign_version(":.eu:b", 1, 1, "\"long\""),
        foreign_version(":.eu:a", 1, 7, "\"string\""),
    ] {
        registry.append(record).unwrap();
    }
    registry
}

#[test]
fn a_request_finds_its_context() {
    imported().check(
        r#"
        GET /contexts => [".",".eu"]
        GET /subjects => ["a",":.eu:a",":.eu:b"]
        GET /subjects?subjectPrefix=a => ["a"]
        GET /subjects?subjectPrefix=:*:a => ["a",":.eu:a"]
        GET /contexts/.eu/subjects => [":.eu:a",":.eu:b"]
        GET /schemas => [{"subject":"a"}]
        GET /schemas?subjectPrefix=:.eu:b => [{"subject":":.eu:b","id":1}]
        GET /schemas/ids/1 => {$int,"otherContexts":[".eu"]}
        GET /schemas/ids/1?subject=a => {$int,"otherContexts":null}
        GET /contexts/:.:/schemas/ids/1 => {$int,"otherContexts":null}
        GET /schemas/ids/1?subject=b => {$long}
        GET /schemas/ids/1?subject=:.eu: => {$long}
        GET /contexts/eu/schemas/ids/1/versions => [{"subject":":.eu:b","version":1}]
        GET /schemas/ids/7 => !40403
        GET /subjects/b/versions/latest => {"subject":":.eu:b"}
        GET /subjects/:.:b/versions/latest => !40401
        GET /subjects/:.us:b/versions => !40401 :.us:b
        POST /subjects/a {$string} => {"subject":":.eu:a","id":7}
        DELETE /subjects/b => !40401
        GET /subjects/:.eu::.us:b/versions => !42208
        GET /config/:.__GLOBAL: => !42205
        "#,
    );
}

#[test]
fn settings_are_inherited_and_ids_stay_taken_through_compaction() {
    let mut registry = imported();
    registry.check(
        r#"
        GET /config/:.eu: => !40408
        POST /subjects/:.eu:b/versions {$bytes} => !409
        PUT /config {"compatibility":"NONE"} => {}
        POST /subjects/:.eu:b/versions {$bytes} => {"id":8,"version":2}
        PUT /contexts/.eu/config {"compatibility":"FULL"} => {}
        POST /subjects/:.eu:b/versions {$int} => !409
        POST /subjects/a/versions {$bytes} => {"id":9}
        DELETE /subjects/:.eu:b => [1,2]
        DELETE /subjects/:.eu:b?permanent=true => [1,2]
        PUT /mode/:.eu:?force=true {"mode":"IMPORT"} => {}
        "#,
    );
    registry.restart();
    registry.check(
        r#"
        GET /config/:.eu: => {"compatibilityLevel":"FULL"}
        GET /mode => {"mode":"READWRITE"}
        GET /schemas/ids/1 => {$int}
        POST /subjects/:.eu:c/versions {$int,"id":1} => !42205 never reused
        POST /subjects/:.eu:c/versions {$int,"id":9} => {"id":9}
        PUT /mode {"mode":"READONLY_OVERRIDE"} => {}
        DELETE /subjects/:.eu:c => !42205 read-only
        "#,
    );
    let mut emptied = State::default();
    emptied.keep_ids_of(&registry.state);
    let retired = Vec::from_iter(load(&emptied.repairs()).retired_ids());
    assert_eq!(retired.iter().filter(|(key, _)| key.contains(":.eu:")).count(), 4, "{retired:?}");
}

#[test]
fn references_stay_in_their_context() {
    let mut registry = Registry::default();
    registry.register(":.eu:F", &json!({"schema": fixed("F")}));
    assert_eq!(registry.register("r", &referring("R", "F", 1))["error_code"], 42201);
    let guid = registry.register(":.eu:r", &referring("R", "F", 1))["guid"].clone();
    let found = registry.call(&format!("GET /schemas/guids/{}", guid.as_str().unwrap()), &Value::Null);
    assert_eq!(found["references"][0]["subject"], ":.eu:F");
    registry.check("DELETE /subjects/:.eu:F => !42206 :.eu:r");

    let mut across = referring("R", "F", 1);
    across["references"][0]["subject"] = ":.eu:F".into();
    assert_eq!(registry.register(":.eu:s", &across)["id"], 3);
    assert_eq!(registry.register("r", &across)["error_code"], 42205);
    across["id"] = 50.into();
    let receipt = registry.call("POST /subjects/r/versions?semelImport=true", &across);
    assert!(receipt["warnings"][0].as_str().unwrap().contains("between contexts"), "{receipt}");
    assert_eq!(registry.call("POST /subjects/r", &across)["id"], 50);
}
