//! The messages of `google.protobuf` that have a JSON form of their own.

use prost::Message;
use prost_reflect::{DescriptorPool, FieldDescriptor, MessageDescriptor};
use prost_types::{Duration, FieldMask, Timestamp};

use crate::protobuf::print::camel_case;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum WellKnown {
    Any,
    Value,
    /// `Struct` or `ListValue`, shown as its only field.
    Collection,
    /// A scalar such as `Int32Value`, shown as its only field.
    Wrapper,
    Text(TextForm),
}

/// A message that is shown as a string.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum TextForm {
    Timestamp,
    Duration,
    FieldMask,
}

impl WellKnown {
    pub(super) fn of(message: &MessageDescriptor) -> Option<Self> {
        let found = match message.full_name().strip_prefix("google.protobuf.")? {
            "Any" => Self::Any,
            "Value" => Self::Value,
            "Struct" | "ListValue" => Self::Collection,
            "Timestamp" => Self::Text(TextForm::Timestamp),
            "Duration" => Self::Text(TextForm::Duration),
            "FieldMask" => Self::Text(TextForm::FieldMask),
            "DoubleValue" | "FloatValue" | "Int64Value" | "UInt64Value" | "Int32Value" | "UInt32Value"
            | "BoolValue" | "StringValue" | "BytesValue" => Self::Wrapper,
            _ => return None,
        };
        // A schema can declare something else under such a name.
        let shape = |field: FieldDescriptor| {
            (
                field.number(),
                format!("{:?}", field.kind()),
                field.cardinality(),
                field.field_descriptor_proto().oneof_index,
            )
        };
        let standard = DescriptorPool::global().get_message_by_name(message.full_name())?;
        (message.extensions().len() == 0 && message.fields().map(shape).eq(standard.fields().map(shape)))
            .then_some(found)
    }
}

impl TextForm {
    /// `None` if no string stands for exactly this value.
    pub(super) fn format(self, bytes: &[u8]) -> Option<String> {
        match self {
            Self::Timestamp => Timestamp::decode(bytes).ok().filter(is_timestamp).map(|one| one.to_string()),
            Self::Duration => Duration::decode(bytes).ok().filter(is_duration).map(|one| one.to_string()),
            Self::FieldMask => {
                let mask = FieldMask::decode(bytes).ok()?;
                Some(camel_case(&mask.paths.join(","))).filter(|text| field_mask(text) == mask)
            }
        }
    }

    pub(super) fn parse(self, text: &str) -> Option<Vec<u8>> {
        let fraction =
            text.split_once('.').map_or(0, |(_, rest)| rest.bytes().take_while(u8::is_ascii_digit).count());
        // The library would also take other years, guess a missing time zone, and turn a leap second into second 59.
        let is_rfc_3339 = || {
            text.starts_with(|first: char| first.is_ascii_digit())
                && !text.contains(":60")
                && text.get(19..).is_some_and(|end| end.contains(['Z', 'z', '+', '-']))
        };
        match self {
            Self::FieldMask => Some(field_mask(text).encode_to_vec()),
            Self::Timestamp if fraction <= 9 && is_rfc_3339() => {
                text.parse().ok().filter(is_timestamp).map(|one| one.encode_to_vec())
            }
            Self::Duration if fraction <= 9 => {
                text.parse().ok().filter(is_duration).map(|one| one.encode_to_vec())
            }
            Self::Timestamp | Self::Duration => None,
        }
    }

    pub(super) const fn example(self) -> &'static str {
        match self {
            Self::Timestamp => "a time such as \"2025-01-31T12:00:00Z\"",
            Self::Duration => "a duration such as \"1.5s\"",
            Self::FieldMask => "paths such as \"name,address.zip\"",
        }
    }
}

/// In the years 1 to 9999.
fn is_timestamp(time: &Timestamp) -> bool {
    (-62_135_596_800..=253_402_300_799).contains(&time.seconds) && (0..1_000_000_000).contains(&time.nanos)
}

/// Up to 10,000 years, with one sign.
fn is_duration(duration: &Duration) -> bool {
    duration.seconds.unsigned_abs() <= 315_576_000_000
        && duration.nanos.unsigned_abs() < 1_000_000_000
        && duration.seconds.signum() * i64::from(duration.nanos) >= 0
}

fn field_mask(text: &str) -> FieldMask {
    let snake_case = |path: &str| {
        path.chars()
            .flat_map(|one| {
                one.is_ascii_uppercase().then_some('_').into_iter().chain([one.to_ascii_lowercase()])
            })
            .collect()
    };
    FieldMask { paths: text.split_terminator(',').map(snake_case).collect() }
}
