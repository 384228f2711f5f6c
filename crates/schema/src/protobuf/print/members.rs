//! The fields and types of a message or file.
//!
//! A map or a group declares a message where it stands. So a message that precedes it is printed before it, to keep its index.

use std::collections::BTreeMap;

use prost_reflect::{
    DynamicMessage, EnumDescriptor, ExtensionDescriptor, FileDescriptor, MessageDescriptor, OneofDescriptor,
    Value,
};
use prost_types::{
    DescriptorProto, FieldDescriptorProto, FileDescriptorProto,
    field_descriptor_proto::{Label, Type},
};

use super::{
    Body, Printer, Section,
    options::{bracketed, constant, quoted},
};
use crate::format::Error;

/// What a file or a message declares.
#[derive(Default)]
pub(super) struct Scope<'a> {
    fields: Vec<FieldDeclaration<'a>>,
    oneofs: Vec<OneofDescriptor>,
    extension_ranges: String,
    messages: Vec<(MessageDescriptor, &'a DescriptorProto)>,
    enums: Vec<EnumDescriptor>,
}

/// A field or an extension.
struct FieldDeclaration<'a> {
    resolved: FieldDescriptorProto,
    written: &'a FieldDescriptorProto,
    options: DynamicMessage,
    default: Value,
    /// The index of the map entry or group that it declares.
    declares: Option<usize>,
}

struct Statement {
    section: Section,
    text: String,
    /// The indexes of the messages that it declares.
    declares: Vec<usize>,
}

impl<'a> Scope<'a> {
    pub(super) fn of_file(file: &FileDescriptor, written: &'a FileDescriptorProto) -> Self {
        Self {
            fields: file.extensions().zip(&written.extension).map(extension).collect(),
            messages: file.messages().zip(&written.message_type).collect(),
            enums: file.enums().collect(),
            ..Self::default()
        }
    }

    pub(super) fn of_message(
        message: &MessageDescriptor,
        written: &'a DescriptorProto,
        extension_ranges: String,
    ) -> Self {
        let fields = written.field.iter().filter_map(|written| {
            let field = message.get_field(written.number() as u32)?;
            Some(FieldDeclaration {
                resolved: field.field_descriptor_proto().clone(),
                written,
                options: field.options(),
                default: Value::default_value_for_field(&field),
                declares: None,
            })
        });
        Self {
            fields: fields.chain(message.child_extensions().zip(&written.extension).map(extension)).collect(),
            oneofs: message.oneofs().collect(),
            extension_ranges,
            messages: message.child_messages().zip(&written.nested_type).collect(),
            enums: message.child_enums().collect(),
        }
    }

    fn find_maps_and_groups(&mut self) -> Result<(), Error> {
        let mut unclaimed: BTreeMap<_, _> =
            self.messages.iter().enumerate().map(|(index, (one, _))| (one.full_name(), index)).collect();
        let last_message = self.messages.iter().rposition(|(one, _)| !one.is_map_entry());
        for field in &mut self.fields {
            let proto = &field.resolved;
            let type_name = proto.type_name().trim_start_matches('.');
            field.declares = unclaimed.get(type_name).copied().filter(|index| {
                let (message, written) = &self.messages[*index];
                if proto.r#type() == Type::Group {
                    return message.name().to_lowercase() == proto.name() && !message.is_map_entry();
                }
                // An entry that is written out stays so if a client that counts the messages in the text would notice.
                let is_counted = Some(*index) < last_message
                    && written.options.as_ref().is_some_and(|options| !options.map_entry());
                message.is_map_entry()
                    && !is_counted
                    && proto.label() == Label::Repeated
                    && proto.extendee.is_none()
                    && message.name() == camel_case(&format!("_{}_entry", proto.name()))
                    && message.options().fields().count() + message.options().extensions().count() == 1
                    && written.field.iter().all(|one| one.options.is_none() && one.default_value.is_none())
            });
            if field.declares.is_some() {
                unclaimed.remove(type_name);
            } else if proto.r#type() == Type::Group {
                return Err(Error::new(format!(
                    "the group '{}' does not have a message of its own name",
                    proto.name()
                )));
            }
        }
        Ok(())
    }
}

impl Printer {
    pub(super) fn members(&self, body: &mut Body, mut scope: Scope<'_>) -> Result<(), Error> {
        scope.find_maps_and_groups()?;
        let mut statements = self.field_statements(&scope)?;
        let plain = |section, text| Statement { section, text, declares: Vec::new() };
        statements.push(plain(Section::Ranges, std::mem::take(&mut scope.extension_ranges)));
        let implied: BTreeMap<_, _> =
            scope.fields.iter().filter_map(|field| Some((field.declares?, field))).collect();
        for (index, (message, written)) in
            scope.messages.iter().enumerate().filter(|(index, _)| !implied.contains_key(index))
        {
            let text = format!("message {} {}", message.name(), self.message_body(message, written)?);
            statements.push(Statement { section: Section::Types, text, declares: vec![index] });
        }
        self.sort(&mut scope.enums, |one| one.name().to_owned());
        for one in &scope.enums {
            statements.push(plain(Section::Types, self.enumeration(one)?));
        }
        let mut extensions: Vec<_> =
            scope.fields.iter().filter(|field| field.resolved.extendee.is_some()).collect();
        self.sort(&mut extensions, |field| (field.resolved.extendee.clone(), field.resolved.number));
        for run in extensions.chunk_by(|a, b| {
            a.resolved.extendee == b.resolved.extendee && a.declares.or(b.declares).is_none()
        }) {
            statements.push(self.block(
                Section::Extends,
                &format!("extend {}", self.spelling(run[0]).extendee()),
                Body::default(),
                run,
                &scope,
            )?);
        }

        // Each message with the statement that declares it. Neighbouring maps can swap without moving another message.
        let mut order: Vec<_> = statements
            .iter()
            .enumerate()
            .flat_map(|(at, one)| one.declares.iter().map(move |index| (*index, at)))
            .collect();
        order.sort_unstable();
        let is_map =
            |index| implied.get(&index).is_some_and(|field| field.resolved.r#type() == Type::Message);
        for run in order.chunk_by_mut(|a, b| is_map(a.0) && is_map(b.0)) {
            run.sort_by_key(|(_, at)| *at);
        }
        let mut order = order.into_iter().map(|(_, at)| at);
        let mut statements: Vec<_> = statements.into_iter().map(Some).collect();
        for at in 0..statements.len() {
            while let Some(waiting) = &statements[at] {
                let next = if waiting.declares.is_empty() || !self.keeps_indexes {
                    at
                } else {
                    order.next().unwrap_or(at)
                };
                if let Some(statement) = statements[next].take() {
                    body.push(statement.section, &statement.text)?;
                }
            }
        }
        Ok(())
    }

    fn field_statements(&self, scope: &Scope<'_>) -> Result<Vec<Statement>, Error> {
        let mut fields = Vec::new();
        let mut oneofs: Vec<_> = scope.oneofs.iter().map(|oneof| (oneof, Vec::new())).collect();
        for field in scope.fields.iter().filter(|field| field.resolved.extendee.is_none()) {
            match field.resolved.oneof_index {
                Some(index) if !field.resolved.proto3_optional() => oneofs[index as usize].1.push(field),
                _ => fields.push(field),
            }
        }
        self.sort(&mut fields, |field| field.resolved.number);
        self.sort(&mut oneofs, |(_, fields)| fields.iter().map(|field| field.resolved.number).min());
        let mut statements = Vec::new();
        for field in fields {
            statements.push(Statement {
                section: Section::Fields,
                text: self.field(field, scope)?,
                declares: field.declares.into_iter().collect(),
            });
        }
        for (oneof, mut fields) in oneofs.into_iter().filter(|(_, fields)| !fields.is_empty()) {
            self.sort(&mut fields, |field| (field.declares, field.resolved.number));
            let mut body = Body::default();
            self.option_statements(&mut body, &oneof.options())?;
            statements.push(self.block(
                Section::Oneofs,
                &format!("oneof {}", oneof.name()),
                body,
                &fields,
                scope,
            )?);
        }
        Ok(statements)
    }

    fn block(
        &self,
        section: Section,
        head: &str,
        mut body: Body,
        fields: &[&FieldDeclaration<'_>],
        scope: &Scope<'_>,
    ) -> Result<Statement, Error> {
        for field in fields {
            body.push(Section::Fields, &self.field(field, scope)?)?;
        }
        Ok(Statement {
            section,
            text: format!("{head} {}", body.braced()),
            declares: fields.iter().filter_map(|field| field.declares).collect(),
        })
    }

    fn field(&self, field: &FieldDeclaration<'_>, scope: &Scope<'_>) -> Result<String, Error> {
        let proto = &field.resolved;
        let mut options = self.options(&field.options)?;
        if let Some(text) = &proto.default_value {
            options.push(format!(
                "default = {}",
                if proto.r#type() == Type::Enum { text.clone() } else { constant(&field.default) }
            ));
        }
        if proto.json_name() != camel_case(proto.name()) && proto.extendee.is_none() {
            options.push(format!("json_name = {}", quoted(proto.json_name())));
        }
        let label = match proto.label() {
            Label::Repeated => "repeated ",
            Label::Required => "required ",
            Label::Optional if proto.proto3_optional() || !self.is_proto3 && proto.oneof_index.is_none() => {
                "optional "
            }
            Label::Optional => "",
        };
        let (name, tail) = (proto.name(), format!("= {}{}", proto.number(), bracketed(&options)));
        Ok(match field.declares.map(|index| &scope.messages[index]) {
            None => format!("{label}{} {name} {tail};\n", type_name(self.spelling(field))),
            Some((entry, written)) if entry.is_map_entry() => {
                let pair = if self.keeps_names { &written.field } else { &entry.descriptor_proto().field };
                format!("map<{}, {}> {name} {tail};\n", type_name(&pair[0]), type_name(&pair[1]))
            }
            Some((group, written)) => {
                format!("{label}group {} {tail} {}", group.name(), self.message_body(group, written)?)
            }
        })
    }

    fn spelling<'a>(&self, field: &'a FieldDeclaration<'_>) -> &'a FieldDescriptorProto {
        if self.keeps_names { field.written } else { &field.resolved }
    }
}

fn extension((field, written): (ExtensionDescriptor, &FieldDescriptorProto)) -> FieldDeclaration<'_> {
    FieldDeclaration {
        resolved: field.field_descriptor_proto().clone(),
        written,
        options: field.options(),
        default: Value::default_value_for_extension(&field),
        declares: None,
    }
}

pub(crate) fn type_name(field: &FieldDescriptorProto) -> String {
    match field.type_name() {
        "" => field.r#type().as_str_name().trim_start_matches("TYPE_").to_lowercase(),
        name => name.into(),
    }
}

/// A field's default JSON name.
pub(crate) fn camel_case(name: &str) -> String {
    let pairs = [' '].into_iter().chain(name.chars()).zip(name.chars()).filter(|(_, one)| *one != '_');
    pairs.map(|(previous, one)| if previous == '_' { one.to_ascii_uppercase() } else { one }).collect()
}
