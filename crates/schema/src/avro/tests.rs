//! Messages, the JSON mapping and the limits. The comparison with Java is an end-to-end test.
//!
//! JSON is written with single quotes here.

use super::*;

const MONEY: &str = "{'type':'bytes','logicalType':'decimal','precision':30,'scale':2}";
const TIMESTAMP: &str = "{'type':'long','logicalType':'timestamp-millis'}";

fn quoted(text: &str) -> String {
    text.replace('\'', "\"")
}

fn parse(text: &str) -> AvroSchema {
    AvroSchema::parse(&quoted(text), &[]).unwrap()
}

/// A field's type may be followed by more attributes.
fn record(name: &str, fields: &[(&str, &str)]) -> String {
    let fields: Vec<_> = fields.iter().map(|(name, of)| format!("{{'name':'{name}','type':{of}}}")).collect();
    format!("{{'type':'record','name':'{name}','fields':[{}]}}", fields.join(","))
}

fn union(branches: impl Iterator<Item = String>) -> String {
    format!("[{}]", branches.collect::<Vec<_>>().join(","))
}

/// `T{length}`, where each type has two fields of the one before, and `T0` has `fields`.
fn chain(length: usize, fields: &[(&str, &str)]) -> AvroSchema {
    let types = union((0..=length).map(|n| {
        let Some(previous) = n.checked_sub(1) else { return record("T0", fields) };
        let of = format!("'T{previous}','default':{{}}");
        record(&format!("T{n}"), &[("a", &of), ("b", &of)])
    }));
    AvroSchema::parse(&format!("\"T{length}\""), &[Source::new("types", &quoted(&types))]).unwrap()
}

fn round_trip(schema: &AvroSchema, json: &str) -> Result<String, Error> {
    let mut payload = Vec::new();
    schema.encode(&[], &quoted(json), &mut payload)?;
    schema.decode(&[], &payload)
}

fn compare(reader: &AvroSchema, writer: &AvroSchema) -> Vec<Incompatibility> {
    reader.incompatibilities(writer, Sides { reader: "the new schema", writer: "version 1" })
}

#[track_caller]
fn assert_fails<T>(result: Result<T, Error>, expected: &str) {
    let error = result.map(drop).expect_err(expected).to_string();
    assert!(error.contains(expected), "{error}");
}

#[test]
fn invalid_schemas_are_explained() {
    for (text, expected) in [
        ("/* é\n */ [1 2]", "line 2 column 8"),
        ("'int' /* open", "trailing characters"),
        (&record("x.R", &[("a", "['null','Other']")]), "field 'a': unknown type 'x.Other'"),
        (&record("R", &[("a", "['int','int']")]), "field 'a': duplicate union branch 'int'"),
        (&record("R", &[("a", &record("R", &[]))]), "two different definitions"),
        (&record(&"n".repeat(1025), &[]), "more than 1024 bytes"),
    ] {
        assert_fails(AvroSchema::parse(&quoted(text), &[]), expected);
    }
}

#[test]
fn schemas_of_older_libraries_parse_but_fail_the_strict_check() {
    let schema = parse(&record("R", &[("a", "'string','default':null")]));
    assert_fails(schema.check_strict(), "field 'a': invalid default null");
    assert_fails(round_trip(&schema, "{}"), "its default cannot be used");
    assert!(round_trip(&schema, "{'a':''}").is_ok());
    assert_fails(parse(&record("my-db.R", &[])).check_strict(), "invalid name 'my-db'");
}

#[test]
fn only_normalisation_sorts() {
    let schema =
        parse("{'z':1.50,'aliases':['x.B','.A'],'a':{'y':1e7,'x':1},'size':1,'name':'x.F','type':'fixed'}");
    let text = |rest| quoted(&format!("{{'type':'fixed','name':'F','namespace':'x','size':1,{rest}}}"));
    assert_eq!(schema.canonical(), text("'z':1.5,'a':{'y':1.0E7,'x':1},'aliases':['B','.A']"));
    assert_eq!(schema.normalized(), text("'a':{'x':1,'y':1.0E7},'z':1.5,'aliases':['.A','B']"));
    assert_eq!(schema.record_name(&[]).unwrap(), "x.F");
}

#[test]
fn an_incompatibility_names_the_innermost_field() {
    let order = |fields| {
        let items = format!("{{'type':'array','items':{}}}", record("Item", fields));
        parse(&record("Order", &[("items", &items), ("gift", "['null','Item']")]))
    };
    let found = compare(&order(&[("id", "'int'"), ("sku", "'string'")]), &order(&[("id", "'long'")]));
    assert_eq!(
        Vec::from_iter(found.iter().map(|one| &one.path)),
        ["items[].id", "items[].sku", "gift.id", "gift.sku"]
    );
    assert!(
        found[2].message.starts_with("version 1 can write long, which the new schema cannot read as int;")
    );
    let found = compare(&order(&[("a", "'int','aliases':['b']")]), &order(&[("a", "'int'"), ("b", "'int'")]));
    assert_eq!(found[0].kind, "AMBIGUOUS_FIELD_ALIAS");
}

#[test]
fn a_new_field_needs_a_default_that_readers_can_use() {
    for (added, is_usable) in [
        ("'string','default':''", true),
        ("['null','int'],'default':1", true),
        ("{'type':'fixed','name':'F','size':4},'default':''", true),
        ("'string','default':null", false),
        ("'int','default':1.0", false),
        ("['null','int'],'default':'null'", false),
        ("{'type':'enum','name':'E','symbols':['A']},'default':'B'", false),
        ("'R','default':{}", false),
        ("['R','null'],'default':null", false),
    ] {
        let new = parse(&record("R", &[("added", added)]));
        assert_eq!(compare(&new, &parse(&record("R", &[]))).is_empty(), is_usable, "{added}");
        assert_eq!(compare(&new, &new), []);
    }
}

#[test]
fn values_are_readable_and_exact() {
    let uuid = "'123e4567-e89b-12d3-a456-426614174000'";
    let optional_map = "['null',{'type':'map','values':'int'}]";
    for (schema, input, output) in [
        ("['null','string']", "{'string':'a'}", "'a'"),
        ("['float','int','long']", "9007199254740993", "{'long':9007199254740993}"),
        ("['double','string']", "{'double':'NaN'}", "{'double':'NaN'}"),
        ("['double','string']", "'NaN'", "'NaN'"),
        ("['null','long']", "-120.00", "-120"),
        ("['long','double']", "1.0", "{'double':1.0}"),
        (&record("R", &[("a", &format!("{MONEY},'default':'d'"))]), "{}", "{'a':1.00}"),
        (optional_map, "{'map':1}", "{'map':{'map':1}}"),
        (optional_map, "{'map':{'a':1}}", "{'a':1}"),
        ("{'type':'array','items':'null'}", "[null,null,null]", "[null,null,null]"),
        (MONEY, "-1234567890123456789012345678.9", "-1234567890123456789012345678.90"),
        (MONEY, "500e-4", "0.05"),
        (MONEY, "{'@hex':'04d2'}", "12.34"),
        (MONEY, "2633.74", "2633.74"),
        (&format!("['null',{MONEY}]"), "{'bytes':{'@hex':''}}", "{'bytes':{'@hex':''}}"),
        ("['bytes','string']", "'é'", "{'string':'é'}"),
        ("'double'", "123456789012345683968", "1.2345678901234568e20"),
        (TIMESTAMP, "-1", "'1969-12-31T23:59:59.999Z'"),
        (TIMESTAMP, "'9999-12-31T23:00:00+02:00'", "'9999-12-31T21:00:00.000Z'"),
        (TIMESTAMP, "9223372036854775807", "9223372036854775807"),
        ("{'type':'long','logicalType':'time-micros'}", "1500000", "'00:00:01.500000'"),
        ("{'type':'fixed','name':'U','size':16,'logicalType':'uuid'}", uuid, uuid),
        (
            &record(
                "R",
                &[("a", &format!("{MONEY},'default':'\\u0001'")), ("b", "['null','int'],'default':1")],
            ),
            "{}",
            "{'a':0.01,'b':1}",
        ),
    ] {
        assert_eq!(round_trip(&parse(schema), input), Ok(quoted(output)));
    }
    assert_eq!(parse("'bytes'").decode(&[], b"a\xff").unwrap(), quoted(r"'a\u00FF'"));
}

#[test]
fn input_is_never_dropped_or_guessed() {
    let opened = record("Opened", &[("id", "'int'")]);
    let events = format!("[{opened},{}]", record("Closed", &[("id", "'int'")]));
    for (schema, input, expected) in [
        (&*opened, "{'id':1,'x':2}", "field 'x': unknown field"),
        (&opened, "{'id':1,'id':2}", "duplicate key"),
        (&opened, "{}", "field 'id': the field is missing"),
        (&events, "{'id':1}", "fits both Opened and Closed"),
        (&events, "{'Closed':{'id':1.5}}", "field 'id': expected int, got 1.5"),
        ("['null','int']", "2147483648", "out of range"),
        ("'long'", "9007199254740992.0", "expected long"),
        ("'long'", "1.0e10", "expected long"),
        ("'float'", "1e39", "out of range"),
        ("'bytes'", "'€'", "not a byte"),
        (MONEY, "0.001", "more than 2 decimal places"),
        (MONEY, "1e2000000000", "too large"),
        (MONEY, "'N/A'", "without quotes"),
        (MONEY, "'5£'", "without quotes"),
        (MONEY, "'0x10'", "without quotes"),
        (&format!("[{MONEY},{{'type':'map','values':'string'}}]"), "{'bytes':'5%'}", "without quotes"),
        (&record("R", &[("a", &format!("{MONEY},'default':'0.00'"))]), "{}", "is text"),
        ("{'type':'bytes','logicalType':'big-decimal'}", "'1.5'", "@hex"),
        ("{'type':'bytes','logicalType':'decimal','precision':2000}", "'1'", "@hex"),
        ("{'type':'fixed','name':'U','size':16,'logicalType':'uuid'}", "'not-a-valid-uuid'", "a UUID"),
        ("{'type':'int','logicalType':'time-millis'}", "'1500'", "such as"),
        (&format!("[{{'type':'int','logicalType':'date'}},{TIMESTAMP}]"), "5", "fits both"),
        ("['null','double']", "9007199254740993", "would round"),
        ("'float'", "123456790", "would round"),
        ("'float'", "1e-60", "would round"),
        (MONEY, "'12.34'", "without quotes"),
        (TIMESTAMP, "'2024-01-01T00:00:00'", "such as \"1970-01-01T00:00:00.000Z\""),
        (TIMESTAMP, "'2024-01-01T00:00:00.0001Z'", "more than 3 decimal places"),
    ] {
        assert_fails(round_trip(&parse(schema), input), expected);
    }
}

#[test]
fn a_top_level_decimal_is_shown_only_if_it_has_one_reading() {
    assert_eq!(parse(MONEY).decode(&[], &[4, 0xce]).unwrap(), "12.30");
    assert_eq!(parse(MONEY).validate(&[], &[4, 4, 0xce]), Ok(()));
    assert_fails(parse(MONEY).decode(&[], &[4, 4, 0xce]), "2633.74 without a length prefix, and 12.30 with");
}

#[test]
fn invalid_payloads_are_refused() {
    let huge = b"\xfe\xff\xff\xff\xff\xff\xff\xff\xff\x01\x00";
    for (schema, payload, expected) in [
        ("{'type':'array','items':'null'}", &huge[..], "items that take no bytes"),
        ("{'type':'array','items':'int'}", huge, "field '[1]': the payload ends"),
        ("{'type':'array','items':'int'}", &[1, 4, 0, 0], "declares 2 bytes"),
        ("'string'", huge, "the payload ends"),
        ("'string'", &[2, 0xff], "UTF-8"),
        ("'int'", huge, "more than 32 bits"),
        ("'int'", &[0, 0], "ends after 1 of"),
        ("'boolean'", &[2], "0 or 1"),
        ("['null']", &[1], "index -1 is out of range"),
        (&record("R", &[("next", "['null','R']")]), &[2; 1000], "levels deep"),
    ] {
        assert_fails(parse(schema).validate(&[], payload), expected);
        assert_fails(parse(schema).decode(&[], payload), expected);
    }
    let wide =
        parse(&format!("{{'type':'array','items':{}}}", record("R", &[(&"n".repeat(1000), "'null'")])));
    assert_fails(wide.decode(&[], &[0x80, 0x80, 0x40, 0]), "the decoded value has more than");
}

#[test]
fn exponential_schemas_take_bounded_work() {
    let doubling = chain(60, &[]);
    assert_fails(doubling.validate(&[], &[]), "values for each");
    assert_fails(round_trip(&doubling, "{}"), "too complex");
    assert_eq!(compare(&doubling, &doubling), []);
    assert_eq!(compare(&chain(60, &[("new", "'int'")]), &doubling).len(), 100);

    let twins = parse(&union(["A", "B"].into_iter().map(|name| record(name, &[("a", "['A','B']")]))));
    assert_fails(round_trip(&twins, &format!("{}1{}", "{'a':".repeat(100), "}".repeat(100))), "too complex");
}

#[test]
fn long_chains_of_types_do_not_overflow_the_stack() {
    let long = chain(2000, &[]);
    assert_eq!(compare(&long, &long)[0].kind, "COMPARISON_LIMIT_EXCEEDED");
    assert_fails(round_trip(&long, "{}"), "levels deep");
    let forward =
        union((0..2000).map(|n| record(&format!("T{n}"), &[("a", &format!("'T{}'", (n + 1) % 2000))])));
    assert_fails(AvroSchema::parse(&quoted(&forward), &[]), "define types before they are used");
}
