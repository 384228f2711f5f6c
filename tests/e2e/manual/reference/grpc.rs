//! `grpc.md`, from the descriptors of the public packages and their comments.

use anyhow::{Result, ensure};
use prost::Message as _;
use prost_types::field_descriptor_proto::Label;
use prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto, FileDescriptorSet,
};

use super::{Markdown, escaped, link};

const INTRODUCTION: &str = "\
The API consists of the packages `semel.v1`, `semel.jobs.v1` for `JobService`, `semel.diagnosis.v1` for `DiagnosisService`, `semel.keys.v1` for `KeyService`, `semel.mirror.v1` for `MirrorService`, `semel.reassign.v1` for `AutoReassignService`, `semel.storage.v1` for `StorageService`, `semel.waves.v1` for `WaveService`, and `semel.recovery.v1` for `RecoveryService`.
Nodes also describe them by gRPC reflection. The coordinators serve the services whose names begin
with `Transaction` or `Group`, and brokers serve the others. A failed call's status has an [Error](#error) as its detail.
[Clients](../getting-started/clients.md#grpc) has examples.";

/// Enums whose values are Kafka's and need no comment.
const SELF_EXPLAINING: [&str; 2] = ["ErrorCode", "Compression"];

// A comment is found by a path of field numbers of `descriptor.proto`, each followed by an index.
const FILE_MESSAGE: i32 = 4;
const FILE_ENUM: i32 = 5;
const FILE_SERVICE: i32 = 6;
const MESSAGE_NESTED: i32 = 3;
const MESSAGE_ENUM: i32 = 4;
const MESSAGE_ONEOF: i32 = 8;
/// A message's field, an enum's value, or a service's method.
const MEMBER: i32 = 2;

#[test]
fn is_current_and_everything_has_a_comment() -> Result<()> {
    let mut files = FileDescriptorSet::decode(semel_proto::DESCRIPTORS)?.file;
    files.retain(|file| {
        [
            "semel.v1",
            "semel.diagnosis.v1",
            "semel.jobs.v1",
            "semel.keys.v1",
            "semel.mirror.v1",
            "semel.reassign.v1",
            "semel.recovery.v1",
            "semel.storage.v1",
            "semel.waves.v1",
        ]
        .contains(&file.package())
    });
    files.sort_by_key(|file| (file.service.is_empty(), file.name.clone()));
    let (mut page, mut bare) = (Markdown::new("gRPC reference", INTRODUCTION), Vec::new());
    let services = files.iter().flat_map(|file| &file.service);
    page.paragraph(&services.map(|service| link(service.name())).collect::<Vec<_>>().join(" · "));
    for file in &files {
        Writer { file, page: &mut page, bare: &mut bare }.services();
    }
    for file in &files {
        page.heading(2, &format!("Types of {}", file.name().rsplit('/').next().unwrap_or_default()));
        let mut writer = Writer { file, page: &mut page, bare: &mut bare };
        for (path, message) in children(&[], FILE_MESSAGE, &file.message_type) {
            writer.message(&path, short_name(&format!(".{}.{}", file.package(), message.name())), message);
        }
        for (path, enumeration) in children(&[], FILE_ENUM, &file.enum_type) {
            writer.enumeration(&path, enumeration.name(), enumeration);
        }
    }
    ensure!(bare.is_empty(), "these lack a comment in proto/semel/v1: {bare:#?}");
    page.check("grpc.md");
    Ok(())
}

fn children<'a, T>(parent: &[i32], field: i32, items: &'a [T]) -> Vec<(Vec<i32>, &'a T)> {
    (0..).zip(items).map(|(index, item)| ([parent, &[field, index]].concat(), item)).collect()
}

/// A type's name without its package, unless another package has that name too.
fn short_name(full: &str) -> &str {
    match full {
        ".semel.jobs.v1.Ack" => "jobs.Ack",
        _ => full.split_once(".v1.").map_or(full, |(_, name)| name),
    }
}

fn type_link(name: &str) -> String {
    link(short_name(name))
}

fn type_of(field: &FieldDescriptorProto) -> String {
    match &field.type_name {
        Some(name) => type_link(name),
        None => field.r#type().as_str_name().trim_start_matches("TYPE_").to_lowercase(),
    }
}

fn is_map_entry(message: &DescriptorProto) -> bool {
    message.options.as_ref().is_some_and(|options| options.map_entry())
}

struct Writer<'a> {
    file: &'a FileDescriptorProto,
    page: &'a mut Markdown,
    /// The names of items that need a comment and have none.
    bare: &'a mut Vec<String>,
}

impl Writer<'_> {
    fn comment(&self, path: &[i32]) -> String {
        let mut locations = self.file.source_code_info.iter().flat_map(|info| &info.location);
        let text =
            locations.find(|location| location.path == path).map_or("", |found| found.leading_comments());
        escaped(&text.split_whitespace().collect::<Vec<_>>().join(" "))
    }

    fn needed_comment(&mut self, path: &[i32], name: &str) -> String {
        let comment = self.comment(path);
        if comment.is_empty() {
            self.bare.push(name.to_owned());
        }
        comment
    }

    fn services(&mut self) {
        for (path, service) in children(&[], FILE_SERVICE, &self.file.service) {
            let comment = self.needed_comment(&path, service.name());
            self.page.heading(2, service.name());
            self.page.paragraph(&comment);
            let stream = |is_stream| if is_stream { "stream of " } else { "" };
            let rows = children(&path, MEMBER, &service.method).into_iter().map(|(path, method)| {
                [
                    format!("`{}`", method.name()),
                    format!("{}{}", stream(method.client_streaming()), type_link(method.input_type())),
                    format!("{}{}", stream(method.server_streaming()), type_link(method.output_type())),
                    self.needed_comment(&path, method.name()),
                ]
            });
            let rows: Vec<_> = rows.collect();
            self.page.table(["Call", "Request", "Response", "Description"], rows);
        }
    }

    fn message(&mut self, path: &[i32], name: &str, message: &DescriptorProto) {
        // The call's comment describes its request and response.
        let is_of_call = name.ends_with("Request") || name.ends_with("Response");
        let comment = if is_of_call { self.comment(path) } else { self.needed_comment(path, name) };
        self.page.heading(3, name);
        self.page.paragraph(&comment);
        if message.field.is_empty() {
            self.page.paragraph("No fields.");
        }
        let rows = children(path, MEMBER, &message.field).into_iter().map(|(path, field)| {
            let comment = self.needed_comment(&path, &format!("{name}.{}", field.name()));
            [format!("`{}`", field.name()), field.number().to_string(), shape(message, field), comment]
        });
        let rows: Vec<_> = rows.collect();
        self.page.table(["Field", "Number", "Type", "Description"], rows);
        for (path, oneof) in children(path, MESSAGE_ONEOF, &message.oneof_decl) {
            let comment = self.comment(&path);
            if !comment.is_empty() {
                self.page.paragraph(&format!("`{}`: {comment}", oneof.name()));
            }
        }
        for (path, nested) in children(path, MESSAGE_NESTED, &message.nested_type) {
            if !is_map_entry(nested) {
                self.message(&path, &format!("{name}.{}", nested.name()), nested);
            }
        }
        for (path, nested) in children(path, MESSAGE_ENUM, &message.enum_type) {
            self.enumeration(&path, &format!("{name}.{}", nested.name()), nested);
        }
    }

    fn enumeration(&mut self, path: &[i32], name: &str, enumeration: &EnumDescriptorProto) {
        let comment = self.needed_comment(path, name);
        self.page.heading(3, name);
        self.page.paragraph(&comment);
        let rows = children(path, MEMBER, &enumeration.value).into_iter().map(|(path, value)| {
            let comment = match value.number() == 0 || SELF_EXPLAINING.contains(&name) {
                true => self.comment(&path),
                false => self.needed_comment(&path, value.name()),
            };
            [format!("`{}`", value.name()), value.number().to_string(), comment]
        });
        let rows: Vec<_> = rows.collect();
        self.page.table(["Value", "Number", "Description"], rows);
    }
}

/// A field's type with its cardinality, as in a `.proto` file.
fn shape(message: &DescriptorProto, field: &FieldDescriptorProto) -> String {
    let is_its_entry = |nested: &&DescriptorProto| {
        is_map_entry(nested) && field.type_name().ends_with(&format!(".{}", nested.name()))
    };
    let oneof = field.oneof_index.and_then(|index| message.oneof_decl.get(usize::try_from(index).ok()?));
    match (message.nested_type.iter().find(is_its_entry), oneof) {
        (Some(entry), _) => format!("map from {} to {}", type_of(&entry.field[0]), type_of(&entry.field[1])),
        _ if field.proto3_optional() => format!("optional {}", type_of(field)),
        (_, Some(oneof)) => format!("{}, one of `{}`", type_of(field), oneof.name()),
        _ if field.label() == Label::Repeated => format!("repeated {}", type_of(field)),
        _ => type_of(field),
    }
}
