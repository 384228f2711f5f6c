mod compatibility;
mod foreign;
mod payloads;
mod sources;

use crate::{
    format::{Error, Format, Source},
    protobuf::ProtobufSchema,
};

/// Every construct of proto2, in its canonical form.
const PROTO2: &str = include_str!("proto2.proto");
/// What proto3 adds, and the well-known types.
const PROTO3: &str = include_str!("proto3.proto");

fn parse(text: &str, references: &[(&str, &str)]) -> Result<ProtobufSchema, Error> {
    let references: Vec<_> = references.iter().map(|(name, text)| Source::new(name, text)).collect();
    ProtobufSchema::parse(text, &references).and_then(|schema| schema.check_new().map(|()| schema))
}

#[track_caller]
fn schema(text: &str) -> ProtobufSchema {
    parse(text, &[]).unwrap()
}

fn proto3(body: &str) -> String {
    format!("syntax = 'proto3'; {body}")
}

#[track_caller]
fn assert_refused<T>(result: Result<T, Error>, cause: &str) {
    let error = result.err().map(|error| error.to_string());
    assert!(error.as_ref().is_some_and(|error| error.contains(cause)), "expected '{cause}', got {error:?}");
}
