//! Whether one schema can read another's data. Messages are matched by name, and fields by number.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use prost_reflect::{Cardinality, EnumDescriptor, FieldDescriptor, Kind, MessageDescriptor, OneofDescriptor};

use crate::{
    format::{Incompatibility, Sides, limits::INCOMPATIBILITIES_MAX},
    protobuf::{print::type_name, source::LinkedFile},
};

pub(crate) fn compare(reader: &LinkedFile, writer: &LinkedFile, sides: Sides<'_>) -> Vec<Incompatibility> {
    let mut comparison = Comparison {
        sides,
        package: writer.descriptor.package_name(),
        seen: BTreeSet::new(),
        pending: VecDeque::new(),
        found: Vec::new(),
    };
    let (read, written) = (reader.descriptor.package_name(), writer.descriptor.package_name());
    if read != written {
        let message = format!(
            "the package is '{read}' in {} but '{written}' in {}; keep the package, or use a new subject",
            sides.reader, sides.writer
        );
        return vec![Incompatibility { kind: "PACKAGE_CHANGED", path: String::new(), message }];
    }
    let counterpart = |message: &MessageDescriptor| {
        reader
            .descriptor
            .parent_pool()
            .get_message_by_name(message.full_name())
            .filter(|one| one.parent_file() == reader.descriptor)
    };
    for written in writer.messages() {
        if let Some(read) = counterpart(&written) {
            comparison.enqueue(read, written);
        } else if written.parent_message().is_none_or(|parent| counterpart(&parent).is_some()) {
            comparison.report(
                "MESSAGE_REMOVED",
                "",
                format!(
                    "message '{}' is in {} but not in {}; declare it in both, even if it is unused",
                    written.full_name(),
                    sides.writer,
                    sides.reader
                ),
            );
        }
    }
    while let Some((read, written)) = comparison.pending.pop_front() {
        comparison.message(&read, &written);
    }
    comparison.found
}

struct Comparison<'a> {
    sides: Sides<'a>,
    package: &'a str,
    /// Each pair of messages is compared once, so recursive types end.
    seen: BTreeSet<[String; 2]>,
    pending: VecDeque<(MessageDescriptor, MessageDescriptor)>,
    found: Vec<Incompatibility>,
}

impl Comparison<'_> {
    fn enqueue(&mut self, read: MessageDescriptor, written: MessageDescriptor) {
        if self.seen.insert([&read, &written].map(|one| one.full_name().into())) {
            self.pending.push_back((read, written));
        }
    }

    fn message(&mut self, read: &MessageDescriptor, written: &MessageDescriptor) {
        let Sides { reader, writer } = self.sides;
        for field in read.fields() {
            let other = written.get_field(field.number());
            if is_required(&field) && !other.as_ref().is_some_and(is_required) {
                self.report("REQUIRED_FIELD_ADDED", field.full_name(), format!("it is required in {reader}, but data of {writer} may lack it; add only optional fields, and keep required ones required"));
            }
            if let Some(other) = other {
                self.field(&field, &other);
            }
        }
        // The writer's oneofs that remain, under whatever name.
        let mut oneofs = BTreeSet::new();
        for field in read.fields() {
            let Some(name) = oneof_name(&field) else { continue };
            oneofs.extend(written.get_field(field.number()).as_ref().and_then(oneof_name));
            oneofs.insert(name);
        }
        for field in written.fields() {
            let other = read.get_field(field.number());
            if other.is_none() && is_required(&field) {
                self.report("REQUIRED_FIELD_REMOVED", field.full_name(), format!("it is required in {writer} but missing from {reader}; a required field must be in both"));
            }
            if let Some(oneof) = oneof_name(&field)
                && oneofs.contains(&oneof)
                && other.is_none()
            {
                self.report("ONEOF_FIELD_REMOVED", field.full_name(), format!("it is in oneof '{oneof}' in {writer} but not in {reader}, which would see the oneof as unset; keep the oneof's fields the same"));
            }
        }
        let existing: BTreeSet<_> = written.fields().filter_map(|field| oneof_name(&field)).collect();
        for oneof in read.oneofs() {
            self.oneof(&oneof, written, existing.contains(oneof.name()));
        }
    }

    /// A reader keeps one field of a oneof, so the writer must not be able to set two.
    fn oneof(&mut self, oneof: &OneofDescriptor, written: &MessageDescriptor, existed: bool) {
        let Sides { reader, writer } = self.sides;
        // One field for each oneof or plain field of the writer.
        let mut origins = BTreeMap::new();
        for field in oneof.fields() {
            if let Some(other) = written.get_field(field.number()) {
                origins.entry(oneof_name(&other).unwrap_or_else(|| other.name().into())).or_insert(field);
            }
        }
        let name = oneof.name();
        if existed {
            origins.remove(name);
            for field in origins.values() {
                self.report("FIELD_MOVED_TO_EXISTING_ONEOF", field.full_name(), format!("it is in oneof '{name}' in {reader} but outside it in {writer}, so a value could be lost; use a new field number"));
            }
        } else if origins.len() > 1 {
            let fields =
                origins.values().take(10).map(FieldDescriptor::name).collect::<Vec<_>>().join("', '");
            self.report("MULTIPLE_FIELDS_MOVED_TO_ONEOF", oneof.full_name(), format!("'{fields}' share this oneof in {reader}, but {writer} can set them together; move at most one field into or out of a oneof"));
        }
    }

    fn field(&mut self, read: &FieldDescriptor, written: &FieldDescriptor) {
        let change = match (map_parts(read), map_parts(written)) {
            (Some(read), Some(written)) => {
                read.iter().zip(&written).find_map(|(read, written)| self.type_change(read, written))
            }
            _ => self.type_change(read, written),
        };
        if let Some(kind) = change {
            let Sides { reader, writer } = self.sides;
            self.report(kind, read.full_name(), format!("number {} is {} in {reader} but {} in {writer}; keep the type, or use a new field number", read.number(), describe(read), describe(written)));
        }
    }

    fn type_change(&mut self, read: &FieldDescriptor, written: &FieldDescriptor) -> Option<&'static str> {
        match (read.kind(), written.kind()) {
            _ if read.is_group() != written.is_group() => Some("FIELD_KIND_CHANGED"),
            (Kind::Message(a), Kind::Message(b)) if name_in_package(&a) == name_in_package(&b) => {
                self.enqueue(a, b);
                None
            }
            (Kind::Message(_), Kind::Message(_)) if read.is_map() == written.is_map() => {
                Some("FIELD_NAMED_TYPE_CHANGED")
            }
            (Kind::Message(_), _) | (_, Kind::Message(_)) => Some("FIELD_KIND_CHANGED"),
            (a, b) if scalar_group(&a) != scalar_group(&b) => Some("FIELD_SCALAR_KIND_CHANGED"),
            // A reader fails on a string that is not UTF-8.
            (Kind::String, Kind::Bytes) => Some("FIELD_SCALAR_KIND_CHANGED"),
            (Kind::String | Kind::Bytes, _) => None,
            // A required field with a number that its enum lacks counts as missing.
            (Kind::Enum(known), other) if is_required(read) => {
                let has_all = |other: &EnumDescriptor| {
                    other.values().all(|one| known.get_value(one.number()).is_some())
                };
                (written.is_list() || !other.as_enum().is_some_and(has_all))
                    .then_some("REQUIRED_ENUM_NARROWED")
            }
            _ => (read.is_list() != written.is_list()).then_some("FIELD_NUMERIC_LABEL_CHANGED"),
        }
    }

    fn report(&mut self, kind: &'static str, full_name: &str, message: String) {
        let path =
            full_name.strip_prefix(self.package).and_then(|rest| rest.strip_prefix('.')).unwrap_or(full_name);
        if self.found.len() < INCOMPATIBILITIES_MAX {
            self.found.push(Incompatibility { kind, path: path.into(), message });
        }
    }
}

/// One type for each set of types that share an encoding.
fn scalar_group(kind: &Kind) -> Kind {
    match kind {
        Kind::Int32 | Kind::Uint32 | Kind::Uint64 | Kind::Bool | Kind::Enum(_) => Kind::Int64,
        Kind::Sint32 => Kind::Sint64,
        Kind::Sfixed32 => Kind::Fixed32,
        Kind::Sfixed64 => Kind::Fixed64,
        Kind::String => Kind::Bytes,
        other => other.clone(),
    }
}

fn name_in_package(message: &MessageDescriptor) -> &str {
    message.full_name()[message.package_name().len()..].trim_start_matches('.')
}

fn is_required(field: &FieldDescriptor) -> bool {
    field.cardinality() == Cardinality::Required
}

fn oneof_name(field: &FieldDescriptor) -> Option<String> {
    field
        .containing_oneof()
        .filter(|_| !field.field_descriptor_proto().proto3_optional())
        .map(|oneof| oneof.name().into())
}

fn map_parts(field: &FieldDescriptor) -> Option<[FieldDescriptor; 2]> {
    let kind = field.kind();
    let entry = kind.as_message().filter(|_| field.is_map())?;
    Some([entry.get_field(1)?, entry.get_field(2)?])
}

fn describe(field: &FieldDescriptor) -> String {
    let name = |field: &FieldDescriptor| {
        type_name(field.field_descriptor_proto()).trim_start_matches('.').to_owned()
    };
    match map_parts(field) {
        Some([key, value]) => format!("map<{}, {}>", name(&key), name(&value)),
        None => format!(
            "{}{}{}",
            if field.is_list() { "repeated " } else { "" },
            if field.is_group() { "group " } else { "" },
            name(field)
        ),
    }
}
