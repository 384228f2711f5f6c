//! Schemas whose references use different versions of a shared one.

use super::*;

/// Three versions of `money`, of which the third is a breaking change; `customer`; and an order that uses both.
fn texts(kind: &str) -> ([String; 3], String, String) {
    let closed = |properties| json!({"properties": properties, "additionalProperties": false}).to_string();
    let proto = |body: &str| format!("syntax = 'proto3'; {body}");
    let avro = |name, fields| json!({"type": "record", "name": name, "fields": fields}).to_string();
    match kind {
        "JSON" => (
            [
                closed(json!({"cents": {"type": "integer"}})),
                closed(json!({"cents": {"type": "integer"}, "currency": {}})),
                closed(json!({"cents": {"type": "string"}})),
            ],
            closed(json!({"credit": {"$ref": "money"}})),
            closed(json!({"total": {"$ref": "money"}, "customer": {"$ref": "customer"}})),
        ),
        "PROTOBUF" => (
            ["int64 cents = 1;", "int64 cents = 1; string currency = 2;", "string cents = 1;"]
                .map(|fields| proto(&format!("message Money {{ {fields} }}"))),
            proto("import 'money'; message Customer { Money credit = 1; }"),
            proto(
                "import 'money'; import 'customer'; message Order { Money total = 1; Customer customer = 2; }",
            ),
        ),
        _ => (
            ["int", "long", "string"].map(|of| avro("money", json!([{"name": "cents", "type": of}]))),
            avro("customer", json!([{"name": "credit", "type": "money"}])),
            avro(
                "order",
                json!([{"name": "total", "type": "money"}, {"name": "customer", "type": "customer"}]),
            ),
        ),
    }
}

#[test]
fn each_schema_gets_the_version_that_it_refers_to() {
    for (kind, is_money_first) in
        ["JSON", "PROTOBUF", "AVRO"].into_iter().flat_map(|kind| [(kind, true), (kind, false)])
    {
        let (mut registry, (monies, customer, order)) = (Registry::default(), texts(kind));
        let body = |text: &str, references: &[(&str, i32)]| {
            let references = references
                .iter()
                .map(|(name, version)| json!({"name": name, "subject": name, "version": version}));
            json!({"schemaType": kind, "schema": text, "references": Vec::from_iter(references)})
        };
        registry.check(r#"PUT /config {"compatibility":"NONE"} => {}"#);
        for (version, money) in (1..).zip(monies) {
            registry.register("money", &body(&money, &[]));
            registry.register("customer", &body(&customer, &[("money", version)]));
        }
        registry.check(r#"PUT /config {"compatibility":"BACKWARD"} => {}"#);
        let mut register = |money, customer| {
            let mut references = [("customer", customer), ("money", money)];
            references.rotate_left(is_money_first.into());
            let response = registry.register("order", &body(&order, &references));
            response["version"].as_i64().or(response["error_code"].as_i64()).unwrap()
        };
        assert_eq!(
            [register(1, 1), register(2, 1), register(3, 1), register(2, 2)],
            [1, 2, 409, 3],
            "{kind}"
        );
        // Avro has one definition of a type, which is the order's.
        assert_eq!(register(2, 3), if kind == "AVRO" { 4 } else { 409 }, "{kind}");
    }
}

#[test]
fn an_avro_schema_is_found_with_its_references_written_out() {
    let mut registry = Registry::default();
    registry.register("A", &json!({"schema": fixed("A")}));
    registry.register("s", &referring("B", "A", 1));
    let whole = |size| {
        let field = json!({"name": "field", "type": {"type": "fixed", "name": "A", "size": size}});
        json!({"schema": json!({"type": "record", "name": "B", "fields": [field]}).to_string()})
    };
    assert_eq!(registry.register("s", &whole(1))["id"], 2);
    assert_eq!(registry.call("POST /subjects/s", &whole(2))["error_code"], 40403);
    assert_eq!(registry.register("other", &whole(1))["id"], 3);

    let price = |attributes| json!({"schema": format!(r#"{{"type":"bytes",{attributes}}}"#)});
    assert_eq!(registry.register("p", &price(r#""precision":9,"scale":2"#))["id"], 4);
    assert_eq!(registry.register("p", &price(r#""scale":2,"precision":9"#))["id"], 4);
}
