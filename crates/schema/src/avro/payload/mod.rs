//! Avro's binary encoding, and the JSON that stands for it. `docs/reference/schema-avro.md` has the mapping.

mod decimal;
mod read;
mod time;
mod write;

use self::{decimal::Decimal, time::Temporal};
pub(crate) use self::{
    read::read,
    write::{Defaults, check_defaults, write},
};
use crate::{
    avro::model::{Kind, Type},
    format::json::Json,
};

/// The JSON key for bytes that stand for a number. A plain string could be text that was entered by mistake.
const HEX_KEY: &str = "@hex";

/// A logical type that changes the JSON of a value.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Logical {
    Decimal(Decimal),
    Temporal(Temporal),
    Uuid,
    /// Bytes that other libraries may read as an amount, and that this one does not convert.
    Opaque,
}

/// A JSON type. It selects the branch of a union for a value that does not name one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shape {
    Null,
    Boolean,
    Number,
    String,
    Array,
    Object,
}

impl Logical {
    /// Unknown and invalid logical types are not errors, as the specification requires.
    pub(crate) fn of(kind: &Kind, schema: &Json) -> Option<Self> {
        match (schema.get("logicalType")?.as_str()?, kind) {
            ("decimal", Kind::Bytes | Kind::Fixed(_)) => {
                Some(Decimal::of(kind, schema).map_or(Self::Opaque, Self::Decimal))
            }
            ("big-decimal", Kind::Bytes) | ("duration", Kind::Fixed(12)) => Some(Self::Opaque),
            ("uuid", Kind::Fixed(16)) => Some(Self::Uuid),
            (name, _) => Temporal::of(kind, name).map(Self::Temporal),
        }
    }
}

impl Shape {
    /// The shape of ordinary values. A few, such as NaN, have another.
    fn of_type(of: &Type) -> Self {
        match (of.logical, &of.kind) {
            (Some(Logical::Decimal(_)), _) | (None, Kind::Int | Kind::Long | Kind::Float | Kind::Double) => {
                Self::Number
            }
            (Some(Logical::Opaque), _) => Self::Object,
            (Some(_), _) | (_, Kind::Bytes | Kind::String | Kind::Fixed(_) | Kind::Enum { .. }) => {
                Self::String
            }
            (_, Kind::Null) => Self::Null,
            (_, Kind::Boolean) => Self::Boolean,
            (_, Kind::Array(_)) => Self::Array,
            (_, Kind::Map(_) | Kind::Record { .. } | Kind::Union(_)) => Self::Object,
        }
    }

    fn of_value(json: &Json) -> Self {
        match json {
            Json::Null => Self::Null,
            Json::Bool(_) => Self::Boolean,
            Json::Number(_) => Self::Number,
            Json::String(_) => Self::String,
            Json::Array(_) => Self::Array,
            Json::Object(_) => Self::Object,
        }
    }
}

/// Sets `unique_shape` in every union. All types must be defined.
pub(crate) fn mark_unique_shapes(types: &mut [Type]) {
    let shapes: Vec<_> = types.iter().map(Shape::of_type).collect();
    for one in types {
        let Kind::Union(branches) = &mut one.kind else { continue };
        let mut counts = [0; Shape::Object as usize + 1];
        branches.iter().for_each(|(_, branch)| counts[shapes[branch.id] as usize] += 1);
        for (_, branch) in &mut branches.entries {
            branch.unique_shape = Some(shapes[branch.id]).filter(|shape| counts[*shape as usize] == 1);
        }
    }
}

fn to_hex(bytes: &[u8]) -> String {
    bytes
        .iter()
        .flat_map(|byte| [byte >> 4, byte & 15])
        .filter_map(|digit| char::from_digit(digit.into(), 16))
        .collect()
}

fn from_hex(text: &str) -> Option<Vec<u8>> {
    let digit = |byte: &u8| char::from(*byte).to_digit(16);
    text.as_bytes().chunks(2).map(|pair| Some((digit(&pair[0])? * 16 + digit(pair.get(1)?)?) as u8)).collect()
}
