//! Writes a file as `.proto` text, in the layout that clients of a registry are used to.

mod members;
mod options;

use std::{
    cell::Cell,
    collections::{BTreeMap, BTreeSet},
};

use prost_reflect::{DescriptorPool, DynamicMessage, EnumDescriptor, MessageDescriptor, ServiceDescriptor};
use prost_types::{DescriptorProto, ServiceDescriptorProto};

pub(crate) use self::members::{camel_case, type_name};
use self::{
    members::Scope,
    options::{OptionPrinter, bracketed, quoted},
};
use crate::{
    format::{Error, limits::SCHEMA_BYTES_MAX},
    protobuf::{source::LinkedFile, wire},
};

const FIELD_NUMBER_MAX: i32 = (1 << 29) - 1;

// Field numbers in descriptor.proto.
const MESSAGE_TYPE: i32 = 4;
const NESTED_TYPE: i32 = 3;
const EXTENSION_RANGE: i32 = 5;
const RANGE_OPTIONS: i32 = 3;

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Form {
    /// Type names and the order of fields are as written.
    Canonical,
    /// Type names are full, and whatever has no order is sorted.
    Normalized,
    /// The same with maps before nested messages, as other registries print them. This changes message indexes.
    Reprinted,
}

pub(crate) fn print(linked: &LinkedFile, form: Form) -> Result<String, Error> {
    let (file, written) = (&linked.descriptor, &linked.written);
    let printer = Printer {
        is_normalized: form != Form::Canonical,
        keeps_indexes: form != Form::Reprinted,
        is_proto3: written.syntax() == "proto3",
        keeps_names: form == Form::Canonical && !linked.is_from_descriptor,
        inner_names: inner_names(linked),
        option_bytes: Cell::new(0),
        range_options: range_options(linked)?,
    };
    let mut body = Body::default();
    body.push(Section::Header, &format!("syntax = \"proto{}\";\n", if printer.is_proto3 { 3 } else { 2 }))?;
    if !file.package_name().is_empty() {
        body.push(Section::Header, &format!("package {};\n", file.package_name()))?;
    }
    let mut imports: Vec<_> = (0..)
        .zip(&written.dependency)
        .map(|(index, name)| {
            let modifier = if written.public_dependency.contains(&index) {
                "public "
            } else if written.weak_dependency.contains(&index) {
                "weak "
            } else {
                ""
            };
            format!("import {modifier}{};\n", quoted(name))
        })
        .collect();
    printer.sort(&mut imports, String::clone);
    body.push(Section::Imports, &imports.concat())?;
    printer.option_statements(&mut body, &file.options())?;
    printer.members(&mut body, Scope::of_file(file, written))?;
    for (service, written) in file.services().zip(&written.service) {
        body.push(Section::Services, &printer.service(&service, written)?)?;
    }
    Ok(body.text)
}

fn too_large() -> Error {
    Error::new(format!("the schema has more than {SCHEMA_BYTES_MAX} bytes when it is formatted"))
}

struct Printer {
    is_normalized: bool,
    keeps_indexes: bool,
    is_proto3: bool,
    keeps_names: bool,
    /// Names that may hide a top-level name.
    inner_names: BTreeSet<String>,
    option_bytes: Cell<usize>,
    range_options: BTreeMap<Vec<i32>, DynamicMessage>,
}

impl Printer {
    fn message_body(&self, message: &MessageDescriptor, written: &DescriptorProto) -> Result<String, Error> {
        let mut body = Body::default();
        let ranges = written.reserved_range.iter().map(|range| (range.start(), range.end() - 1));
        self.reserved(&mut body, ranges.collect(), FIELD_NUMBER_MAX, &written.reserved_name)?;
        self.option_statements(&mut body, &message.options())?;
        self.members(&mut body, Scope::of_message(message, written, self.extension_ranges(message)?))?;
        Ok(body.braced())
    }

    fn extension_ranges(&self, message: &MessageDescriptor) -> Result<String, Error> {
        let mut ranges: Vec<_> = message.descriptor_proto().extension_range.iter().enumerate().collect();
        self.sort(&mut ranges, |(_, range)| range.start());
        ranges
            .into_iter()
            .map(|(index, one)| {
                let path = [message.path(), &[EXTENSION_RANGE, index as i32]].concat();
                let options =
                    self.range_options.get(&path).map(|options| self.options(options)).transpose()?;
                Ok(format!(
                    "extensions {}{};\n",
                    range(one.start(), one.end() - 1, FIELD_NUMBER_MAX),
                    bracketed(&options.unwrap_or_default())
                ))
            })
            .collect()
    }

    fn enumeration(&self, descriptor: &EnumDescriptor) -> Result<String, Error> {
        let proto = descriptor.enum_descriptor_proto();
        let mut body = Body::default();
        let ranges = proto.reserved_range.iter().map(|range| (range.start(), range.end()));
        self.reserved(&mut body, ranges.collect(), i32::MAX, &proto.reserved_name)?;
        self.option_statements(&mut body, &descriptor.options())?;
        let mut values: Vec<_> =
            proto.value.iter().filter_map(|value| descriptor.get_value_by_name(value.name())).collect();
        // The first value is the default.
        self.sort(&mut values[1..], |value| value.number());
        for value in values {
            let options = bracketed(&self.options(&value.options())?);
            body.push(Section::Options, &format!("{} = {}{options};\n", value.name(), value.number()))?;
        }
        Ok(format!("enum {} {}", descriptor.name(), body.braced()))
    }

    fn service(
        &self,
        service: &ServiceDescriptor,
        written: &ServiceDescriptorProto,
    ) -> Result<String, Error> {
        let mut body = Body::default();
        self.option_statements(&mut body, &service.options())?;
        for (method, written) in service.methods().zip(&written.method) {
            let proto = if self.keeps_names { written } else { method.method_descriptor_proto() };
            let side = |is_stream, name| format!("({}{name})", if is_stream { "stream " } else { "" });
            let (input, output) = (
                side(proto.client_streaming(), proto.input_type()),
                side(proto.server_streaming(), proto.output_type()),
            );
            let mut options = Body::default();
            self.option_statements(&mut options, &method.options())?;
            let end = if options.text.is_empty() { ";\n".into() } else { format!(" {}", options.braced()) };
            body.push(Section::Fields, &format!("rpc {} {input} returns {output}{end}", method.name()))?;
        }
        Ok(format!("service {} {}", service.name(), body.braced()))
    }

    fn reserved(
        &self,
        body: &mut Body,
        mut ranges: Vec<(i32, i32)>,
        max: i32,
        names: &[String],
    ) -> Result<(), Error> {
        let mut names: Vec<_> = names.iter().map(|name| quoted(name)).collect();
        if self.is_normalized {
            names.sort();
            ranges.sort_unstable();
            ranges.dedup_by(|next, previous| {
                let is_adjacent = next.0 - 1 == previous.1;
                if is_adjacent {
                    previous.1 = next.1;
                }
                is_adjacent
            });
        }
        let mut all = ranges.into_iter().map(|(start, end)| range(start, end, max)).chain(names);
        all.try_for_each(|one| body.push(Section::Reserved, &format!("reserved {one};\n")))
    }

    fn option_statements(&self, body: &mut Body, options: &DynamicMessage) -> Result<(), Error> {
        self.options(options)?
            .iter()
            .try_for_each(|option| body.push(Section::Options, &format!("option {option};\n")))
    }

    fn options(&self, options: &DynamicMessage) -> Result<Vec<String>, Error> {
        let is_shadowed =
            &|name: &str| name.split('.').next().is_some_and(|first| self.inner_names.contains(first));
        let mut printer = OptionPrinter { is_shadowed, name_bytes: self.option_bytes.get() };
        let mut entries = printer.entries(options, false)?;
        self.option_bytes.set(printer.name_bytes);
        self.sort(&mut entries, |entry| entry.split(' ').next().map(str::to_owned));
        Ok(entries)
    }

    /// A stable sort, in the normalised form only.
    fn sort<T, K: Ord>(&self, items: &mut [T], key: impl FnMut(&T) -> K) {
        if self.is_normalized {
            items.sort_by_cached_key(key);
        }
    }
}

/// An empty line separates statements of different sections.
#[derive(Clone, Copy, PartialEq)]
enum Section {
    Header,
    Imports,
    Reserved,
    Options,
    Fields,
    Oneofs,
    Ranges,
    Types,
    Extends,
    Services,
}

#[derive(Default)]
struct Body {
    text: String,
    section: Option<Section>,
}

impl Body {
    fn push(&mut self, section: Section, statements: &str) -> Result<(), Error> {
        if !statements.is_empty() && self.section.replace(section).is_some_and(|previous| previous != section)
        {
            self.text.push('\n');
        }
        self.text.push_str(statements);
        if self.text.len() > SCHEMA_BYTES_MAX { Err(too_large()) } else { Ok(()) }
    }

    fn braced(&self) -> String {
        if self.text.is_empty() { "{}\n".into() } else { format!("{{\n{}}}\n", indent(&self.text)) }
    }
}

fn indent(text: &str) -> String {
    text.split_inclusive('\n').flat_map(|line| [if line == "\n" { "" } else { "  " }, line]).collect()
}

fn range(start: i32, end: i32, max: i32) -> String {
    if start == end {
        start.to_string()
    } else if end >= max {
        format!("{start} to max")
    } else {
        format!("{start} to {end}")
    }
}

fn inner_names(linked: &LinkedFile) -> BTreeSet<String> {
    let pool = linked.descriptor.parent_pool();
    let mut names = BTreeSet::new();
    let mut add = |name: &str| names.extend(name.split('.').skip(1).map(str::to_owned));
    if pool.all_extensions().len() > 0 {
        pool.files().for_each(|one| add(one.package_name()));
        pool.all_messages().for_each(|one| add(one.full_name()));
        pool.all_enums().for_each(|one| add(one.full_name()));
        pool.all_extensions().for_each(|one| add(one.full_name()));
        pool.services().for_each(|one| add(one.full_name()));
        linked.messages().for_each(|one| one.fields().for_each(|field| add(field.full_name())));
    }
    names
}

/// The options of extension ranges by their path. The library has no accessor for them.
fn range_options(linked: &LinkedFile) -> Result<BTreeMap<Vec<i32>, DynamicMessage>, Error> {
    let mut found = BTreeMap::new();
    if linked
        .messages()
        .all(|one| one.descriptor_proto().extension_range.iter().all(|range| range.options.is_none()))
    {
        return Ok(found);
    }
    let pools = [linked.descriptor.parent_pool(), &DescriptorPool::global()];
    let options = pools
        .iter()
        .find_map(|pool| pool.get_message_by_name("google.protobuf.ExtensionRangeOptions"))
        .expect("the library has descriptor.proto");
    let encoded = linked.descriptor.encode_to_vec();
    let mut pending: Vec<_> = children(&encoded, &[], MESSAGE_TYPE);
    while let Some((path, message)) = pending.pop() {
        pending.extend(children(message, &path, NESTED_TYPE));
        for (path, range) in children(message, &path, EXTENSION_RANGE) {
            if let Some((_, bytes)) = children(range, &[], RANGE_OPTIONS).pop() {
                found.insert(path, DynamicMessage::decode(options.clone(), bytes).map_err(Error::new)?);
            }
        }
    }
    Ok(found)
}

fn children<'a>(mut encoded: &'a [u8], path: &[i32], number: i32) -> Vec<(Vec<i32>, &'a [u8])> {
    let fields = std::iter::from_fn(|| wire::take_field(&mut encoded, 0).ok())
        .filter(|field| field.number == number as u32);
    fields.zip(0..).map(|(field, index)| ([path, &[number, index]].concat(), field.value.bytes)).collect()
}
