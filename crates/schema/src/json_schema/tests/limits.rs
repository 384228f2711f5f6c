//! These run on a test thread's stack of 2 MiB.

use serde_json::json;

use super::*;

/// `length` copies of `link`, in each of which `@` refers to the next.
fn chain(length: usize, link: &str, last: &str) -> JsonSchema {
    let links: String =
        (1..=length).map(|next| link.replace('@', &format!(r##"{{"$ref":"#/d/{next}"}}"##)) + ",").collect();
    schema(format!(r##"{{"$ref":"#/d/0","d":[{links}{last}]}}"##))
}

#[test]
fn chains_do_not_overflow_the_stack() {
    for link in
        ["@", r#"{"anyOf":[@]}"#, r#"{"not":@}"#, r#"{"dependencies":{"a":@}}"#, r#"{"if":true,"then":@}"#]
    {
        let parsed = chain(600, link, r#"{"minimum":1}"#);
        assert!(validated(&parsed, r#"{"a":1}"#).contains("nested subschemas"), "{link}");
        assert_ne!(compared(&parsed, &schema("{}")), "ok");
    }
    for link in
        [r#"{"additionalProperties":@}"#, r#"{"properties":{"a":@}}"#, r#"{"items":@}"#, r#"{"not":@}"#]
    {
        let parsed = chain(80, link, "false");
        let wider = chain(80, link, "true");
        assert_eq!(compared(&wider, &parsed), "ok");
        assert_ne!(parsed.incompatibilities(&wider, SIDES)[0].kind, "COMPARISON_LIMIT_EXCEEDED");
    }
    assert!(validated(&schema(r##"{"not":{"$ref":"#"}}"##), 1).contains("nested subschemas"));
}

#[test]
fn fans_of_references_are_bounded() {
    assert!(validated(&chain(60, r#"{"allOf":[@,@]}"#, "true"), 1).contains("limit on work"));
    assert!(validated(&chain(60, r#"{"anyOf":[@,@]}"#, "false"), 1).contains("limit on work"));
    let tree = |last| chain(30, r#"{"properties":{"a":@,"b":@}}"#, last);
    assert_eq!(compared(&tree("true"), &tree("false")), "ok");
    assert_eq!(tree("false").incompatibilities(&tree("true"), SIDES).len(), 100);
}

#[test]
fn the_deepest_values_and_schemas_work() {
    let deep = "[".repeat(100) + &"]".repeat(100);
    assert_eq!(
        validated(&schema(r##"{"allOf":[{"items":{"$ref":"#"}},{"items":{"$ref":"#"}}]}"##), &deep),
        "ok"
    );
    let nested = |last| schema(r#"{"items":"#.repeat(100) + last + &"}".repeat(100));
    assert_eq!(compared(&nested("true"), &nested("false")), "ok");
    let groups = schema(json!({"pattern": "(b|c".repeat(16) + &")+".repeat(16)}));
    assert_eq!(validated(&groups, json!("ccb")), "ok");
}

#[test]
fn patterns_and_unique_items_are_bounded() {
    let matched = |pattern| validated(&schema(json!({"pattern": pattern})), json!("a".repeat(1000)));
    assert!(matched("^(a+)+b").contains("does not satisfy"));
    assert!(matched("(a){900}b").contains("limit on work"));
    assert!(matched("((a{999}){999}){999}").contains("size limit"));
    assert_eq!(matched("^.{0,1000}$"), "ok");
    assert_eq!(validated(&schema(r#"{"uniqueItems":true}"#), json!((0..20_000).collect::<Vec<_>>())), "ok");
}

#[test]
fn long_comparison_stops_at_its_limit() {
    let fan = chain(60, r#"{"anyOf":[@,@]}"#, r#"{"minimum":1}"#);
    assert_eq!(compared(&fan, &schema(r#"{"type":"integer"}"#)), "COMPARISON_LIMIT_EXCEEDED");
}

#[test]
fn a_repeated_class_costs_the_same_for_any_count() {
    for (pattern, good, bad) in [
        (r"^[\p{L}\p{N} ]{1,1000}$", "é".repeat(1000), "é".repeat(1001)),
        (r"^[\s\S]{0,65535}$", "\n".repeat(65_535), "\n".repeat(65_536)),
        (r"^.{2,2147483647}$", "😀😀".into(), "😀".into()),
        (r"^(\p{L}+ ){1,1000}$", "αβ ".repeat(1000), "α ".repeat(1001)),
        ("[ab]*a[ab]{3000}c", "ab".repeat(2000) + "ac", "ab".repeat(2000) + "c"),
    ] {
        let parsed = schema(json!({"pattern": pattern}));
        assert_eq!(validated(&parsed, json!(good)), "ok", "{pattern}");
        assert!(validated(&parsed, json!(bad)).contains("does not satisfy"), "{pattern}");
    }
}

#[test]
fn counted_and_copied_classes_match_the_same_texts() {
    let letter = |bits: u32, at: u32| if (bits >> at) & 1 == 0 { 'α' } else { '0' };
    let texts: Vec<String> =
        (1..128_u32).map(|bits| (0..bits.ilog2()).map(|at| letter(bits, at)).collect()).collect();
    for shape in ["^@$", "0@0", "^(@){2}$", "^(@0|α)*$", "(?<=^@)0(?!@$)", "^(αα)*@$", "(?i)^@@0"] {
        for quantifier in ["", "?", "*", "+?", "{0}", "{3}", "{2,}", "{0,2}", "{2,3}"] {
            let [counted, copied] = [r"\p{Greek}", "α"]
                .map(|class| schema(json!({"pattern": shape.replace('@', &format!("{class}{quantifier}"))})));
            for text in &texts {
                let [ours, theirs] = [&counted, &copied].map(|one| validated(one, json!(text)) == "ok");
                assert_eq!(ours, theirs, "{shape} {quantifier} {text}");
            }
        }
    }
}

#[test]
fn long_large_payloads_get_fewer_steps_for_each_byte() {
    let matched = |bytes| validated(&schema(json!({"pattern": "(a){100}$"})), json!("a".repeat(bytes)));
    assert_eq!(matched(1000), "ok");
    assert!(matched(100_000).contains("limit on work"));
}
