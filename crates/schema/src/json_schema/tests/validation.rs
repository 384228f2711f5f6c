use serde_json::json;

use super::*;

#[test]
fn text_is_kept() {
    let parsed = schema(r#"{ "title": "Order", "properties": { "b": { "maximum": 1.10 }, "a": {} } }"#);
    assert_eq!(parsed.canonical(), r#"{"title":"Order","properties":{"b":{"maximum":1.10},"a":{}}}"#);
    assert_eq!(parsed.normalized(), r#"{"properties":{"a":{},"b":{"maximum":1.10}},"title":"Order"}"#);
    assert_eq!(parsed.record_name(&[]).unwrap(), "Order");
    assert_eq!(parsed.decode(&[], b"{\"b\": 1E999,\n \"b\": 2}").unwrap(), r#"{"b":1E999,"b":2}"#);
    assert!(parsed.decode(&[], b"1 2").is_err());
    assert!(parsed.decode(&[], b"\"\xff\"").is_err());
    let mut payload = Vec::new();
    assert_eq!(parsed.encode(&[], r#"{"b":2}"#, &mut payload).unwrap_err().path, "b");
    parsed.encode(&[], r#"[ "\" \\" , 18446744073709551617, -0.10 ]"#, &mut payload).unwrap();
    assert_eq!(payload, br#"["\" \\",18446744073709551617,-0.10]"#);
}

#[test]
fn invalid_schemas_are_explained() {
    let table = r##"
        "string" | expected a schema (an object or a boolean), found "string"
        {"$defs":{"a":{"type":"int"}}} | field '$defs.a.type': expected object, array, string, number, integer, boolean or null, found "int"
        {"items":[{"minLength":-1}]} | field 'items[0].minLength': expected a non-negative integer, found -1
        {"required":true} | field 'required': expected an array, found true
        {"multipleOf":0} | field 'multipleOf': expected a positive number of at most 36 digits, found 0
        {"pattern":"(a"} | field 'pattern': '(a' is not a valid regular expression
        {"$ref":"#/a"} | field '$ref': '#/a' is not found in the schema
        {"$ref":"a.json"} | field '$ref': 'a.json' is not found in the schema or its references; files and URLs are never loaded
        {"$ref":"#/a","a":{"$ref":"#"}} | a circular chain of $ref never reaches a schema
    "##;
    check(table, |[text]| JsonSchema::parse(text, &[]).err().unwrap().to_string());
}

#[test]
fn errors_name_the_field() {
    let table = r#"
        {"items":{"required":["id"]}} | [{"id":1},{}] | field '[1].id': missing, but required
        {"additionalProperties":false} | {"x":1} | field 'x': not allowed by the schema
        {"anyOf":[{"type":"null"},{"type":"string"}]} | 1 | expected string or null, found 1
        {"oneOf":[{"type":"null"},{"properties":{"a":{"minimum":2}}}]} | {"a":1.5} | field 'a': 1.5 does not satisfy minimum 2
        {"prefixItems":[{"type":"integer"}]} | ["1"] | field '[0]': expected integer, found "1"
        {"uniqueItems":true} | [1,2,10e-1] | field '[2]': repeats an earlier item, but the schema has uniqueItems
        {"multipleOf":0.01} | 19.99 | ok
        {"multipleOf":0.01} | 0.001 | 0.001 does not satisfy multipleOf 0.01
        {"multipleOf":1024} | 1e999999999 | ok
        {"maximum":9007199254740992} | 9007199254740993 | 9007199254740993 does not satisfy maximum 9007199254740992
        {"minimum":0,"exclusiveMinimum":true} | -0.0 | 0 does not satisfy exclusiveMinimum 0
        {"format":"date-time"} | "2026-01-01T00:00:00" | ok
        {} | {"a":1,"a":2} | invalid JSON: duplicate key 'a' at line 1 column 11
        {"items":{"not":{"pattern":"(a)\\1"}}} | ["b"] | field '[0]': cannot be validated: pattern '(a)\1' is not supported: it has a backreference
    "#;
    check(table, |[text, payload]| validated(&schema(text), payload));
}

#[test]
fn patterns_follow_ecmascript() {
    for (pattern, good, bad) in [
        (r"^(?=.*\d)(?!.*x).{3,}$", "ab1", "ax1"),
        (r"(?<=é+)b(?<!aéb)", "ééb", "aéb"),
        (r"^\d+$", "12", "١٢"),
        (r"^[\w-.]+\/{x}$", "a-./{x}", "a,/{x}"),
        (r"^[[&&]\uD83D\uDE00[^]$", "&😀\n", "a😀\n"),
        (r"(?i)^\p{Greek}b\b", "αB c", "αBc"),
        (r"^((?!ab).)*$", "bba", "bab"),
        (r"^a|b", "cb", "ca"),
        (r"^\p{Alnum}+[\P{XDigit}]\Z", "a1z\n", "é1z"),
        (r"^(?i)AB(?-i)c$", "abc", "abC"),
        (r"^(a(?i)b)c(?i:d{20})e$", "aBcDDDDDDDDDDdddddddddde", "aBCDDDDDDDDDDdddddddddde"),
        (r"^(?s:.)(?=(?i)a).{2}$", "\nAb", "\nA\n"),
    ] {
        let parsed = schema(json!({"pattern": pattern}));
        assert_eq!(validated(&parsed, json!(good)), "ok");
        assert!(validated(&parsed, json!(bad)).contains("does not satisfy"), "{pattern}");
    }
}

#[test]
fn references_resolve_by_name_url_and_id() {
    let target =
        r##"{"$id":"https://b.test/id","$ref":"#n","definitions":{"a b":{"$id":"#n","type":"integer"}}}"##;
    for id in ["", "order.json", "https://a.test/x/order.json", "urn:order"] {
        for (name, reference) in [
            ("n.json", "n.json"),
            ("../n.json", "../n.json#/definitions/a%20b"),
            ("com.acme.N", "com.acme.N#n"),
            ("https://c.test/n", "https://c.test/n#"),
            ("n", "https://b.test/id"),
        ] {
            let parsed =
                linked(&json!({"$id": id, "items": {"$ref": reference}}).to_string(), &[(name, target)]);
            assert_eq!(validated(&parsed, "[1,null]"), "field '[1]': expected integer, found null");
        }
    }
}

#[test]
fn a_pattern_that_cannot_run_gives_a_warning() {
    let parsed = schema(json!({"pattern": "a", "patternProperties": {r"(a)\1": {}}}));
    assert!(matches!(&parsed.warnings()[..], [one] if one.contains("backreference")));
}

#[test]
fn a_dynamic_reference_takes_the_outermost_anchor() {
    let list = r##"{"items":{"$dynamicRef":"#item"},"$defs":{"a":{"$dynamicAnchor":"item"}}}"##;
    let strings = r#"{"$ref":"list","$defs":{"a":{"$dynamicAnchor":"item","type":"string"}}}"#;
    let parsed =
        linked(r#"{"items":[{"$ref":"list"},{"$ref":"strings"}]}"#, &[("list", list), ("strings", strings)]);
    assert_eq!(validated(&parsed, "[[1],[1]]"), "field '[1][0]': expected string, found 1");
}
