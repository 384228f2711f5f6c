use super::*;

#[test]
fn versions_are_registered_listed_and_deleted() {
    Registry::default().check(
        r#"
        POST /subjects/a%2Fb+c/versions/?normalize=False {$int} => {"id":1,"version":1}
        POST /subjects/s/versions {"schema":" {\"type\": \"int\"}"} => {"id":1,"version":1}
        POST /subjects/s/versions {$long,"id":-1,"version":0,"references":null,"ruleSet":{}} => {"id":2}
        POST /subjects/:.:s/versions {$int} => {"id":1,"version":1}
        POST /subjects/s/versions {$string} => !409 version 2
        POST /subjects/s {$long} => {"subject":"s","version":2,"id":2,"schemaType":null}
        POST /subjects/s {$string} => !40403
        POST /subjects/t {$string} => !40401
        POST /compatibility/subjects/t/versions/latest {$string} => {"is_compatible":true}
        POST /compatibility/subjects/t/versions/1 {$string} => !40401
        POST /compatibility/subjects/s/versions/latest {$string} => {"is_compatible":false}
        GET /subjects/?subjectPrefix=:*:&limit=-1 => ["a/b+c","s"]
        GET /schemas?offset=1&limit=1 => [{"subject":"s","version":1}]
        GET /schemas?latestOnly=true&subjectPrefix=s => [{"version":2}]
        GET /schemas/ids/1?fetchMaxId=true&subject=other => {$int,"maxId":2}
        GET /schemas/ids/1/subjects => ["a/b+c","s"]
        GET /subjects/s/versions/-1/schema => "long"
        GET /subjects/s/versions/3 => !40402
        DELETE /subjects/s/versions/2?permanent=true => !40407
        DELETE /subjects/s/versions/latest => 2
        DELETE /subjects/s/versions/2 => !40406
        GET /subjects/s/versions?deleted_only=True => [2]
        GET /subjects/s/versions/2?deleted=true => {"deleted":true}
        GET /schemas/ids/2/schema => "long"
        GET /schemas/ids/2/versions => []
        POST /subjects/s/versions {$long} => {"id":2,"version":3}
        PUT /config/s {"compatibility":"none"} => {"compatibility":"NONE"}
        DELETE /subjects/s?permanent=true => !40405
        DELETE /subjects/s => [1,3]
        DELETE /subjects/s => !40404
        GET /config/s => !40408
        GET /subjects?deletedOnly=true => ["s"]
        DELETE /subjects/s?permanent=true => [1,2,3]
        GET /schemas/ids/2 => !40403
        POST /subjects/s/versions {$long} => {"id":3,"version":1}"#,
    );
}

#[test]
fn bad_and_unsupported_requests_are_refused_by_name() {
    let mut registry = Registry::default();
    registry.check(
        r#"
        GET / => {}
        GET /contexts => ["."]
        GET /associations/resources/-/orders?resourceType=topic => []
        POST /associations {} => !42205 associations
        GET /exporters => !42205 exporters
        GET /dek-registry/v1/keks => !42205 DEK
        DELETE /contexts/.other => !42205 context
        GET /schemas/ids/1?format=resolved => !42205 format=resolved
        POST /subjects/s/versions {$int,"ruleSet":{"domainRules":[{}]}} => !42201 name for each rule
        POST /subjects/s/versions {$int,"schemaTagsToAdd":[{}]} => !42205 schemaTagsToAdd
        POST /subjects/s/versions {$int,"schemaType":"XML"} => !42201 XML
        POST /subjects/s/versions {"schema":{"type":"int"}} => !42201 'schema'
        POST /subjects/s/versions {"schema":"{"} => !42201
        POST /subjects/s/versions {} => !42201
        POST /subjects/s/versions => !400
        POST /subjects/a%00/versions {$int} => !42208
        PUT /config {"alias":"other"} => !42205 alias
        PUT /config {"compatibility":"SIDEWAYS"} => !42203
        PUT /mode {"mode":"FORWARD"} => !42204
        GET /subjects/s/versions/0 => !42202
        GET /subjects/%ff/versions => !400
        GET /subjects?deleted=maybe => !400 deleted
        GET /schemas/ids/99999999999 => !40403
        GET /subjects/s => !405
        GET /nothing => !404"#,
    );
    registry.check(&format!("GET /config/{} => !42208", "s".repeat(NAME_BYTES_MAX + 1)));
    assert_eq!(registry.log, []);
    let form = HttpRequest {
        method: "PUT",
        path: "/mode",
        query: "",
        content_type: Some("text/plain"),
        body: b"{}",
    };
    assert_eq!(Request::parse(form).unwrap_err().status, 415);
    assert_eq!(content_type(Some("text/html, Application/JSON; q=0.5")), "application/json");
    assert_eq!(content_type(Some("*/*")), "application/vnd.schemaregistry.v1+json");
}

#[test]
fn each_level_compares_its_own_versions_and_directions() {
    let levels = [
        "NONE",
        "BACKWARD",
        "BACKWARD_TRANSITIVE",
        "FORWARD",
        "FORWARD_TRANSITIVE",
        "FULL",
        "FULL_TRANSITIVE",
    ];
    for (history, new, verdicts) in [
        (["int", "long"], "double", "yyynnnn"),
        (["double", "long"], "int", "ynnyynn"),
        (["int", "string"], "bytes", "yynynyn"),
        (["string", "string"], "bytes", "yyyyyyy"),
    ] {
        for (level, verdict) in levels.iter().zip(verdicts.chars().map(|verdict| verdict == 'y')) {
            let body = |name| json!({"schema": format!("\"{name}\"")});
            let mut registry = Registry::default();
            registry.call("PUT /config", &json!({"compatibility": "NONE"}));
            history.into_iter().for_each(|name| _ = registry.register("s", &body(name)));
            registry.call("PUT /config/s", &json!({"compatibility": level}));
            let result = registry.call("POST /compatibility/subjects/s/versions?verbose=true", &body(new));
            assert_eq!(result["is_compatible"], verdict, "{level} {history:?} {new}");
            assert_eq!(result["messages"] == json!([]), verdict);
            assert_eq!(registry.register("s", &body(new))["id"].is_number(), verdict);
        }
    }
}

#[test]
fn settings_fall_back_to_the_global_ones() {
    Registry::default().check(
        r#"
        GET /config => {"compatibilityLevel":"BACKWARD"}
        PUT /config {"compatibility":"FULL","alias":null} => {"compatibility":"FULL"}
        PUT /config {"normalize":true} => {"normalize":true,"compatibility":null}
        GET /config/s?defaultToGlobal=true => {"compatibilityLevel":"FULL","normalize":true}
        DELETE /config/s => !40401
        DELETE /config => {"compatibilityLevel":"FULL"}
        POST /subjects/s/versions {$int} => {"id":1}
        PUT /mode {"mode":"READONLY"} => {"mode":"READONLY"}
        GET /mode/s => !40409
        POST /subjects/s/versions {$int} => {"id":1}
        POST /subjects/s/versions {$long} => !42205 read-only
        PUT /config {"compatibility":"FULL"} => !42205
        PUT /mode/s {"mode":"READWRITE"} => {}
        POST /subjects/s/versions {$long} => {"id":2}
        PUT /mode {"mode":"READONLY_OVERRIDE"} => {}
        DELETE /subjects/s => !42205
        DELETE /mode/s => {"mode":"READWRITE"}
        PUT /mode {"mode":"IMPORT"} => !42205 force=true"#,
    );
}

#[test]
fn an_import_keeps_ids_and_never_reuses_one() {
    let mut registry = Registry::default();
    registry.check(
        r#"
        POST /subjects/s/versions {$int,"id":7} => !42205 IMPORT
        PUT /mode {"mode":"IMPORT"} => {}
        POST /subjects/s/versions {$int} => !42205 needs an 'id'
        POST /subjects/s/versions {"schema":" \"int\" ","id":7,"version":3} => {"id":7,"version":3}
        POST /subjects/s/versions {$int,"id":7} => {"version":3}
        GET /schemas/ids/7 => {"schema":" \"int\" "}
        POST /subjects/t/versions {$long,"id":7} => !42205 different schema
        POST /subjects/s/versions {$long,"id":8,"version":3} => !42205 already has id 7
        POST /subjects/s/versions {$string,"id":9,"version":1,"deleted":true} => {"id":9}
        POST /subjects/t/versions {$long,"id":2,"guid":"00000000-0000-0000-0000-000000000001"} => {}
        POST /subjects/t/versions {$bytes,"id":3,"guid":"00000000-0000-0000-0000-000000000001"} => !42205
        DELETE /subjects/s/versions/1?permanent=true => 1
        PUT /semel/highest-id {"id":2147483646} => {}
        PUT /semel/highest-id {"id":5} => {"id":2147483646}"#,
    );
    registry.restart();
    registry.check(
        r#"
        GET /schemas/guids/00000000-0000-0000-0000-000000000001/ids => [{"context":".","id":2}]
        POST /subjects/u/versions {$bytes,"id":9} => !42205 never reused
        POST /subjects/u/versions {$string,"id":9,"version":2147483647} => {"id":9}
        DELETE /mode => {}
        POST /subjects/u/versions {$bytes} => !42205 no version number
        POST /subjects/v/versions {$bytes} => {"id":2147483647}
        POST /subjects/w/versions {"schema":"\"null\""} => !42205 No schema id"#,
    );
}

#[test]
fn referenced_versions_cannot_be_deleted() {
    let mut registry = Registry::default();
    assert_eq!(registry.register("B", &referring("B", "A", 1))["error_code"], 42201);
    registry.register("A", &json!({"schema": fixed("A")}));
    registry.register("B", &referring("B", "A", -1));
    registry.check(
        r#"
        GET /schemas/ids/2 => {"references":[{"subject":"A","version":1}]}
        GET /subjects/A/versions/1/referencedby => [2]
        DELETE /subjects/A => !42206 by version 1 of subject 'B'
        DELETE /subjects/A?permanent=true => !42206 deleted permanently first
        DELETE /subjects/A/versions/1 => !42206
        DELETE /subjects/B => [1]
        DELETE /subjects/A => [1]
        DELETE /subjects/A?permanent=true => !42206"#,
    );
    assert_eq!(registry.register("C", &referring("C", "A", 1))["error_code"], 42201);
    registry.check("DELETE /subjects/B?permanent=true => [1]\nDELETE /subjects/A?permanent=true => [1]");
}

#[test]
fn metadata_is_part_of_a_schema_and_is_inherited() {
    Registry::default().check(
        r#"
        POST /subjects/s/versions {$int,"metadata":{"properties":{"owner":"a b"},"tags":null}} => {"id":1}
        POST /subjects/s/versions {$int,"metadata":{"properties":{"owner":"c"}}} => {"id":2}
        POST /subjects/s/versions {$int} => {"id":2}
        POST /subjects/s/versions {$long} => {"id":3}
        GET /subjects/s/metadata?key=owner&value=a+b => {"version":1}
        GET /subjects/s/metadata?key=owner&value=c => {"version":3}
        GET /subjects/s/metadata?key=owner&value=d => !40403
        POST /subjects/s/versions {$long,"metadata":{}} => {"id":4}
        POST /subjects/s/versions {$long,"metadata":{"properties":{"confluent:version":"77"}}} => !42201 next version is 5
        POST /subjects/s/versions {$long,"metadata":{"properties":{"confluent:version":"5"}}} => {"version":5}"#,
    );
}

#[test]
fn other_forms_of_a_schema_find_its_id() {
    let mut registry = Registry::default();
    let text = "syntax = \"proto3\"; package p; message A { B b = 2; int32 n = 1; } message B {}";
    let guid = registry.register("p", &json!({"schemaType": "PROTOBUF", "schema": text}))["guid"].clone();
    let descriptor = registry
        .call(&format!("GET /schemas/guids/{}?format=serialized", guid.as_str().unwrap()), &Value::Null);
    assert!(!descriptor["schema"].as_str().unwrap().contains(' '));
    assert_eq!(registry.register("p", &descriptor)["version"], 1);
    registry.check(
        r#"
        POST /subjects/j/versions {"schemaType":"JSON","schema":"{\"minimum\":1,\"title\":\"t\"}"} => {"id":2}
        POST /subjects/j {"schemaType":"JSON","schema":"{\"title\":\"t\",\"minimum\":1}"} => !40403
        PUT /config/j {"normalize":true} => {}
        POST /subjects/j {"schemaType":"JSON","schema":"{\"title\":\"t\",\"minimum\":1}"} => {"id":2}"#,
    );
}

#[test]
fn rule_sets_are_stored_found_and_inherited() {
    let mut registry = Registry::default();
    registry.check(
        r#"
        POST /subjects/s/versions {$int,"ruleSet":{"domainRules":[{"name":"a","disabled":false}]}} => {"id":1}
        POST /subjects/s {$int,"ruleSet":{"migrationRules":null,"domainRules":[{"name":"a"}]}} => {"id":1}
        POST /subjects/s/versions {$int} => {"id":1}
        POST /subjects/s/versions {$int,"ruleSet":{"domainRules":[{"name":"b"}]}} => {"id":2}
        POST /subjects/s/versions {$long} => {"id":3}
        POST /subjects/s/versions {$long,"ruleSet":{}} => {"id":4}"#,
    );
    registry.restart();
    registry.check(
        r#"
        GET /schemas/ids/3 => {"ruleSet":{"domainRules":[{"name":"b"}]}}
        GET /schemas/ids/4 => {"ruleSet":null}"#,
    );
}

#[test]
fn only_the_versions_of_one_compatibility_group_are_compared() {
    Registry::default().check(
        r#"
        PUT /config/s {"compatibilityGroup":"major"} => {"compatibilityGroup":"major"}
        GET /config/s => {"compatibilityGroup":"major","compatibilityLevel":"BACKWARD"}
        POST /subjects/s/versions {$int,"metadata":{"properties":{"major":"1"}}} => {"id":1}
        POST /subjects/s/versions {$string} => !409
        POST /subjects/s/versions {$string,"metadata":{"properties":{"major":"2"}}} => {"id":2}
        POST /subjects/s/versions {$bytes,"metadata":{"properties":{"major":"1"}}} => !409 version 1
        POST /subjects/s/versions {$long,"metadata":{"properties":{"major":"1"}}} => {"id":3}"#,
    );
}
