//! Schemas of the three formats, their payloads, and the frame by which a record names its schema.

use base64::{Engine as _, engine::general_purpose::STANDARD as BASE64};
use semel_schema::{
    Schema,
    SchemaType::{self, Avro, Protobuf},
    Sides, Source,
    frame::{FIRST_MESSAGE, Frame, SchemaId},
    json::Json,
    limits::{DECODED_BYTES_MAX, DEPTH_MAX, INCOMPATIBILITIES_MAX},
};
use serde_json::Value;

use crate::{
    Check,
    input::{fields, text, texts},
};

pub(crate) const AVRO: &[Check] =
    &[|data| schema_text(Avro, data), |data| json_value(Avro, data), |data| payload(Avro, data)];
pub(crate) const JSON: &[Check] =
    &[|data| schema_text(SchemaType::Json, data), |data| json_value(SchemaType::Json, data), ordered_json];
pub(crate) const PROTOBUF: &[Check] = &[
    |data| schema_text(Protobuf, data),
    |data| json_value(Protobuf, data),
    |data| payload(Protobuf, data),
    |descriptor| schema_text(Protobuf, BASE64.encode(descriptor).as_bytes()),
    frame,
];

/// The documented reasons for which a schema may be incompatible with itself.
const SELF_INCOMPATIBILITIES: [&str; 2] = ["COMPARISON_LIMIT_EXCEEDED", "AMBIGUOUS_FIELD_ALIAS"];
const SIDES: Sides<'static> = Sides { reader: "the reader", writer: "the writer" };

/// A schema, another version of it, and a schema that both may refer to as `other`.
fn schema_text(format: SchemaType, data: &[u8]) -> Option<()> {
    let [source, version, other] = texts(data)?;
    let reference = (!other.is_empty()).then_some(Source::new("other", other));
    let parse = |text: &str| Schema::parse(format, text, reference.as_slice());
    let reread =
        |text: &str| parse(text).unwrap_or_else(|error| panic!("stored text is refused: {error}\n{text}"));
    let schema = parse(source).ok()?;
    let _ = (schema.check_strict(), schema.record_name(FIRST_MESSAGE));

    let (canonical, normalized) = (schema.canonical(), schema.normalized());
    let stored = reread(&canonical);
    assert_eq!(stored.canonical(), canonical, "the canonical form is not stable");
    assert_eq!(reread(&normalized).normalized(), normalized, "the normal form is not stable");
    if let Some(descriptor) = schema.serialized() {
        // The descriptor of an edition or a foreign schema lacks options that have no effect on records.
        let is_printed = schema.identity(true) == normalized;
        assert!(
            reread(&descriptor).normalized() == normalized || !is_printed,
            "the descriptor is another schema"
        );
    }
    let found = stored.incompatibilities(&schema, SIDES);
    assert!(
        found.iter().all(|one| SELF_INCOMPATIBILITIES.contains(&one.kind)),
        "incompatible with itself: {found:?}"
    );
    if !version.is_empty() {
        let version = parse(version).ok()?;
        for (reader, writer) in [(&schema, &version), (&version, &schema)] {
            assert!(reader.incompatibilities(writer, SIDES).len() <= INCOMPATIBILITIES_MAX);
        }
    }
    Some(())
}

/// A schema, and a value as JSON.
fn json_value(format: SchemaType, data: &[u8]) -> Option<()> {
    let [source, json] = texts(data)?;
    let schema = Schema::parse(format, source, &[]).ok()?;
    let payload = encode(&schema, json).ok()?;
    schema.validate(FIRST_MESSAGE, &payload).expect("an encoded payload is valid");
    round_trip(&schema, &payload)
}

/// A schema, and a value in its binary encoding.
fn payload(format: SchemaType, data: &[u8]) -> Option<()> {
    let [source, payload] = fields(data);
    let schema = Schema::parse(format, text(source)?, &[]).ok()?;
    if schema.validate(FIRST_MESSAGE, payload).is_err() {
        assert!(schema.decode(FIRST_MESSAGE, payload).is_err(), "an invalid payload was decoded");
        return None;
    }
    round_trip(&schema, payload)
}

fn round_trip(schema: &Schema, payload: &[u8]) -> Option<()> {
    let json = schema.decode(FIRST_MESSAGE, payload).ok()?;
    assert!(json.len() <= DECODED_BYTES_MAX);
    assert!(!json.contains('\n'));
    // A few bytes can stand for a million empty values, which are slow to read back and add nothing.
    if json.len() > 64 << 10 {
        return Some(());
    }
    let is_avro = schema.schema_type() == Avro;
    let again = match encode(schema, &json) {
        Ok(again) => schema.decode(FIRST_MESSAGE, &again).expect("an encoded payload can be decoded"),
        // As documented, a map that repeats a key is shown with every entry, and cannot be used as input.
        Err(error) if is_avro && error.message.contains("duplicate key") => return Some(()),
        Err(error) => panic!("decoded JSON is refused: {error}\n{json}"),
    };
    // Whether a union names its map branch can depend on the map's blocks, which encoding does not keep.
    if !(is_avro && json.contains(r#"{"map":"#)) {
        assert_eq!(again, json);
    }
    Some(())
}

fn encode(schema: &Schema, json: &str) -> Result<Vec<u8>, semel_schema::Error> {
    let framed = schema.encode(7, FIRST_MESSAGE, json)?;
    let frame = Frame::parse(&framed, None).expect("an encoded record has a frame");
    assert_eq!(frame.id, SchemaId::Id(7));
    Ok(frame.split(schema.schema_type()).expect("its message indexes are valid").1.to_vec())
}

fn ordered_json(data: &[u8]) -> Option<()> {
    let source = text(data)?;
    let json = Json::parse(source).ok()?;
    for printed in [json.to_string(), json.pretty()] {
        assert_eq!(Json::parse_unique(&printed).expect("printed JSON is valid"), json);
        if let Ok(expected) = serde_json::from_str::<Value>(source) {
            assert_eq!(serde_json::from_str::<Value>(&printed).ok(), Some(expected));
        }
    }
    Some(())
}

/// The same bytes as a prefix and as a header.
fn frame(data: &[u8]) -> Option<()> {
    let (message, payload) = Frame::parse(data, None)?.split(Protobuf).ok()?;
    assert!((1..=DEPTH_MAX).contains(&message.len()));
    assert!(data.ends_with(payload));
    let by_header = Frame::parse(b"value", Some(data)).and_then(|frame| frame.split(Protobuf).ok());
    assert_eq!(by_header, Some((message, &b"value"[..])));
    Some(())
}
