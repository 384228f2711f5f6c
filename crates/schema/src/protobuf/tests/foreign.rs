//! Editions, and what other registries store.

use super::*;

const EDITION: &str = "edition = '2023'; package p; option features.utf8_validation = NONE;
    message M { reserved old, older; reserved 9 to max; enum E { option features.enum_type = CLOSED; A = 1; }
      int32 id = 1 [features.field_presence = LEGACY_REQUIRED]; int32 n = 2 [default = 5, deprecated = true];
      repeated int32 all = 3; repeated int32 each = 4 [features.repeated_field_encoding = EXPANDED];
      map<string, M> by_name = 5; }";
/// What protoc makes of it.
const EDITION_DESCRIPTOR: &str = "\
    CgdlLnByb3RvEgFwIvABCgFNEhUKAmlkGAEgASgFQgWqAQIIA1ICaWQSEwoBbhgCIAEoBToBNUICGAFSAW4SEAoDYWxsGAMgAygF\
    UgNhbGwSGQoEZWFjaBgEIAMoBUIFqgECGAJSBGVhY2gSKQoHYnlfbmFtZRgFIAMoCzIQLnAuTS5CeU5hbWVFbnRyeVIGYnlOYW1l\
    Gj8KC0J5TmFtZUVudHJ5EhAKA2tleRgBIAEoCVIDa2V5EhoKBXZhbHVlGAIgASgLMgQucC5NUgV2YWx1ZToCOAEiEAoBRRIFCgFB\
    EAEaBDoCEAJKCAgJEICAgIACUgNvbGRSBW9sZGVyQgWSAwIgA2IIZWRpdGlvbnNw6Ac=";

#[test]
fn an_edition_is_stored_as_it_is_and_has_its_records() {
    for text in [EDITION, EDITION_DESCRIPTOR] {
        let parsed = schema(text);
        assert_eq!([parsed.canonical(), parsed.normalized()], [text, text]);
        let (json, mut payload) = (r#"{"id":0,"n":0,"all":[1,2],"each":[1],"by_name":{}}"#, Vec::new());
        parsed.encode(&[0], json, &mut payload).unwrap();
        assert_eq!(payload, [8, 0, 16, 0, 26, 2, 1, 2, 32, 1]);
        assert_eq!(parsed.decode(&[0], &payload).unwrap(), json);
        assert_refused(parsed.validate(&[0], &[]), "required");
    }
    let without_default = schema(&EDITION.replace("default = 5, ", ""));
    assert_eq!(without_default.identity(true), schema(EDITION_DESCRIPTOR).identity(true));
    assert_ne!(without_default.identity(false), schema(EDITION).identity(false));
}

#[test]
fn an_edition_can_set_the_features_of_a_language() {
    let text = "edition = '2023'; import 'google/protobuf/go_features.proto';
        option features.(pb.go).api_level = API_OPAQUE; message M { int32 a = 1; }";
    assert_eq!(schema(text).decode(&[0], &[8, 1]).unwrap(), r#"{"a":1}"#);
}

#[test]
fn options_that_cannot_be_resolved_do_not_hide_the_records() {
    for body in [
        "import 'buf/validate.proto'; message M { string a = 1 [(buf.validate.field).string.min_len = 1]; }",
        "message M { option (acme.m) = { a: [1, 2]; b: ';]' }; string a = 1 [json_name = 'a', (acme.f) = 1]; }",
        "message M { string a = 1 [(confluent.field_meta).tags = ['1', 'y'], deprecated = true]; }",
    ] {
        let read = |text: &str| ProtobufSchema::parse(text, &[]).unwrap();
        let (text, parsed) = (proto3(body), read(&proto3(body)));
        assert!(parsed.check_new().is_err());
        assert_eq!(parsed.canonical(), text);
        assert_eq!(parsed.decode(&[0], b"\n\x01x").unwrap(), r#"{"a":"x"}"#);
        assert_eq!(parsed.identity(false), read(&text.replace(' ', "\n  ")).identity(false));
        let edited = text.replace("len = 1", "len = 2").replace("f) = 1", "f) = 2").replace("'y'", "'z'");
        assert_ne!(parsed.identity(true), read(&edited).identity(true));
    }
    assert!(ProtobufSchema::parse(&proto3("import 'gone'; message M { Gone a = 1; }"), &[]).is_err());
}

#[test]
fn a_file_is_recognised_with_its_maps_moved_up() {
    let (nested, map) = ("message A {} message B {}", "map<int32, int32> m = 1;");
    let [source, reprinted] = [[nested, map], [map, nested]]
        .map(|parts| schema(&proto3(&format!("message M {{ {} }}", parts.concat()))));
    assert_ne!(source.identity(true), reprinted.identity(true));
    assert_eq!(source.reprinted().unwrap(), reprinted.identity(true));
    assert_eq!(source.message_name(&[0, 1], &[]).unwrap(), "M.B");
}
