use std::sync::LazyLock;

use proptest::prelude::*;
use prost::encoding::WireType;

use super::*;

static EVENT: LazyLock<ProtobufSchema> = LazyLock::new(|| schema(PROTO3));

const EVENTS: &[&str] = &[
    r#"{"a_double":-0.0,"a_float":0.1,"a_int32":-1,"a_int64":"-9223372036854775808"}"#,
    r#"{"a_double":"NaN","a_float":"-Infinity","a_uint64":"18446744073709551615","a_sint32":-2147483648}"#,
    r#"{"a_bool":false,"a_string":"é\n","a_bytes":"/wA=","left":0}"#,
    r#"{"plain":{"id":0,"name":"","sizes":[1,-1],"flags":{"true":""},"level":7,"@unknown":"SAE="}}"#,
    r#"{"took":"-0.500s","mask":"aB,c.d","at":"2025-01-31T12:00:00.000000001Z","count":"0"}"#,
    r#"{"extra":{"a":[null,1.5,"x",true,{}]},"at":{"seconds":"1738324800000","nanos":0}}"#,
    r#"{"any":{"@type":"x/Event","any":{"@type":"x/google.protobuf.Duration","value":"1s"}}}"#,
    r#"{"any":{"@type":"x/Elsewhere","@value":"CAE="}}"#,
];

fn encode(schema: &ProtobufSchema, json: &str) -> Result<Vec<u8>, Error> {
    let mut payload = Vec::new();
    schema.encode(&[0], json, &mut payload).map(|()| payload)
}

#[test]
fn values_are_exact() {
    for json in EVENTS {
        assert_eq!(EVENT.decode(&[0], &encode(&EVENT, json).unwrap()).unwrap(), *json);
    }
    let numeric = encode(&EVENT, r#"{"aInt64":9007199254740993.0,"a_int32":"1e2","next":null}"#).unwrap();
    assert_eq!(EVENT.decode(&[0], &numeric).unwrap(), r#"{"a_int32":100,"a_int64":"9007199254740993"}"#);
}

#[test]
fn proto2_has_groups_extensions_and_required_fields() {
    let order = schema(PROTO2);
    let json = r#"{"id":"0","steps":[-1],"notes":{},"line":[{"sku":"a"}],"[shop.rank]":1}"#;
    let payload = b"\x08\0\x2a\x01\x01\x3b\x0a\x01a\x3c\xa5\x06\x01\0\0\0";
    assert_eq!(encode(&order, json).unwrap(), payload);
    assert_eq!(order.decode(&[0], payload).unwrap(), json);
    assert_refused(
        encode(&order, r#"{"id":1,"line":[{"sku":""},{}]}"#),
        "'line[1].sku': this required field is missing",
    );
}

#[test]
fn later_values_replace_or_merge() {
    let parts =
        [r#"{"a_int32":1,"next":{"a_bool":true},"right":""}"#, r#"{"a_int32":2,"next":{"left":1},"left":3}"#];
    let payload = parts.map(|json| encode(&EVENT, json).unwrap()).concat();
    assert_eq!(
        EVENT.decode(&[0], &payload).unwrap(),
        r#"{"a_int32":2,"next":{"a_bool":true,"left":1},"left":3}"#
    );
}

#[test]
fn invalid_json_names_the_field() {
    for (json, cause) in [
        (r#"{"plain":{"nmae":null}}"#, "'plain.nmae': Plain has no such field"),
        (r#"{"plain":{"sizes":[1,1.5]}}"#, "'plain.sizes[1]': expected int32, found 1.5"),
        (r#"{"plain":{"level":"MID"}}"#, "LOW, HIGH"),
        (r#"{"a_int32":2147483648}"#, "expected int32"),
        (r#"{"a_float":1e39}"#, "expected float"),
        (r#"{"a_bool":true,"aBool":true}"#, "both of its names"),
        (r#"{"left":1,"right":""}"#, "same oneof"),
        (r#"{"at":"2025-01-31T12:00:00"}"#, "expected a time"),
        (r#"{"any":{"@type":"x/Y","a":1}}"#, "no type 'x/Y'"),
        (r#"{"@unknown":"GAE="}"#, "contains the field 'a_int32'"),
    ] {
        assert_refused(encode(&EVENT, json), cause);
    }
}

#[test]
fn invalid_payloads_are_refused() {
    for (payload, cause) in [
        (&b"\x0a\0"[..], "'id': expected int32"),
        (b"\x12\x01\xff", "UTF-8"),
        (b"\x12\x05a", "truncated"),
        (b"\x1a\x01\x80", "'sizes': a varint"),
        (b"\0", "tag"),
        (b"\x4b\x54", "did not start"),
        (&[0x4b; 1000], "nested"),
    ] {
        assert_refused(EVENT.validate(&[1], payload), cause);
    }
}

#[test]
fn depth_is_limited() {
    let json = format!("{}{{{}", r#"{"next":"#.repeat(99), "}".repeat(100));
    let (deepest, mut deeper) = (encode(&EVENT, &json).unwrap(), Vec::new());
    assert_eq!(EVENT.decode(&[0], &deepest).unwrap(), json);
    crate::protobuf::wire::put_field(&mut deeper, 16, WireType::LengthDelimited, &deepest);
    assert_refused(EVENT.validate(&[0], &deeper), "nested more than 100");
}

#[test]
fn a_well_known_name_with_other_fields_is_a_plain_message() {
    let other = schema(&proto3("package google.protobuf; message Value { int32 a = 1; }"));
    assert_eq!(other.decode(&[0], b"").unwrap(), r#"{"a":0}"#);
}

#[test]
fn proto3_fields_may_differ_only_in_underscores() {
    let similar =
        schema(&schema(&proto3("message M { int32 id = 1; repeated int32 _id = 2; }")).serialized());
    assert_eq!(encode(&similar, r#"{"id":0,"_id":[1]}"#).unwrap(), [0x12, 1, 1]);
    assert_eq!(similar.decode(&[0], b"").unwrap(), r#"{"id":0,"_id":[]}"#);
}

proptest! {
    #[test]
    fn whatever_decodes_encodes(json in prop::sample::select(EVENTS), at: prop::sample::Index, byte: u8) {
        let mut payload = encode(&EVENT, json).unwrap();
        *at.get_mut(&mut payload) = byte;
        if let Ok(json) = EVENT.decode(&[0], &payload) {
            prop_assert_eq!(EVENT.decode(&[0], &encode(&EVENT, &json).unwrap()).unwrap(), json);
        }
    }
}

#[test]
fn input_is_not_changed_to_fit() {
    for json in
        [r#"{"a_float":1e-60}"#, r#"{"extra":{"id":9007199254740993}}"#, r#"{"at":"2016-12-31T23:59:60Z"}"#]
    {
        assert_refused(encode(&EVENT, json), "expected");
    }
}

#[test]
fn the_payload_decides_whether_map_entries_were_counted() {
    let nested =
        "message A { int32 a = 1; int32 x = 2; } message B { string b = 1; int32 y = 2; int32 z = 3; }";
    let schema = schema(&proto3(&format!("message M {{ map<int32, int32> m = 1; {nested} }}")));
    for (payload, name, start) in [
        (&[8, 1][..], "M.A", r#"{"a":1"#),
        (&[10, 1, b'x'], "M.B", r#"{"b":"x""#),
        (&[24, 1], "M.B", r#"{"b""#),
        // This fits neither.
        (&[32, 1], "M.A", r#"{"a""#),
    ] {
        assert_eq!(schema.validate(&[0, 1], payload), Ok(()));
        assert_eq!(schema.message_name(&[0, 1], payload).unwrap(), name);
        assert!(schema.decode(&[0, 1], payload).unwrap().starts_with(start));
    }
    assert_eq!(schema.validate(&[0, 1], &[16, 1]), Ok(()));
    assert_refused(schema.decode(&[0, 1], &[16, 1]), "fits both M.A and M.B");
    assert_eq!(schema.message_name(&[0, 2], &[16, 1]).unwrap(), "M.B");
}
