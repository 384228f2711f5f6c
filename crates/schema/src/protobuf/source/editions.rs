//! Turns a file of an edition into the proto2 file that has the same records. The libraries know no editions.

use prost::Message;
use prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto, UninterpretedOption,
    field_descriptor_proto::{Label, Type},
};

use crate::format::Error;

/// The names of the editions, and their numbers in a descriptor.
const EDITIONS: [(&str, i32); 2] = [("2023", 1000), ("2024", 1001)];
const LEGACY_REQUIRED: i32 = 3;
const EXPANDED: i32 = 2;
const DELIMITED: i32 = 2;

// The parts of descriptor.proto that the library's copy lacks.

#[derive(Clone, Message)]
struct File {
    #[prost(message, repeated, tag = 4)]
    messages: Vec<MessageType>,
    #[prost(message, optional, tag = 8)]
    options: Option<Options>,
    #[prost(int32, tag = 14)]
    edition: i32,
}

#[derive(Clone, Message)]
struct MessageType {
    #[prost(message, repeated, tag = 2)]
    fields: Vec<Field>,
    #[prost(message, repeated, tag = 3)]
    nested: Vec<Self>,
}

#[derive(Clone, Message)]
struct Field {
    #[prost(message, optional, tag = 8)]
    options: Option<FieldOptions>,
}

#[derive(Clone, Message)]
struct Options {
    #[prost(message, optional, tag = 50)]
    features: Option<Features>,
}

#[derive(Clone, Message)]
struct FieldOptions {
    #[prost(message, optional, tag = 21)]
    features: Option<Features>,
}

/// The features that affect records. 0 is inherited.
#[derive(Clone, Copy, Message)]
struct Features {
    #[prost(int32, tag = 1)]
    field_presence: i32,
    #[prost(int32, tag = 3)]
    repeated_field_encoding: i32,
    #[prost(int32, tag = 5)]
    message_encoding: i32,
}

/// Takes the features out of a declaration's options, in which text has them.
macro_rules! take_features {
    ($declaration:expr, $inherited:expr) => {
        $declaration
            .options
            .as_mut()
            .map_or(Ok($inherited), |options| $inherited.take(&mut options.uninterpreted_option))
    };
}

pub(super) fn lower_text(file: &mut FileDescriptorProto, edition: &str) -> Result<(), Error> {
    if !EDITIONS.iter().any(|(name, _)| *name == edition) {
        return Err(Error::new(format!("the edition '{edition:.40}' is not supported: use 2023 or 2024")));
    }
    lower(file, &File::default())
}

pub(super) fn lower_descriptor(file: &mut FileDescriptorProto, encoded: &[u8]) -> Result<(), Error> {
    let features = File::decode(encoded).map_err(Error::new)?;
    if !EDITIONS.iter().any(|(_, number)| *number == features.edition) {
        return Err(Error::new("the descriptor's edition is not supported: use 2023 or 2024"));
    }
    lower(file, &features)
}

fn lower(file: &mut FileDescriptorProto, encoded: &File) -> Result<(), Error> {
    file.syntax = None;
    let own = encoded.options.as_ref().and_then(|options| options.features).unwrap_or_default();
    let features = take_features!(file, own)?;
    file.extension.iter_mut().try_for_each(|one| field(one, None, features))?;
    file.enum_type.iter_mut().try_for_each(enumeration)?;
    (file.message_type.iter_mut().enumerate())
        .try_for_each(|(index, one)| message(one, encoded.messages.get(index), features))
}

/// The decoder and the scanner bound the depth.
fn message(
    proto: &mut DescriptorProto,
    encoded: Option<&MessageType>,
    features: Features,
) -> Result<(), Error> {
    take_features!(proto, features)?;
    for (index, one) in proto.field.iter_mut().chain(&mut proto.extension).enumerate() {
        field(one, encoded.and_then(|encoded| encoded.fields.get(index)), features)?;
    }
    proto.enum_type.iter_mut().try_for_each(enumeration)?;
    for (index, one) in proto.nested_type.iter_mut().enumerate() {
        if !one.options.as_ref().is_some_and(|options| options.map_entry()) {
            message(one, encoded.and_then(|encoded| encoded.nested.get(index)), features)?;
        }
    }
    Ok(())
}

fn enumeration(proto: &mut EnumDescriptorProto) -> Result<(), Error> {
    take_features!(proto, Features::default()).map(drop)
}

fn field(
    proto: &mut FieldDescriptorProto,
    encoded: Option<&Field>,
    inherited: Features,
) -> Result<(), Error> {
    let own = encoded.and_then(|encoded| encoded.options.as_ref()?.features).unwrap_or_default();
    let features = take_features!(proto, own.or(inherited))?;
    let name = proto.name();
    if proto.proto3_optional() {
        return Err(Error::new(format!(
            "'{name:.100}' has the label 'optional', which editions do not have"
        )));
    }
    let is_named = !proto.type_name().is_empty();
    if features.message_encoding == DELIMITED && is_named {
        return Err(Error::new(format!(
            "'{name:.100}' has the message encoding DELIMITED, which is not supported"
        )));
    }
    // Text does not tell an enum from a message. Readers accept both encodings.
    let is_number = !is_named && !matches!(proto.r#type(), Type::String | Type::Bytes);
    if proto.label() != Label::Repeated {
        proto.set_label(if features.field_presence == LEGACY_REQUIRED {
            Label::Required
        } else {
            Label::Optional
        });
    } else if is_number && features.repeated_field_encoding != EXPANDED {
        proto.options.get_or_insert_default().packed = Some(true);
    }
    // Text loses its defaults before it is parsed, and both forms of a file must agree.
    proto.default_value = None;
    proto.options.take_if(|options| options.encoded_len() == 0);
    Ok(())
}

impl Features {
    fn or(self, other: Self) -> Self {
        let or = |own, other| if own == 0 { other } else { own };
        Self {
            field_presence: or(self.field_presence, other.field_presence),
            repeated_field_encoding: or(self.repeated_field_encoding, other.repeated_field_encoding),
            message_encoding: or(self.message_encoding, other.message_encoding),
        }
    }

    fn take(mut self, options: &mut Vec<UninterpretedOption>) -> Result<Self, Error> {
        let is_feature = |option: &mut UninterpretedOption| {
            option.name.first().is_some_and(|part| !part.is_extension && part.name_part == "features")
        };
        for option in options.extract_if(.., is_feature) {
            let Some(name) = option.name.get(1).map(|part| &*part.name_part) else {
                return Err(Error::new(
                    "set each feature by its own option, such as features.field_presence",
                ));
            };
            let (feature, values): (_, &[&str]) = match name {
                "field_presence" => (&mut self.field_presence, &["EXPLICIT", "IMPLICIT", "LEGACY_REQUIRED"]),
                "repeated_field_encoding" => (&mut self.repeated_field_encoding, &["PACKED", "EXPANDED"]),
                "message_encoding" => (&mut self.message_encoding, &["LENGTH_PREFIXED", "DELIMITED"]),
                _ => continue,
            };
            let number = values.iter().zip(1..).find(|(value, _)| **value == option.identifier_value());
            let unknown = || Error::new(format!("features.{name} must be one of {}", values.join(", ")));
            *feature = number.ok_or_else(unknown)?.1;
        }
        Ok(self)
    }
}
