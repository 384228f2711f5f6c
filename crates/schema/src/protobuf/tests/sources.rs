use base64::Engine;
use prost::Message;
use prost_types::{FileDescriptorProto, UninterpretedOption};

use super::*;
use crate::protobuf::BASE64;

fn descriptor(schema: &ProtobufSchema) -> FileDescriptorProto {
    FileDescriptorProto::decode(&BASE64.decode(schema.serialized()).unwrap()[..]).unwrap()
}

fn edited(text: &str, edit: fn(&mut FileDescriptorProto)) -> String {
    let mut file = descriptor(&schema(text));
    edit(&mut file);
    BASE64.encode(file.encode_to_vec())
}

#[test]
fn every_form_has_the_same_meaning() {
    for text in [PROTO2, PROTO3] {
        let original = schema(&format!("\u{feff}/* é /* {{ */{}// '", text.replace('\n', " \r\n")));
        assert_eq!(original.canonical(), text);
        for form in [original.normalized(), original.serialized()] {
            let other = schema(&form);
            assert_eq!(other.normalized(), original.normalized());
            for message in original.file.messages() {
                assert_eq!(
                    other.message_indexes(message.full_name()),
                    original.message_indexes(message.full_name())
                );
            }
        }
    }
}

#[test]
fn normalising_ignores_spelling_and_order() {
    let a = schema(&proto3(
        "package p; message M { reserved 7, 5 to 6; map<int32, M> b = 2; map<int32, M> a = 1; }",
    ));
    let b = schema(&proto3(
        "package p; message M { map<int32, p.M> a = 1; map<int32, .p.M> b = 0x2; reserved 5 to 7; }",
    ));
    assert_ne!(a.canonical(), b.canonical());
    assert_eq!(a.normalized(), b.normalized());
}

#[test]
fn indexes_count_map_entries_unless_they_name_one() {
    let order = schema(PROTO2);
    assert_eq!(order.message_indexes("After"), Ok(vec![0, 4]));
    assert_eq!(order.record_name(&[0, 4]).unwrap(), "shop.Order.After");
    assert_eq!(order.record_name(&[0, 1]).unwrap(), "shop.Order.Card");
    assert_refused(order.validate(&[2], b""), "no message at the indexes [2]");
    assert_refused(order.message_indexes("Nope"), "choose from shop.Order");
    assert_refused(
        schema("message A { message X {} } message B { message X {} }").message_indexes("X"),
        "several",
    );
}

#[test]
fn a_map_entry_that_is_written_out_stays_if_a_message_follows() {
    let entry =
        "repeated AEntry a = 1; message AEntry { option map_entry = true; string key = 1; M value = 2; }";
    assert!(
        schema(&proto3(&format!("message M {{ {entry} }}"))).canonical().contains("map<string, M> a = 1;")
    );
    assert!(
        schema(&proto3(&format!("message M {{ {entry} message N {{}} }}")))
            .normalized()
            .contains("message AEntry")
    );
}

#[test]
fn imports_come_from_references_or_are_built_in() {
    let renamed = edited("message C {}", |file| file.name = Some("other.proto".into()));
    let chain = [("c", &renamed[..]), ("b", "import public 'c';"), ("a", "import public 'b';")];
    let user = parse("import 'a'; message M { optional C c = 1; }", &chain).unwrap();
    assert_eq!(descriptor(&user).dependency, ["a"]);
    assert_refused(parse("import 'a';", &[("a", "import 'a';")]), "imports itself");
    assert_refused(
        parse("import 'Cargo.toml';", &[]),
        "cannot import 'Cargo.toml': the schema has no reference",
    );

    let priced = schema(&proto3("import 'confluent/types/decimal.proto'; import 'google/type/datetime.proto';
         message M { confluent.type.Decimal d = 1 [(confluent.field_meta).tags = 'PII']; google.type.DateTime t = 2; }"));
    assert!(schema(&priced.serialized()).canonical().contains("\"PII\""));
}

#[test]
fn a_mesh_of_public_imports_is_linked() {
    let imports = |count| (0..count).map(|one| format!("import public 'f{one}';")).collect::<String>();
    let files: Vec<_> =
        (0..50).map(|one| (format!("f{one}"), format!("{} message M{one} {{}}", imports(one)))).collect();
    let files: Vec<_> = files.iter().map(|(name, text)| (&name[..], &text[..])).collect();
    assert_eq!(parse(&imports(50), &files).unwrap().file.descriptor.dependencies().len(), 50);
}

#[test]
fn invalid_text_is_refused() {
    for (text, cause) in [
        (" ", "empty"),
        ("nonsense", "neither .proto text nor"),
        ("// new\nedition = '2030';", "edition '2030' is not supported"),
        ("edition = '2023'; message M { optional int32 a = 1; }", "editions do not have"),
        ("edition = '2023'; message M { M a = 1 [features.message_encoding = DELIMITED]; }", "DELIMITED"),
        ("/*\n*/ message M {\n optional int32 = 1; }", "line 3: expected"),
        ("message M {\n optional X x = 1; }", "line 2: name 'X' is not defined"),
        ("message M { reserved 'x'; optional int32 x = 1; }", "reserved name"),
        ("message M { reserved 1 to 5, 5; }", "overlaps"),
        ("message M { option map_entry = true; }", "map entry"),
        ("package google.protobuf; message FileOptions { optional int32 x = 1; } option x = 1;", "redefines"),
        (&"message M { /* } */".repeat(10_000), "nested more than"),
        (&format!("option (a) = {{ {}", "a <".repeat(10_000)), "nested more than"),
        (&format!("option (a){} = 1;", ".a".repeat(10_000)), "too many parts"),
        (
            &format!("message M {{ extensions {} 1 [a = '{}']; }}", "1,".repeat(2000), "x".repeat(2000)),
            "share their options",
        ),
    ] {
        assert_refused(parse(text, &[]), cause);
    }
}

#[test]
fn invalid_descriptors_are_refused() {
    let check =
        |cause, edit| assert_refused(parse(&edited("message M { optional bytes b = 1; }", edit), &[]), cause);
    check("edition is not supported", |file| file.syntax = Some("editions".into()));
    check("unknown syntax", |file| file.syntax = Some("proto4".into()));
    check("import index", |file| file.public_dependency.push(-1));
    check("not a valid name", |file| file.message_type[0].name = Some("A {} message B".into()));
    check("invalid type", |file| file.message_type[0].field[0].r#type = Some(99));
    check("invalid default", |file| file.message_type[0].field[0].default_value = Some("\\777".into()));
    check("oneof index", |file| file.message_type[0].field[0].oneof_index = Some(3));
    check("uninterpreted", |file| {
        file.options.get_or_insert_default().uninterpreted_option.push(UninterpretedOption::default())
    });
}

#[test]
fn the_deepest_schema_fits_the_stack() {
    let deep = schema(&format!("message M {{ {}{}", "optional group G = 1 {".repeat(30), "}".repeat(31)));
    assert_eq!(schema(&deep.serialized()).canonical(), deep.canonical());
}

#[test]
fn any_line_ending_ends_a_comment() {
    for end in ["\r", "\r\n", "\n"] {
        assert_eq!(schema(&proto3(&format!("// c{end}message M {{}}"))).record_name(&[0]).unwrap(), "M");
        assert_refused(parse(&proto3(&format!("// c{end}}}")), &[]), "line 2");
    }
}
