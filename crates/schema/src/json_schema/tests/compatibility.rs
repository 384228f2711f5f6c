use super::*;

/// The first schema is strictly wider: it reads the second, and the reverse fails as given.
fn narrowed(table: &str) {
    check(table, |[wide, narrow]| {
        assert_eq!(compared(&schema(wide), &schema(narrow)), "ok", "{wide} reads {narrow}");
        compared(&schema(narrow), &schema(wide))
    });
}

#[test]
fn scalars_and_arrays() {
    narrowed(
        r#"
        {"type":"number"} | {"type":"integer"} | TYPE_NARROWED
        {"maximum":5} | {"exclusiveMaximum":5} | EXCLUSIVE_MAXIMUM_DECREASED
        {"minLength":1} | {"minLength":2,"pattern":"a"} | MIN_LENGTH_INCREASED, PATTERN_ADDED
        {"multipleOf":0.1} | {"multipleOf":0.3} | MULTIPLE_OF_CHANGED
        {"enum":["b","a"]} | {"const":"a"} | ENUM_ARRAY_NARROWED
        {"type":"string"} | {"enum":["a"]} | ENUM_ADDED
        {} | {"items":{"minimum":1},"uniqueItems":true} | MINIMUM_ADDED [], UNIQUE_ITEMS_ADDED
        {"items":[{}]} | {"items":[{},{"type":"null"}]} | ITEM_ADDED_TO_OPEN_CONTENT_MODEL [1]
        {"prefixItems":[{},{}],"items":false} | {"items":[{}],"additionalItems":false} | ITEM_REMOVED_FROM_CLOSED_CONTENT_MODEL [1]
        {"contains":{"minimum":1}} | {"contains":{"minimum":2}} | KEYWORD_NOT_COMPARABLE
    "#,
    );
}

#[test]
fn objects() {
    narrowed(
        r#"
        {} | {"properties":{"a":{"type":"string"}}} | PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL a
        {} | {"additionalProperties":false} | ADDITIONAL_PROPERTIES_REMOVED
        {"properties":{"a":{"type":"string"}},"additionalProperties":false} | {"unevaluatedProperties":false} | PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL a
        {"properties":{"a":{}},"additionalProperties":{"type":"string"}} | {"additionalProperties":{"type":"string"}} | PROPERTY_REMOVED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL a
        {"patternProperties":{"^s":{"minimum":1}}} | {"patternProperties":{"^s":{"minimum":1}},"properties":{"s":{"minimum":2}}} | PROPERTY_ADDED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL s
        {"patternProperties":{"^s":{},"^i":{"type":"integer"}},"additionalProperties":false} | {"patternProperties":{"^s":{}},"additionalProperties":false} | ADDITIONAL_PROPERTIES_REMOVED
        {"required":["a"]} | {"required":["b","a"]} | REQUIRED_ATTRIBUTE_ADDED b
        {"dependencies":{"a":["b"]}} | {"dependentRequired":{"a":["b","c"]}} | DEPENDENCY_ARRAY_EXTENDED c
        {} | {"dependencies":{"a":{"required":["b"]}}} | DEPENDENCY_SCHEMA_NARROWED b
        {"propertyNames":{"maxLength":2}} | {"propertyNames":{"maxLength":1}} | PROPERTY_NAMES_NARROWED
    "#,
    );
}

#[test]
fn combinations() {
    narrowed(
        r##"
        {"oneOf":[{"type":"null"},{"type":"string"}]} | {"type":"string"} | TYPE_CHANGED
        {"type":["null","string","array"]} | {"anyOf":[{"type":"null"},{"type":"string"}]} | SUM_TYPE_NARROWED
        {"anyOf":[{"type":"null"},{"type":"object"}]} | {"anyOf":[{"type":"object","required":["a"]},{"type":"null"}]} | REQUIRED_ATTRIBUTE_ADDED a
        {"anyOf":[{"minimum":1},{"maximum":2}]} | {"oneOf":[{"minimum":1},{"maximum":2}]} | COMBINED_TYPE_CHANGED
        {"anyOf":[{"items":{"const":1}},{"items":{"const":2}}]} | {"anyOf":[{"items":{"const":1}},{"items":{"const":2},"minItems":1,"maxItems":2}]} | MIN_ITEMS_ADDED, MAX_ITEMS_ADDED
        {"allOf":[{"minimum":1}]} | {"allOf":[{"maximum":2},{"minimum":1}]} | MAXIMUM_ADDED
        {"not":{"type":"integer"}} | {"not":{"type":"number"}} | NOT_TYPE_EXTENDED
        {"if":{"minimum":1},"then":{"maximum":5}} | {"if":{"minimum":1},"then":{"maximum":4}} | MAXIMUM_DECREASED
        {} | {"allOf":[{}],"unevaluatedProperties":false} | ADDITIONAL_PROPERTIES_REMOVED
        {} | {"anyOf":[{}],"unevaluatedProperties":false} | KEYWORD_NOT_COMPARABLE
        {"properties":{"next":{"$ref":"#"},"v":{}}} | {"properties":{"next":{"$ref":"#"},"v":{"minimum":1}}} | MINIMUM_ADDED v
    "##,
    );
}

#[test]
fn annotations_and_exceptions() {
    let table = r#"
        {"title":"a","format":"date","pattern":"(a)\\1"} | {"description":"b","x":1,"pattern":"(a)\\1"} | ok
        {} | {"properties":{"a":{"title":"anything"}}} | ok
        {"additionalProperties":false} | {"properties":{"a":{"default":1}},"required":["a"]} | ok
        {"additionalProperties":false} | {"properties":{"a":{}},"required":["a"]} | REQUIRED_PROPERTY_ADDED_TO_UNOPEN_CONTENT_MODEL a
        {"oneOf":[{"required":["a"]}]} | {"oneOf":[{"required":["b"]},{"required":["a"]}]} | ok
    "#;
    check(table, |[writer, reader]| compared(&schema(reader), &schema(writer)));
}

#[test]
fn a_change_in_a_reference_is_explained_by_field() {
    let order =
        |line| linked(r#"{"properties":{"lines":{"items":{"$ref":"line.json"}}}}"#, &[("line.json", line)]);
    let found = order(r#"{"properties":{"tax":{"type":"number"}}}"#).incompatibilities(&order("{}"), SIDES);
    assert_eq!(found[0].path, "lines[].tax");
    assert!(found[0].message.contains(r#"set "additionalProperties": false"#));
}

#[test]
fn a_wrong_assumption_about_recursion_is_withdrawn() {
    // `b` first passes on the assumption that `a` does, and the second alternative then hides that `a` fails.
    let text = r##"{"properties":{"x":{"anyOf":[{"$ref":"#/b"},{}]},"y":{"$ref":"#/c"}},
        "a":{"maximum":LIMIT,"allOf":[{"$ref":"#/c"}]},"b":{"items":{"$ref":"#/a"}},"c":{"items":{"$ref":"#/b"}}}"##;
    let writer = schema(text.replace("LIMIT", "2").replace("anyOf", "allOf"));
    assert_eq!(compared(&schema(text.replace("LIMIT", "1")), &writer), "MAXIMUM_DECREASED y[][]");
}

#[test]
fn an_object_that_extends_another_can_be_closed() {
    let closed = |base: &str, own: &str| {
        schema(format!(
            r#"{{"{base}":[{{"properties":{{"id":{{}}}}}}],"properties":{{{own}}},"unevaluatedProperties":false}}"#
        ))
    };
    let note = r#""note":{"type":"string"}"#;
    assert_eq!(compared(&closed("allOf", note), &closed("allOf", "")), "ok");
    assert_eq!(
        compared(&closed("allOf", ""), &closed("allOf", note)),
        "PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL note"
    );
    assert!(!compared(&closed("oneOf", note), &closed("oneOf", "")).contains("OPEN"));
}
