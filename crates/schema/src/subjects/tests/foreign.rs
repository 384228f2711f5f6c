//! The stored format, and records that other registries write.

use super::*;

#[test]
fn the_stored_format_does_not_change() {
    let mut registry = Registry::default();
    registry.check("POST /subjects/s/versions {$int} => {}\nDELETE /subjects/s => [1]\nDELETE /subjects/s?permanent=true => [1]");
    let expected = [
        record(
            r#"{"keytype":"SCHEMA","subject":"s","version":1,"magic":1}"#,
            concat!(
                r#"{"subject":"s","version":1,"id":1,"guid":"ef524ea1-b91e-7317-3d93-8ade36c1db32","#,
                r#""schema":"\"int\"","ts":5,"deleted":false}"#
            ),
        ),
        record(r#"{"keytype":"NOOP","subject":"semel.highest-id","magic":0}"#, r#"{"id":1}"#),
        record(r#"{"keytype":"DELETE_SUBJECT","subject":"s","magic":0}"#, r#"{"subject":"s","version":1}"#),
        record(
            r#"{"keytype":"NOOP","subject":"semel.id:1:2fd2e6f8faab48a978d661cdcad27ea3","magic":0}"#,
            r#"{"id":1,"guid":"ef524ea1-b91e-7317-3d93-8ade36c1db32"}"#,
        ),
    ];
    assert_eq!(registry.log[..4], expected);
    registry.restart();
    assert_eq!(registry.log.len(), 2);
}

#[test]
fn a_mirrored_schema_is_found_in_any_spelling_and_keeps_its_text() {
    let mut registry = Registry::default();
    let stored = r#"{"name": "shop.Code", "size": 4, "type": "fixed"}"#;
    registry.append(foreign_version("s", 1, 40, stored)).unwrap();
    for version in 2..120 {
        registry.append(foreign_version("s", version, 41, "not Avro")).unwrap();
    }
    let body = json!({"schema": r#"{"type":"fixed","namespace":"shop","name":"Code","size":4}"#});
    assert_eq!(registry.register("s", &body)["version"], 1);
    assert_eq!(registry.register("t", &body)["id"], 40);
    assert_eq!(registry.call("POST /subjects/t", &body)["schema"], stored);
    registry.check(
        r#"
        POST /subjects/s {"schema":"not Avro"} => {"id":41}
        POST /subjects/s/versions {$int} => !409 version 119 cannot be parsed
        DELETE /subjects/s/versions/1 => 1
        DELETE /subjects/s/versions/1?permanent=true => 1"#,
    );
    registry.restart();
}

#[test]
fn redpanda_keys_are_all_deleted_and_its_lost_races_are_skipped() {
    let mut registry = Registry::default();
    let mut config = |seq: i32, node: i32, level: &str| {
        let key = json!({"keytype": "CONFIG", "seq": seq, "node": node, "subject": "s", "magic": 0});
        registry.append(record(&key.to_string(), &json!({"compatibilityLevel": level}).to_string())).is_ok()
    };
    assert_eq!([config(0, 1, "NONE"), config(1, 1, "FULL"), config(1, 2, "FORWARD")], [true, true, false]);
    registry.check(r#"DELETE /config/s => {"compatibilityLevel":"FULL"}"#);
    registry.restart();
    assert_eq!(registry.log, []);
}

#[test]
fn ids_in_skipped_records_are_not_assigned() {
    for record in [
        record("", r#"{"id": 50, "schema": "cut sh"#),
        record(
            r#"{"keytype":"SCHEMA","subject":"s","version":1,"magic":1}"#,
            r#"{"id":50,"schemaType":"XML","schema":""}"#,
        ),
        record(r#"{"keytype":"FUTURE"}"#, r#"{"id":50}"#),
        foreign_version(":*:s", 1, 50, "\"long\""),
    ] {
        let mut registry = Registry::default();
        registry.append(record).unwrap_err();
        registry.check(r#"POST /subjects/s/versions {$int} => {"id":51}"#);
        registry.restart();
    }
}

#[test]
fn cleared_subjects_stay_cleared() {
    let mut registry = Registry::default();
    for record in [
        foreign_version("s", 4, 1, "\"long\""),
        record(r#"{"keytype":"NOOP","magic":0}"#, ""),
        record(r#"{"keytype":"DELETE_SUBJECT","subject":"s","magic":0}"#, r#"{"subject":"s","version":4}"#),
        record(r#"{"keytype":"CLEAR_SUBJECT","subject":"s","magic":0}"#, r#"{"subject":"s"}"#),
    ] {
        registry.append(record).unwrap();
    }
    registry.check("POST /subjects/s/versions {$int} => {\"id\":2}\nDELETE /subjects/s => [1]");
    registry.restart();
}

#[test]
fn a_conflicting_record_does_not_win_through_compaction() {
    let mut registry = Registry::default();
    registry.check("POST /subjects/s/versions {$int} => {}");
    let overwrite = Record { key: registry.log[0].key.clone(), ..foreign_version("s", 1, 1, "\"long\"") };
    assert!(matches!(registry.append(overwrite), Err(Skipped::Conflict(1))));
    registry.append(foreign_version("t", 1, 1, "\"int\"")).unwrap();
    registry.state.repairs().into_iter().for_each(|record| registry.append(record).unwrap());
    registry.restart();
    registry.check("GET /schemas/ids/1 => {$int}");
    assert_eq!(registry.state.repairs(), []);
}

#[test]
fn only_a_new_normalised_schema_is_checked_strictly() {
    let field = json!({"name": "a", "type": "string", "default": null});
    for legacy in [fixed("my-db.Code"), json!({"type": "record", "name": "R", "fields": [field]}).to_string()]
    {
        let (mut registry, body) = (Registry::default(), json!({"schema": legacy}));
        registry.check(r#"PUT /config/s {"normalize":true} => {}"#);
        assert_eq!(registry.register("s", &body)["error_code"], 42201);
        assert_eq!(registry.call("POST /compatibility/subjects/s/versions", &body)["error_code"], 42201);
        assert_eq!(registry.register("plain", &body)["id"], 1);
        assert_eq!(registry.register("s", &body)["id"], 1);
    }
}

#[test]
fn long_few_of_a_hundred_thousand_schemas_are_ever_parsed() {
    let mut registry = Registry::default();
    for id in 1..=100_000 {
        let subject = if id % 2 == 0 { "one".into() } else { format!("topic{id}-value") };
        registry.append(foreign_version(&subject, id, id, &fixed(&format!("N{id}")))).unwrap();
    }
    let parsed = |state: &State| (1..=100_000).filter_map(|id| state.schema(id)?.forms.get()).count();
    assert_eq!(parsed(&registry.state), 0);
    registry.check(r#"PUT /config {"compatibility":"NONE"} => {}"#);
    for id in (2..100_000).step_by(1000).chain(100_001..100_100) {
        assert_eq!(registry.register("one", &json!({"schema": fixed(&format!("N{id}"))}))["id"], id);
    }
    assert!(parsed(&registry.state) <= 100);
}

#[test]
fn long_requests_past_a_limit_are_refused() {
    let mut registry = Registry::default();
    let large = json!({"type": "int", "doc": "x".repeat(1_040_000)}).to_string();
    for version in 1..=66 {
        registry.append(foreign_version("large", version, 1, &large)).unwrap();
    }
    registry.check(
        r#"
        GET /schemas => !42205 offset and limit
        GET /schemas?offset=65 => [{"version":66}]
        PUT /config {"compatibility":"BACKWARD_TRANSITIVE"} => {}
        POST /subjects/large/versions {$long} => !42205 parse or compare"#,
    );
    // Each references the two before it, so there are exponentially many paths to the first.
    let refused = (0..300_usize).find(|link| {
        let references = (link.saturating_sub(2)..*link)
            .map(|to| json!({"name": format!("C{to}"), "subject": format!("C{to}"), "version": 1}));
        let body = json!({"schema": fixed(&format!("C{link}")), "references": Vec::from_iter(references)});
        registry.register(&format!("C{link}"), &body)["error_code"] == 42201
    });
    assert_eq!(refused, Some(257));
}

#[test]
fn whatever_another_registry_holds_is_imported_and_found_again() {
    let proto = |body: &str| ("PROTOBUF", format!("syntax = 'proto3'; {body}"));
    let dashed = json!({"type": "record", "name": "R", "fields": [{"name": "first-name", "type": "int"}]});
    let (nested, map) = ("message A {} message B {}", "map<int32, int32> m = 1;");
    let option = proto("message M { string a = 1 [(acme.private) = true]; }");
    // What is stored, what its producer sends, and whether Semel can read it.
    let cases = [
        (("AVRO", dashed.to_string()), dashed.to_string(), false),
        (option.clone(), option.1.replace(' ', "\n"), true),
        (
            proto(&format!("message M {{ {map} {nested} }}")),
            proto(&format!("message M {{ {nested} {map} }}")).1,
            true,
        ),
        (("JSON", r#"{"maximum":1E+3}"#.into()), r#"{"maximum":1000.0}"#.into(), true),
    ];
    for ((kind, stored), sent, is_readable) in cases {
        let mut registry = Registry::default();
        let body = json!({"schemaType": kind, "schema": stored, "id": 70});
        let receipt = registry.call("POST /subjects/s/versions?semelImport=true", &body);
        assert_eq!(receipt["warnings"].is_null(), is_readable, "{receipt}");
        registry.restart();
        assert_eq!(registry.call("GET /schemas/ids/70", &Value::Null)["schema"], stored);
        assert_eq!(registry.register("s", &json!({"schemaType": kind, "schema": sent}))["id"], 70, "{sent}");
    }
    let new = json!({"schemaType": option.0, "schema": option.1});
    assert_eq!(Registry::default().register("s", &new)["error_code"], 42201);
}
