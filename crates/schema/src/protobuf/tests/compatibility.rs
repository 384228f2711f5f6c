use super::*;
use crate::format::Sides;

const SIDES: Sides<'_> = Sides { reader: "the new schema", writer: "version 1" };

/// The verdicts for reading old data with the new schema, and the reverse.
#[track_caller]
fn check(old: &str, new: &str, backward: &str, forward: &str) {
    let kinds = |reader, writer| {
        schema(reader)
            .incompatibilities(&schema(writer), SIDES)
            .iter()
            .map(|one| one.kind)
            .collect::<Vec<_>>()
            .join(" ")
    };
    assert_eq!([kinds(new, old), kinds(old, new)], [backward, forward], "{old} -> {new}");
}

fn fields(body: &str) -> String {
    proto3(&format!("message M {{ {body} }} message N {{}} enum E {{ Z = 0; }}"))
}

#[test]
fn types_change_within_their_encoding() {
    for (old, new, kind) in [
        ("int32", "uint64", ""),
        ("E", "int32", ""),
        ("string", "repeated string", ""),
        ("M", "repeated M", ""),
        ("int32", "optional int32", ""),
        ("map<int32, M>", "map<int64, M>", ""),
        ("int32", "sint32", "FIELD_SCALAR_KIND_CHANGED"),
        ("float", "double", "FIELD_SCALAR_KIND_CHANGED"),
        ("fixed32", "fixed64", "FIELD_SCALAR_KIND_CHANGED"),
        ("int32", "repeated int32", "FIELD_NUMERIC_LABEL_CHANGED"),
        ("M", "bytes", "FIELD_KIND_CHANGED"),
        ("M", "map<int32, M>", "FIELD_KIND_CHANGED"),
        ("M", "N", "FIELD_NAMED_TYPE_CHANGED"),
        ("map<int32, M>", "map<int32, N>", "FIELD_NAMED_TYPE_CHANGED"),
    ] {
        check(&fields(&format!("{old} a = 1;")), &fields(&format!("{new} renamed = 1;")), kind, kind);
    }
    check(&fields("string a = 1;"), &fields("bytes a = 1;"), "", "FIELD_SCALAR_KIND_CHANGED");
}

#[test]
fn oneofs_lose_no_value() {
    let (plain, both) =
        (&fields("bool a = 1; optional bool b = 2;"), &fields("oneof o { bool a = 1; bool b = 2; }"));
    let one = &fields("oneof o { bool a = 1; } bool b = 2;");
    check(plain, one, "", "");
    check(plain, both, "MULTIPLE_FIELDS_MOVED_TO_ONEOF", "");
    check(one, both, "FIELD_MOVED_TO_EXISTING_ONEOF", "");
    check(&fields("oneof o { bool a = 1; }"), both, "", "ONEOF_FIELD_REMOVED");
    check(&fields("oneof renamed { bool a = 1; }"), both, "", "ONEOF_FIELD_REMOVED");
    check(both, &both.replace("oneof o", "oneof renamed"), "", "");
}

#[test]
fn packages_messages_and_required_fields_stay() {
    let required = "message M { required bool a = 1; }";
    check("package a;", "package b;", "PACKAGE_CHANGED", "PACKAGE_CHANGED");
    check("message M {}", "message N { message O {} } message M {}", "", "MESSAGE_REMOVED");
    check("message M {}", "message M { map<int32, M> a = 1; enum E { Z = 0; } }", "", "");
    check("message M {}", required, "REQUIRED_FIELD_ADDED", "REQUIRED_FIELD_REMOVED");
    check("message M { optional bool a = 1; }", required, "REQUIRED_FIELD_ADDED", "");
}

#[test]
fn a_change_in_a_reference_is_explained_once() {
    let with = |zip| {
        let address = proto3(&format!(
            "message Address {{ {zip} zip = 1; Address next = 2; }} message Unused {{ {zip} a = 1; }}"
        ));
        parse(&proto3("import 'a'; message M { Address home = 1; Address work = 2; }"), &[("a", &address)])
            .unwrap()
    };
    let found: Vec<_> =
        with("string").incompatibilities(&with("int32"), SIDES).iter().map(ToString::to_string).collect();
    assert_eq!(
        found,
        ["field 'Address.zip': number 1 is string in the new schema but int32 in version 1; \
          keep the type, or use a new field number (FIELD_SCALAR_KIND_CHANGED)"]
    );
}

#[test]
fn an_imported_type_can_move_to_another_package() {
    let with = |package, cents| {
        let money = proto3(&format!("package {package}; message Money {{ {cents} cents = 1; }}"));
        parse(&proto3(&format!("import 'm'; message M {{ {package}.Money total = 1; }}")), &[("m", &money)])
            .unwrap()
    };
    assert_eq!(with("common", "int64").incompatibilities(&with("billing", "int64"), SIDES), []);
    assert_eq!(with("common", "string").incompatibilities(&with("billing", "int64"), SIDES).len(), 1);
}
