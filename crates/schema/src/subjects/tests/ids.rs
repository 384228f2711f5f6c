//! Ids and GUIDs keep their meaning after their schemas are gone.

use super::*;

/// Removes all subjects, then registers A with this size, B that references it, and C that references B. Returns C's receipt.
fn replace_chain(registry: &mut Registry, size: u32) -> Value {
    for subject in ["old", "C", "B", "A"] {
        for permanent in [false, true] {
            registry.call(&format!("DELETE /subjects/{subject}?permanent={permanent}"), &Value::Null);
        }
    }
    registry.restart();
    registry.register("A", &json!({"schema": fixed("A").replace('1', &size.to_string())}));
    registry.register("B", &referring("B", "A", 1));
    registry.register("C", &referring("C", "B", 1))
}

#[test]
fn a_replaced_indirect_reference_frees_neither_an_id_nor_a_guid() {
    let mut registry = Registry::default();
    let first = replace_chain(&mut registry, 1);
    let stored = registry.call("GET /schemas/ids/3", &Value::Null);
    for size in [2, 1] {
        assert_eq!(replace_chain(&mut registry, size)["guid"] == first["guid"], size == 1);
        registry.check(r#"PUT /mode/old {"mode":"IMPORT"} => {}"#);
        for (id, guid) in [(3, Value::Null), (50, first["guid"].clone())] {
            let mut body = stored.clone();
            (body["id"], body["guid"]) = (id.into(), guid);
            let result = registry.register("old", &body);
            assert_eq!(result["id"] == id, size == 1, "{result}");
        }
    }
}

#[test]
fn a_foreign_record_reuses_a_deleted_id_only_until_semel_has_written() {
    for has_written in [false, true] {
        let (mut registry, first) = (Registry::default(), foreign_version("s", 1, 1, &fixed("A")));
        registry.append(first.clone()).unwrap();
        if has_written {
            registry.check("POST /subjects/own/versions {$int} => {}");
        }
        registry.append(Record { value: None, ..first }).unwrap();
        assert_eq!(registry.append(foreign_version("t", 1, 1, &fixed("B"))).is_err(), has_written);
        registry.check("POST /subjects/next/versions {$long} => {}");
        registry.restart();
        assert_eq!(registry.state.schema(1).is_none(), has_written);
    }
}

#[test]
fn lost_ids_can_be_imported_only_with_their_own_schemas() {
    let (mut lost, mut registry) = (Registry::default(), Registry::default());
    replace_chain(&mut lost, 1);
    registry.state.keep_ids_of(&lost.state);
    registry.check(r#"PUT /mode {"mode":"IMPORT"} => {}"#);
    registry.restart();
    registry.check(r#"POST /subjects/s/versions {$int,"id":1} => !42205 never reused"#);
    for version in lost.state.export().versions {
        registry.register(&version.subject, &json!(version));
    }
    assert_eq!(registry.state.export().versions, lost.state.export().versions);
}

#[test]
fn retired_ids_are_imported_without_changing_the_targets_ids() {
    let (mut source, mut target) = (Registry::default(), Registry::default());
    replace_chain(&mut source, 1);
    let deleted = source.state.export().versions;
    replace_chain(&mut source, 2);
    let retire = |target: &mut Registry| {
        json!(Vec::from_iter(source.state.retired_ids().map(|(key, value)| {
            target.call("POST /semel/retired-ids", &json!({"key": key, "value": value}))["error_code"].take()
        })))
    };
    assert_eq!(retire(&mut target), json!([42205, 42205, 42205]));
    target.check(r#"PUT /mode {"mode":"IMPORT"} => {}"#);
    target.check(r#"POST /subjects/own/versions {$int,"id":3} => {}"#);
    target.check(r#"POST /semel/retired-ids {"key":"{\"keytype\":\"MODE\"}","value":"{}"} => !400 an entry"#);
    assert_eq!(retire(&mut target), json!([null, null, 42205]));
    target.restart();
    target.check(r#"POST /subjects/s/versions {$long,"id":1} => !42205 never reused"#);
    for version in &deleted[..2] {
        let records = target.log.len();
        assert_eq!(retire(&mut target), json!([null, null, 42205]));
        assert_eq!(target.log.len(), records);
        assert_eq!(target.register(&version.subject, &json!(version))["id"], version.id);
    }
    target.check("GET /schemas/ids/3 => {$int}");
}
