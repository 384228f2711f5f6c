//! Numbers, strings and enums, to and from JSON.

use std::{fmt::Debug, str::FromStr};

use base64::Engine;
use prost::encoding::{WireType, encode_varint};
use prost_reflect::Kind;

use crate::{
    format::{Error, json::Json},
    protobuf::{BASE64, wire::WireValue},
};

pub(super) fn to_json(kind: &Kind, WireValue { bits, bytes }: WireValue<'_>) -> Json {
    let unzigzag = |bits: u64| (bits >> 1) as i64 ^ -((bits & 1) as i64);
    match kind {
        Kind::Double => float_to_json(f64::from_bits(bits)),
        Kind::Float => float_to_json(f32::from_bits(bits as u32)),
        Kind::Int32 | Kind::Sfixed32 => Json::Number((bits as i32).to_string()),
        Kind::Uint32 | Kind::Fixed32 => Json::Number((bits as u32).to_string()),
        Kind::Sint32 => Json::Number(unzigzag((bits as u32).into()).to_string()),
        Kind::Int64 | Kind::Sfixed64 => Json::String((bits as i64).to_string()),
        Kind::Uint64 | Kind::Fixed64 => Json::String(bits.to_string()),
        Kind::Sint64 => Json::String(unzigzag(bits).to_string()),
        Kind::Bool => Json::Bool(bits != 0),
        Kind::String => Json::String(String::from_utf8_lossy(bytes).into()),
        Kind::Bytes | Kind::Message(_) => Json::String(BASE64.encode(bytes)),
        Kind::Enum(_) if is_null_value(kind) && bits == 0 => Json::Null,
        Kind::Enum(values) => values
            .get_value(bits as i32)
            .map_or_else(|| Json::Number((bits as i32).to_string()), |value| value.name().into()),
    }
}

/// The encoded value, without a tag or a length.
pub(super) fn from_json(kind: &Kind, json: &Json) -> Result<Vec<u8>, Error> {
    let bits = match (kind, json) {
        (Kind::String, Json::String(text)) => return Ok(text.clone().into()),
        (Kind::Bytes, _) => return bytes(json),
        (Kind::Bool, Json::Bool(value)) => Some(u64::from(*value)),
        (_, Json::Null) if is_null_value(kind) => Some(0),
        (_, Json::String(text) | Json::Number(text)) => number(kind, text),
        _ => None,
    };
    let bits = bits.ok_or_else(|| match kind {
        Kind::Enum(values) => {
            let names: Vec<_> = values.values().take(10).map(|value| value.name().to_owned()).collect();
            expected(&format!("a value of {} (such as {})", values.name(), names.join(", ")), json)
        }
        Kind::Float | Kind::Double if matches!(json, Json::Number(_)) => {
            expected(&format!("{kind:?} within its range and precision"), json)
        }
        _ => expected(&format!("{kind:?}"), json),
    })?;
    let mut out = Vec::new();
    match kind.wire_type() {
        WireType::ThirtyTwoBit => out.extend((bits as u32).to_le_bytes()),
        WireType::SixtyFourBit => out.extend(bits.to_le_bytes()),
        _ => encode_varint(bits, &mut out),
    }
    Ok(out)
}

/// Either alphabet of base64, with or without padding.
pub(super) fn bytes(json: &Json) -> Result<Vec<u8>, Error> {
    let decoded = json.as_str().and_then(|text| BASE64.decode(text.replace('-', "+").replace('_', "/")).ok());
    decoded.ok_or_else(|| expected("bytes in base64", json))
}

pub(super) fn is_null_value(kind: &Kind) -> bool {
    kind.as_enum().is_some_and(|values| values.full_name() == "google.protobuf.NullValue")
}

pub(super) fn expected(what: &str, found: &Json) -> Error {
    let found = match found {
        Json::Array(_) | Json::Object(_) => found.kind().into(),
        _ => found.to_string(),
    };
    Error::new(format!("expected {what}, found {found:.60}"))
}

fn number(kind: &Kind, text: &str) -> Option<u64> {
    let zigzag = |value: i64| (value << 1 ^ value >> 63) as u64;
    Some(match kind {
        Kind::Double => float::<f64>(text)?.to_bits(),
        Kind::Float => float::<f32>(text)?.to_bits().into(),
        Kind::Int32 | Kind::Sfixed32 => integer::<i32>(text)? as u64,
        Kind::Uint32 | Kind::Fixed32 => integer::<u32>(text)?.into(),
        Kind::Sint32 => zigzag(integer::<i32>(text)?.into()),
        Kind::Int64 | Kind::Sfixed64 => integer::<i64>(text)? as u64,
        Kind::Uint64 | Kind::Fixed64 => integer(text)?,
        Kind::Sint64 => zigzag(integer(text)?),
        Kind::Enum(values) => {
            values.get_value_by_name(text).map(|value| value.number()).or_else(|| integer(text))? as u64
        }
        Kind::Bool | Kind::String | Kind::Bytes | Kind::Message(_) => return None,
    })
}

/// Also `1.0` and `1e3`, without rounding through a float.
fn integer<T: TryFrom<i128>>(text: &str) -> Option<T> {
    let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let fraction = fraction.trim_end_matches('0');
    let digits: i128 = format!("{whole}{fraction}").parse().ok().filter(|_| !whole.is_empty())?;
    let exponent = exponent.parse::<i32>().ok()?.checked_sub(fraction.len().try_into().ok()?)?;
    let scale = 10_i128.checked_pow(exponent.unsigned_abs())?;
    let value = if exponent < 0 {
        (digits % scale == 0).then_some(digits / scale)
    } else {
        digits.checked_mul(scale)
    };
    value?.try_into().ok()
}

fn float<T: FromStr + Into<f64> + ToString + Copy>(text: &str) -> Option<T> {
    text.parse()
        .ok()
        .filter(|value: &T| (*value).into().is_finite() || matches!(text, "NaN" | "Infinity" | "-Infinity"))
        .filter(|value| !crate::format::json::is_lost_by_rounding(text, *value))
}

fn float_to_json(value: impl Debug + Into<f64>) -> Json {
    let text = format!("{value:?}");
    if value.into().is_finite() { Json::Number(text) } else { Json::String(text.replace("inf", "Infinity")) }
}
