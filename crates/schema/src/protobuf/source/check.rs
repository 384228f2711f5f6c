//! The rules of the language that the library does not check, and the limits that bound its work.

use std::collections::BTreeSet;

use prost_reflect::{DescriptorPool, Kind};
use prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto, UninterpretedOption,
    field_descriptor_proto::{Label, Type},
};

use crate::format::Error;

pub(crate) const REQUIRED_FIELDS_MAX: usize = 1024;
const MESSAGE_DEPTH_MAX: usize = 31;
const FULL_NAME_BYTES_MAX: usize = 512;
const ENUM_VALUES_MAX: usize = 10_000;
const RANGES_MAX: usize = 1_000;
const EXTENSIONS_MAX: usize = 2_000;

macro_rules! ensure {
    ($condition:expr, $($message:tt)*) => {
        let holds: bool = $condition;
        if !holds {
            return Err(Error::new(format_args!($($message)*)));
        }
    };
}

/// Each kind of declaration has its own type of options.
macro_rules! uninterpreted {
    ($declaration:expr) => {
        $declaration.options.as_ref().map(|options| &options.uninterpreted_option[..])
    };
}

pub(super) fn file(file: &FileDescriptorProto, is_descriptor: bool) -> Result<(), Error> {
    ensure!(matches!(file.syntax(), "" | "proto3"), "unknown syntax '{:.40}'", file.syntax());
    let mut imports = BTreeSet::new();
    for name in &file.dependency {
        ensure!(
            name.len() <= FULL_NAME_BYTES_MAX,
            "the import '{name:.40}' has more than {FULL_NAME_BYTES_MAX} bytes"
        );
        ensure!(imports.insert(name), "'{name}' is imported twice");
    }
    let mut indexes = BTreeSet::new();
    for index in file.public_dependency.iter().chain(&file.weak_dependency) {
        ensure!((*index as usize) < imports.len() && indexes.insert(index), "invalid import index {index}");
    }
    let scope = file.package();
    if !scope.is_empty() {
        scope.split('.').try_fold(String::new(), |scope, part| full_name(&scope, part))?;
    }
    let mut checker = Checker { is_descriptor, is_proto3: file.syntax.is_some(), extensions: 0 };
    checker.options(uninterpreted!(file))?;
    for service in &file.service {
        let scope = full_name(scope, service.name())?;
        checker.options(uninterpreted!(service))?;
        for method in &service.method {
            full_name(&scope, method.name())?;
            checker.options(uninterpreted!(method))?;
        }
    }
    file.extension.iter().try_for_each(|one| checker.field(scope, one, true))?;
    file.enum_type.iter().try_for_each(|one| checker.enumeration(scope, one))?;
    file.message_type.iter().try_for_each(|one| checker.message(scope, one, 1))
}

pub(super) fn extension_count(pool: &DescriptorPool) -> Result<(), Error> {
    ensure!(
        pool.all_extensions().len() <= EXTENSIONS_MAX,
        "the schema has more than {EXTENSIONS_MAX} extensions"
    );
    Ok(())
}

/// The rules that need resolved names.
pub(super) fn linked(pool: &DescriptorPool) -> Result<(), Error> {
    for message in pool.all_messages() {
        let mut numbers = BTreeSet::new();
        for extension in message.extensions() {
            ensure!(
                numbers.insert(extension.number()),
                "two extensions of '{}' have the number {}",
                message.full_name(),
                extension.number()
            );
        }
        for field in message.fields() {
            let can_pack =
                field.is_list() && !matches!(field.kind(), Kind::String | Kind::Bytes | Kind::Message(_));
            let is_packed =
                field.field_descriptor_proto().options.as_ref().is_some_and(|options| options.packed());
            ensure!(
                can_pack || !is_packed,
                "'{}' cannot be packed: it is not a repeated numeric field",
                field.full_name()
            );
        }
    }
    Ok(())
}

struct Checker {
    is_descriptor: bool,
    is_proto3: bool,
    extensions: usize,
}

impl Checker {
    fn message(&mut self, scope: &str, message: &DescriptorProto, depth: usize) -> Result<(), Error> {
        let name = full_name(scope, message.name())?;
        ensure!(depth <= MESSAGE_DEPTH_MAX, "messages are nested more than {MESSAGE_DEPTH_MAX} levels deep");
        self.options(uninterpreted!(message))?;
        let reserved = message.reserved_range.iter().map(|range| (range.start(), range.end()));
        let all = reserved.chain(message.extension_range.iter().map(|range| (range.start(), range.end())));
        ranges(&name, all.map(|(start, end)| (start.into(), i64::from(end) - 1)).collect())?;
        ensure!(
            !self.is_proto3 || message.extension_range.is_empty(),
            "'{name}' has extension ranges, which proto3 does not allow"
        );
        reserved_names(&name, &message.reserved_name, message.field.iter().map(|field| field.name()))?;
        let required = message.field.iter().filter(|field| field.label() == Label::Required).count();
        ensure!(
            required <= REQUIRED_FIELDS_MAX,
            "'{name}' has more than {REQUIRED_FIELDS_MAX} required fields"
        );
        ensure!(
            !is_map_entry(message) || has_key_and_value(message),
            "the map entry '{name}' must have only the fields 'key = 1' (an integer, bool or string) and 'value = 2'"
        );
        standard_options(&name, message)?;
        for oneof in &message.oneof_decl {
            full_name(&name, oneof.name())?;
            self.options(uninterpreted!(oneof))?;
        }
        message.extension_range.iter().try_for_each(|one| self.options(uninterpreted!(one)))?;
        message.field.iter().try_for_each(|one| self.field(&name, one, false))?;
        message.extension.iter().try_for_each(|one| self.field(&name, one, true))?;
        message.enum_type.iter().try_for_each(|one| self.enumeration(&name, one))?;
        message.nested_type.iter().try_for_each(|one| self.message(&name, one, depth + 1))
    }

    fn field(&mut self, scope: &str, field: &FieldDescriptorProto, is_extension: bool) -> Result<(), Error> {
        let name = full_name(scope, field.name())?;
        self.extensions += usize::from(is_extension);
        ensure!(self.extensions <= EXTENSIONS_MAX, "the schema has more than {EXTENSIONS_MAX} extensions");
        let is_named =
            field.r#type.is_none() || matches!(field.r#type(), Type::Message | Type::Group | Type::Enum);
        ensure!(
            field.r#type.is_none_or(Type::is_valid) && is_named != field.type_name().is_empty(),
            "'{name}' has an invalid type"
        );
        ensure!(
            field.label.is_none_or(Label::is_valid)
                && (field.oneof_index.is_none() || field.label() == Label::Optional),
            "'{name}' has an invalid label"
        );
        ensure!(
            field.extendee.is_some() == is_extension
                && !(is_extension && (field.oneof_index.is_some() || field.label() == Label::Required)),
            "'{name}' is an invalid extension"
        );
        if field.r#type() == Type::Bytes {
            // The library panics on an octal escape above 255, and on a hexadecimal one that splits a character.
            let escapes = field.default_value().replace("\\\\", "_");
            let overflows = escapes
                .as_bytes()
                .windows(4)
                .any(|four| matches!(four, [b'\\', b'4'..=b'7', b'0'..=b'7', b'0'..=b'7']));
            ensure!(escapes.is_ascii() && !overflows, "'{name}' has an invalid default");
        }
        self.options(uninterpreted!(field))
    }

    fn enumeration(&self, scope: &str, proto: &EnumDescriptorProto) -> Result<(), Error> {
        let name = full_name(scope, proto.name())?;
        ensure!(proto.value.len() <= ENUM_VALUES_MAX, "'{name}' has more than {ENUM_VALUES_MAX} values");
        ranges(
            &name,
            proto.reserved_range.iter().map(|range| (range.start().into(), range.end().into())).collect(),
        )?;
        reserved_names(&name, &proto.reserved_name, proto.value.iter().map(|value| value.name()))?;
        ensure!(
            !self.is_proto3 || proto.value.first().is_none_or(|first| first.number() == 0),
            "the first value of '{name}' must be 0 in proto3"
        );
        for value in &proto.value {
            full_name(scope, value.name())?;
            self.options(uninterpreted!(value))?;
        }
        self.options(uninterpreted!(proto))
    }

    /// An uninterpreted option in a descriptor would reach a recursive parser without having been scanned.
    fn options(&self, options: Option<&[UninterpretedOption]>) -> Result<(), Error> {
        ensure!(
            !self.is_descriptor || options.is_none_or(<[_]>::is_empty),
            "the descriptor has uninterpreted options: send the .proto text instead"
        );
        Ok(())
    }
}

fn full_name(scope: &str, name: &str) -> Result<String, Error> {
    let starts_well = name.starts_with(|first: char| !first.is_ascii_digit());
    ensure!(
        starts_well && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_'),
        "'{name:.40}' is not a valid name"
    );
    let full = if scope.is_empty() { name.into() } else { format!("{scope}.{name}") };
    ensure!(
        full.len() <= FULL_NAME_BYTES_MAX,
        "the full name of '{name:.40}' has more than {FULL_NAME_BYTES_MAX} bytes"
    );
    Ok(full)
}

/// Both ends are inclusive.
fn ranges(owner: &str, mut ranges: Vec<(i64, i64)>) -> Result<(), Error> {
    ensure!(ranges.len() <= RANGES_MAX, "'{owner}' has more than {RANGES_MAX} reserved and extension ranges");
    ranges.sort_unstable();
    let mut previous = i64::MIN;
    for (start, end) in ranges {
        ensure!(
            previous < start && start <= end,
            "the range {start} to {end} of '{owner}' is empty or overlaps another"
        );
        previous = end;
    }
    Ok(())
}

fn reserved_names<'a>(
    owner: &str,
    reserved: &[String],
    used: impl Iterator<Item = &'a str>,
) -> Result<(), Error> {
    let reserved: BTreeSet<_> = reserved.iter().map(String::as_str).collect();
    for name in used {
        ensure!(!reserved.contains(name), "'{owner}' uses the reserved name '{name:.100}'");
    }
    Ok(())
}

/// A schema can bring its own `descriptor.proto`. The library encodes options by that one and decodes them by its own.
fn standard_options(name: &str, message: &DescriptorProto) -> Result<(), Error> {
    if name.starts_with("google.protobuf.")
        && name.ends_with("Options")
        && let Some(standard) = DescriptorPool::global().get_message_by_name(name)
    {
        let shape = |field: &FieldDescriptorProto| {
            (field.name.clone(), field.type_name.is_none().then_some(field.r#type))
        };
        for field in &message.field {
            let known = standard.get_field(field.number() as u32);
            ensure!(
                known.is_none_or(|known| shape(known.field_descriptor_proto()) == shape(field)),
                "'{name}' redefines the standard option number {}",
                field.number()
            );
        }
    }
    Ok(())
}

fn is_map_entry(message: &DescriptorProto) -> bool {
    let sets_it = |option: &UninterpretedOption| {
        option.identifier_value() == "true"
            && matches!(&option.name[..], [part] if part.name_part == "map_entry")
    };
    message
        .options
        .as_ref()
        .is_some_and(|options| options.map_entry() || options.uninterpreted_option.iter().any(sets_it))
}

fn has_key_and_value(entry: &DescriptorProto) -> bool {
    let [key, value] = &entry.field[..] else { return false };
    (key.name(), key.number(), key.label()) == ("key", 1, Label::Optional)
        && (value.name(), value.number(), value.label()) == ("value", 2, Label::Optional)
        && !matches!(
            key.r#type(),
            Type::Double | Type::Float | Type::Bytes | Type::Message | Type::Group | Type::Enum
        )
        && entry.nested_type.len()
            + entry.enum_type.len()
            + entry.extension.len()
            + entry.extension_range.len()
            == 0
}
