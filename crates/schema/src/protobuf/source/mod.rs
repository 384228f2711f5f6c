//! Reads a schema and its imports into a descriptor pool.

mod builtin;
mod check;
mod editions;
mod rewrite;
mod scan;

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine;
use prost::Message;
use prost_reflect::{DescriptorPool, FileDescriptor, MessageDescriptor};
use prost_types::{DescriptorProto, FileDescriptorProto};

pub(crate) use self::{check::REQUIRED_FIELDS_MAX, scan::scan};
use crate::{
    format::{Error, Source},
    protobuf::{BASE64, wire},
};

/// The file name that clients expect of a schema.
const ROOT: &str = "default";
/// The library searches all source locations for each error and option, so only small files get line numbers.
const LOCATIONS_MAX: usize = 5_000;

/// A file whose names and options are resolved.
pub(crate) struct LinkedFile {
    pub descriptor: FileDescriptor,
    /// The same file with its imports and type names as they were written.
    pub written: FileDescriptorProto,
    pub is_from_descriptor: bool,
    /// The names of the proto3 files. The pool has some of them as proto2: see [`has_similar_fields`].
    pub proto3_files: BTreeSet<String>,
    pub is_edition: bool,
    /// The options that the file's text has, and its descriptor lacks.
    pub removed_options: Vec<String>,
}

/// How to read a schema's files.
#[derive(Clone, Copy)]
pub(crate) struct Inputs<'a> {
    /// A program has one version of each file. Of several with one name, the first is used.
    pub references: &'a [Source<'a>],
    /// Without custom options, and with an empty file for each missing import.
    pub is_lenient: bool,
}

impl LinkedFile {
    /// The file's messages at every level, without map entries.
    pub(crate) fn messages(&self) -> impl Iterator<Item = MessageDescriptor> {
        self.descriptor
            .parent_pool()
            .all_messages()
            .filter(|one| one.parent_file() == self.descriptor && !one.is_map_entry())
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let header = FileDescriptorProto {
            name: Some(ROOT.into()),
            dependency: self.written.dependency.clone(),
            public_dependency: self.written.public_dependency.clone(),
            weak_dependency: self.written.weak_dependency.clone(),
            syntax: self.written.syntax.clone(),
            ..Default::default()
        };
        with_header(&self.descriptor.encode_to_vec(), &header)
    }
}

pub(crate) fn link(text: &str, inputs: Inputs<'_>) -> Result<LinkedFile, Error> {
    let mut linker = Linker::default();
    let mut current = ParsedFile::read(ROOT, text, inputs.is_lenient)?;
    let mut importers: Vec<ParsedFile> = Vec::new();
    loop {
        if let Some(name) =
            current.proto.dependency.iter().find(|name| !linker.exports.contains_key(*name)).cloned()
        {
            importers.push(current);
            if importers.iter().any(|file| file.name == name) {
                return Err(Error::new(format!("'{name}' imports itself, directly or through other files")));
            }
            current = ParsedFile::import(&name, inputs).map_err(|error| in_import(&name, &error))?;
        } else if let Some(importer) = importers.pop() {
            linker.add(&mut current).map_err(|error| in_import(&current.name, &error))?;
            current = importer;
        } else {
            linker.add(&mut current)?;
            check::linked(&linker.pool)?;
            let descriptor = linker.pool.get_file_by_name(ROOT).expect("the file was just added");
            return Ok(LinkedFile {
                descriptor,
                written: current.proto,
                proto3_files: linker.proto3_files,
                is_from_descriptor: current.is_from_descriptor,
                is_edition: current.is_edition,
                removed_options: current.removed_options,
            });
        }
    }
}

#[derive(Default)]
struct ParsedFile {
    name: String,
    proto: FileDescriptorProto,
    /// A descriptor as it was sent, because `proto` lacks its custom options.
    encoded: Option<Vec<u8>>,
    is_from_descriptor: bool,
    is_edition: bool,
    removed_options: Vec<String>,
}

impl ParsedFile {
    fn import(name: &str, inputs: Inputs<'_>) -> Result<Self, Error> {
        if let Some(reference) = inputs.references.iter().find(|one| one.name == name) {
            Self::read(name, reference.text, inputs.is_lenient)
        } else if let Some(text) = builtin::text(name) {
            Self::read(name, &text, false)
        } else if let Some(file) = DescriptorPool::global().get_file_by_name(name) {
            Ok(Self { name: name.into(), proto: file.file_descriptor_proto().clone(), ..Self::default() })
        } else if inputs.is_lenient {
            Ok(Self { name: name.into(), ..Self::default() })
        } else {
            Err(Error::new(
                "the schema has no reference with this name; register the file and add a reference to it",
            ))
        }
    }

    fn read(name: &str, text: &str, is_lenient: bool) -> Result<Self, Error> {
        let text = text.trim_start_matches('\u{feff}');
        if text.trim().is_empty() {
            return Err(Error::new("the schema is empty"));
        }
        let mut file = Self { name: name.into(), ..Self::default() };
        if is_descriptor(text) {
            file.read_descriptor(text, is_lenient)?;
        } else {
            file.read_text(scan(text)?, is_lenient)?;
        }
        file.proto.syntax.take_if(|syntax| matches!(syntax.as_str(), "" | "proto2"));
        check::file(&file.proto, file.is_from_descriptor)?;
        Ok(file)
    }

    fn read_descriptor(&mut self, text: &str, is_lenient: bool) -> Result<(), Error> {
        let invalid = || Error::new("the schema is neither .proto text nor a FileDescriptorProto in base64");
        let bytes = BASE64.decode(text.trim().replace(['\r', '\n'], "")).map_err(|_| invalid())?;
        let proto = FileDescriptorProto::decode(&bytes[..]).ok().filter(|proto| proto.encoded_len() > 0);
        self.proto = FileDescriptorProto { source_code_info: None, ..proto.ok_or_else(invalid)? };
        (self.is_from_descriptor, self.is_edition) = (true, self.proto.syntax() == "editions");
        if self.is_edition {
            editions::lower_descriptor(&mut self.proto, &bytes)?;
        } else if !is_lenient {
            self.encoded = Some(bytes);
        }
        Ok(())
    }

    fn read_text(&mut self, mut text: String, is_lenient: bool) -> Result<(), Error> {
        let edition = rewrite::edition(&text).map(str::to_owned);
        let rewrites: [(_, fn(&str) -> _); 2] =
            [(is_lenient, rewrite::without_custom_options), (edition.is_some(), rewrite::edition_as_proto3)];
        for (_, rewrite) in rewrites.into_iter().filter(|(applies, _)| *applies) {
            let rewritten = rewrite(&text);
            text = rewritten.text;
            self.removed_options.extend(rewritten.removed);
        }
        (self.proto, self.is_edition) = (parse(&text)?, edition.is_some());
        edition.map_or(Ok(()), |edition| editions::lower_text(&mut self.proto, &edition))
    }
}

#[derive(Default)]
struct Linker {
    pool: DescriptorPool,
    proto3_files: BTreeSet<String>,
    /// For each file in the pool, the files that importing it makes visible.
    exports: BTreeMap<String, BTreeSet<usize>>,
}

impl Linker {
    /// Public imports become plain ones here: the library misses a chain of them, and takes exponential time on a mesh.
    fn add(&mut self, file: &mut ParsedFile) -> Result<(), Error> {
        let locations =
            file.proto.source_code_info.take().filter(|info| info.location.len() <= LOCATIONS_MAX);
        let imports = &file.proto.dependency;
        let visible: BTreeSet<_> = imports.iter().flat_map(|name| &self.exports[name]).collect();
        let mut header = FileDescriptorProto {
            name: Some(file.name.clone()),
            dependency: self
                .pool
                .files()
                .enumerate()
                .filter(|(index, _)| visible.contains(index))
                .map(|(_, one)| one.name().into())
                .collect(),
            syntax: file
                .proto
                .syntax
                .clone()
                .filter(|_| !file.proto.message_type.iter().any(has_similar_fields)),
            ..Default::default()
        };
        let public =
            file.proto.public_dependency.iter().flat_map(|index| &self.exports[&imports[*index as usize]]);
        let exports = public.copied().chain([self.exports.len()]).collect();
        self.exports.insert(file.name.clone(), exports);
        if file.proto.syntax.is_some() {
            self.proto3_files.insert(file.name.clone());
        }

        let body = file.encoded.clone().unwrap_or_else(|| file.proto.encode_to_vec());
        let Err(mut error) = self.pool.decode_file_descriptor_proto(&with_header(&body, &header)[..]) else {
            return check::extension_count(&self.pool);
        };
        if locations.is_some() {
            header.source_code_info = locations;
            // A pool is not reliable after an error.
            let retry = DescriptorPool::decode(&self.pool.encode_to_vec()[..])
                .and_then(|mut pool| pool.decode_file_descriptor_proto(&with_header(&body, &header)[..]));
            error = retry.err().unwrap_or(error);
        }
        let line = error.line().map(|line| format!("line {}: ", line + 1)).unwrap_or_default();
        let cause = std::error::Error::source(&error).map(|cause| format!(": {cause}")).unwrap_or_default();
        Err(Error::new(format!("{line}{:.500}{cause:.200}", error.to_string())))
    }
}

/// Every statement of the language has a character that base64 lacks.
pub(crate) fn is_descriptor(text: &str) -> bool {
    text.trim().bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+/=\r\n".contains(&byte))
}

fn parse(text: &str) -> Result<FileDescriptorProto, Error> {
    let mut proto: FileDescriptorProto = protox::file::File::from_source(ROOT, text)
        .map_err(|error| {
            // Only the debug form has the position.
            let located = format!("{error:?}");
            let line = located.split(':').take(2).find_map(|part| part.parse::<usize>().ok());
            Error::new(format!(
                "{}{:.500}",
                line.map(|line| format!("line {line}: ")).unwrap_or_default(),
                error.to_string()
            ))
        })?
        .into();
    // Generated schemas can use Confluent's options without importing them.
    let uses_meta = ["file", "message", "field", "enum", "enum_value"]
        .iter()
        .any(|kind| text.contains(&format!("(confluent.{kind}_meta)")));
    if uses_meta
        && proto.package() != "confluent"
        && !proto.dependency.iter().any(|name| name.ends_with("meta.proto"))
    {
        proto.dependency.push("confluent/meta.proto".into());
    }
    Ok(proto)
}

/// A descriptor with the name, imports, syntax and source locations of `header`, and the declarations of `encoded`.
fn with_header(mut encoded: &[u8], header: &FileDescriptorProto) -> Vec<u8> {
    let mut out = header.encode_to_vec();
    while let Ok(field) = wire::take_field(&mut encoded, 0) {
        // The package, messages, enums, services, extensions and options.
        if matches!(field.number, 2 | 4..=8) {
            out.extend(field.encoded);
        }
    }
    out
}

/// `protoc` accepts fields such as `id` and `_id` in one message. The library does so only in proto2.
fn has_similar_fields(message: &DescriptorProto) -> bool {
    let mut names = BTreeSet::new();
    message.field.iter().any(|field| !names.insert(field.name().replace('_', "").to_lowercase()))
        || message.nested_type.iter().any(has_similar_fields)
}

fn in_import(name: &str, error: &Error) -> Error {
    Error::new(format!("cannot import '{name:.200}': {error}"))
}
