//! Payloads: their validation, and their JSON form.
//!
//! The library's dynamic messages allocate for every field, and drop unknown fields from JSON. This works on the bytes.

mod decode;
mod encode;
mod scalar;
mod validate;
mod well_known;

use std::collections::BTreeMap;

use prost::encoding::WireType;
use prost_reflect::{Kind, MessageDescriptor};
use prost_types::field_descriptor_proto::Label;

use self::well_known::WellKnown;
pub(crate) use self::{decode::decode, encode::encode};
use crate::{format::Error, protobuf::source::LinkedFile};

/// The JSON key for the fields that the schema does not declare.
const UNKNOWN_KEY: &str = "@unknown";
/// The JSON key for the content of an `Any` that cannot be decoded.
const OPAQUE_KEY: &str = "@value";
/// Each reading of a record's message indexes takes a pass over the payload.
const READINGS_MAX: usize = 16;

/// Every message of a schema and its imports, indexed for reading payloads.
pub(crate) struct Layouts {
    messages: Vec<MessageLayout>,
    by_name: BTreeMap<String, usize>,
    top_level: Vec<usize>,
}

pub(crate) struct MessageLayout {
    descriptor: MessageDescriptor,
    /// With extensions, by number.
    fields: Vec<FieldLayout>,
    /// Both names of each field.
    by_name: BTreeMap<String, usize>,
    required: Vec<usize>,
    /// The fields for which absence is the zero value.
    implicit: Vec<usize>,
    nested: Vec<usize>,
    well_known: Option<WellKnown>,
}

struct FieldLayout {
    name: String,
    number: u32,
    kind: Kind,
    /// Of one value.
    wire_type: WireType,
    message: Option<usize>,
    oneof: Option<i32>,
    label: Label,
    is_map: bool,
    is_packed: bool,
    has_presence: bool,
}

impl Layouts {
    pub(crate) fn new(file: &LinkedFile) -> Self {
        let pool = file.descriptor.parent_pool();
        let by_name: BTreeMap<_, _> =
            pool.all_messages().map(|one| one.full_name().to_owned()).zip(0..).collect();
        Self {
            messages: pool.all_messages().map(|one| MessageLayout::new(one, &by_name, file)).collect(),
            top_level: file.descriptor.messages().map(|one| by_name[one.full_name()]).collect(),
            by_name,
        }
    }

    /// Most clients count map entries among nested messages, but JavaScript's does not.
    /// No record is a map entry, so indexes that lead to one were counted without them.
    pub(crate) fn at(&self, indexes: &[u32]) -> Result<&MessageLayout, Error> {
        self.find(indexes, true)
            .or_else(|| self.find(indexes, false))
            .ok_or_else(|| Error::new(format!("the schema has no message at the indexes {indexes:?}")))
    }

    /// The message that the payload fits exactly among the [`readings`](Self::readings), or else a valid one.
    pub(crate) fn of_payload(&self, indexes: &[u32], payload: &[u8]) -> Result<&MessageLayout, Error> {
        let (usual, mut valid) = (self.at(indexes)?, self.readings(indexes));
        if valid.len() < 2 {
            return Ok(usual);
        }
        valid.retain(|message| self.validate(message, payload, 0).is_ok());
        let mut exact = valid.iter().filter(|message| self.declares_all(message, payload));
        match (exact.next(), exact.next()) {
            (Some(one), Some(other)) => Err(Error::new(format!(
                "it fits both {} and {}, and its message indexes can name either, as a map field precedes them",
                one.name(),
                other.name()
            ))),
            (only, _) => Ok(only.or(valid.first()).unwrap_or(&usual)),
        }
    }

    /// The messages that a producer can mean by the indexes, the usual one first.
    ///
    /// It may not count a map entry that precedes a message. Its file may also have that map further down, if another registry has
    /// printed the schema.
    pub(crate) fn readings(&self, indexes: &[u32]) -> Vec<&MessageLayout> {
        let (first, rest) = indexes.split_first().unwrap_or((&0, &[]));
        let mut found = Vec::from_iter(self.top_level.get(*first as usize).map(|at| &self.messages[*at]));
        for index in rest.iter().map(|index| *index as usize) {
            let parents = std::mem::take(&mut found);
            for nested in parents.into_iter().map(|parent| &parent.nested) {
                let all = nested.iter().map(|at| &self.messages[*at]).enumerate();
                let messages =
                    all.filter(|(_, one)| !one.descriptor.is_map_entry()).take(index + 1).enumerate();
                let possible = messages.filter(|(_, (with_entries, _))| index <= *with_entries);
                found.extend(possible.map(|(_, (_, one))| one).take(READINGS_MAX - found.len()));
            }
        }
        found
    }

    fn find(&self, indexes: &[u32], counts_entries: bool) -> Option<&MessageLayout> {
        let (first, rest) = indexes.split_first().unwrap_or((&0, &[]));
        let outer = &self.messages[*self.top_level.get(*first as usize)?];
        rest.iter().try_fold(outer, |parent, index| {
            let is_message = |at: &&usize| !self.messages[**at].descriptor.is_map_entry();
            let index = *index as usize;
            let at = if counts_entries {
                parent.nested.get(index).filter(is_message)
            } else {
                parent.nested.iter().filter(is_message).nth(index)
            };
            Some(&self.messages[*at?])
        })
    }

    fn of_field(&self, field: &FieldLayout) -> Option<&MessageLayout> {
        field.message.map(|index| &self.messages[index])
    }

    fn of_type_url(&self, url: &str) -> Option<&MessageLayout> {
        self.by_name.get(url.rsplit('/').next()?).map(|index| &self.messages[*index])
    }
}

impl MessageLayout {
    pub(crate) fn name(&self) -> &str {
        self.descriptor.full_name()
    }

    fn new(descriptor: MessageDescriptor, messages: &BTreeMap<String, usize>, file: &LinkedFile) -> Self {
        // Fields and extensions have the same methods, but no public trait.
        macro_rules! layout {
            ($field:ident, $name:expr) => {{
                let proto = $field.field_descriptor_proto();
                let is_proto3 = file.proto3_files.contains($field.parent_file().name());
                let packs = proto.options.as_ref().and_then(|options| options.packed).unwrap_or(is_proto3);
                let is_plain = proto.oneof_index.is_none()
                    && proto.extendee.is_none()
                    && $field.kind().as_message().is_none();
                FieldLayout {
                    name: $name.into(),
                    number: $field.number(),
                    kind: $field.kind(),
                    wire_type: if $field.is_group() {
                        WireType::StartGroup
                    } else {
                        $field.kind().wire_type()
                    },
                    message: $field.kind().as_message().map(|one| messages[one.full_name()]),
                    oneof: proto.oneof_index,
                    label: proto.label(),
                    is_map: $field.is_map(),
                    is_packed: packs && $field.kind().wire_type() != WireType::LengthDelimited,
                    has_presence: $field.supports_presence() && !(is_proto3 && is_plain),
                }
            }};
        }
        let mut fields: Vec<_> = descriptor.fields().map(|field| layout!(field, field.name())).collect();
        fields.extend(descriptor.extensions().map(|field| layout!(field, field.json_name())));
        fields.sort_by_key(|field| field.number);
        let declared = || {
            fields
                .iter()
                .enumerate()
                .filter_map(|(at, field)| Some((at, descriptor.get_field(field.number)?)))
        };
        let mut by_name: BTreeMap<_, _> =
            declared().map(|(at, field)| (field.json_name().to_owned(), at)).collect();
        by_name.extend(fields.iter().map(|field| field.name.clone()).zip(0..));
        Self {
            by_name,
            required: (0..fields.len()).filter(|at| fields[*at].label == Label::Required).collect(),
            implicit: declared().map(|(at, _)| at).filter(|at| !fields[*at].has_presence).collect(),
            nested: descriptor.child_messages().map(|one| messages[one.full_name()]).collect(),
            well_known: WellKnown::of(&descriptor),
            fields,
            descriptor,
        }
    }

    #[inline]
    fn position(&self, number: u32) -> Option<usize> {
        let guess = number as usize - 1;
        if self.fields.get(guess).is_some_and(|field| field.number == number) {
            return Some(guess);
        }
        self.fields.binary_search_by_key(&number, |field| field.number).ok()
    }
}
