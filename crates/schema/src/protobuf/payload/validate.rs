//! Checks a payload without allocating.

use prost::encoding::WireType;
use prost_reflect::Kind;
use prost_types::field_descriptor_proto::Label;

use super::{FieldLayout, Layouts, MessageLayout};
use crate::{
    format::Error,
    protobuf::{
        source::REQUIRED_FIELDS_MAX,
        wire::{self, WireField},
    },
};

impl Layouts {
    pub(crate) fn validate(
        &self,
        message: &MessageLayout,
        payload: &[u8],
        depth: usize,
    ) -> Result<(), Error> {
        wire::check_depth(depth)?;
        let mut seen = [0_u64; REQUIRED_FIELDS_MAX / 64];
        let mut rest = payload;
        while !rest.is_empty() {
            let before = &payload[..payload.len() - rest.len()];
            let found = wire::take_field(&mut rest, depth)?;
            let Some(at) = message.position(found.number) else { continue };
            let field = &message.fields[at];
            self.validate_field(field, found, depth).map_err(|error| locate(error, field, before))?;
            if let Ok(bit) = message.required.binary_search(&at) {
                seen[bit / 64] |= 1 << (bit % 64);
            }
        }
        match message.required.iter().enumerate().find(|(bit, _)| seen[bit / 64] & 1 << (bit % 64) == 0) {
            Some((_, at)) => {
                Err(Error::new("this required field is missing").within(&message.fields[*at].name))
            }
            None => Ok(()),
        }
    }

    /// Whether the payload has no unknown field at any level. It must be valid, which bounds its depth.
    pub(super) fn declares_all(&self, message: &MessageLayout, mut payload: &[u8]) -> bool {
        std::iter::from_fn(|| (!payload.is_empty()).then(|| wire::take_field(&mut payload, 0).ok())?).all(
            |found| {
                message.position(found.number).is_some_and(|at| {
                    self.of_field(&message.fields[at])
                        .is_none_or(|inner| self.declares_all(inner, found.value.bytes))
                })
            },
        )
    }

    fn validate_field(&self, field: &FieldLayout, found: WireField<'_>, depth: usize) -> Result<(), Error> {
        let mut bytes = found.value.bytes;
        if found.wire_type != field.wire_type {
            // A list of numbers may be packed, whatever the schema says.
            if found.wire_type != WireType::LengthDelimited
                || field.label != Label::Repeated
                || field.message.is_some()
            {
                return Err(Error::new(format!(
                    "expected {:?}, but the payload has {}",
                    field.kind,
                    describe(found.wire_type)
                )));
            }
            while !bytes.is_empty() {
                wire::take_value(&mut bytes, field.wire_type)?;
            }
        } else if let Some(message) = self.of_field(field) {
            self.validate(message, bytes, depth + 1)?;
        } else if matches!(field.kind, Kind::String) && str::from_utf8(bytes).is_err() {
            return Err(Error::new("the string is not valid UTF-8"));
        }
        Ok(())
    }
}

#[cold]
fn locate(mut error: Error, field: &FieldLayout, mut before: &[u8]) -> Error {
    if field.label == Label::Repeated
        && matches!(field.wire_type, WireType::LengthDelimited | WireType::StartGroup)
    {
        let earlier = std::iter::from_fn(|| wire::take_field(&mut before, 0).ok());
        error = error.within(format_args!("[{}]", earlier.filter(|one| one.number == field.number).count()));
    }
    error.within(&field.name)
}

const fn describe(wire_type: WireType) -> &'static str {
    match wire_type {
        WireType::Varint => "a varint",
        WireType::SixtyFourBit => "a 64-bit value",
        WireType::ThirtyTwoBit => "a 32-bit value",
        WireType::LengthDelimited => "a length-delimited value",
        WireType::StartGroup | WireType::EndGroup => "a group",
    }
}
