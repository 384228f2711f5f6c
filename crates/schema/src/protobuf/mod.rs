//! Protobuf schemas: `.proto` text or descriptors, their compatibility, and their payloads.
//!
//! `source` checks and links the files, `print` writes them as text, and `payload` reads and writes records.
//! Records name a message by its position in the file, so no form of a schema reorders messages.

mod compatibility;
mod payload;
mod print;
mod shadowed;
mod source;
#[cfg(test)]
mod tests;
mod wire;

use std::{panic, sync::OnceLock};

use base64::{
    Engine, alphabet,
    engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig},
};

use crate::{
    format::{Error, Format, Incompatibility, Sides, Source},
    protobuf::{
        payload::Layouts,
        print::Form,
        shadowed::Shadowed,
        source::{Inputs, LinkedFile},
    },
};

const BASE64: GeneralPurpose = GeneralPurpose::new(
    &alphabet::STANDARD,
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

/// A `.proto` file with everything that it imports.
pub struct ProtobufSchema {
    file: LinkedFile,
    canonical: String,
    normalized: String,
    /// The text as it was given, if `file` does not say all that it says. It is then stored as it is.
    verbatim: Option<String>,
    /// Why it could be read only without its custom options or a missing import.
    flaw: Option<Error>,
    shadowed: Option<Shadowed>,
    layouts: OnceLock<Layouts>,
}

impl ProtobufSchema {
    /// The file as a `FileDescriptorProto` in base64.
    pub fn serialized(&self) -> String {
        BASE64.encode(self.file.encode())
    }

    /// Refuses options and imports that other registries store without resolving them.
    pub fn check_new(&self) -> Result<(), Error> {
        self.flaw.clone().map_or(Ok(()), Err)
    }

    /// The normalised identity with maps before nested messages.
    pub fn reprinted(&self) -> Option<String> {
        print::print(&self.file, Form::Reprinted).ok().map(|text| self.with_removed_options(&text))
    }

    /// The indexes of a message. `name` is its full name, or an end of it that only one message has.
    pub fn message_indexes(&self, name: &str) -> Result<Vec<u32>, Error> {
        let all: Vec<_> = self.file.messages().collect();
        let full = name.strip_prefix('.').unwrap_or(name);
        let suffix = format!(".{name}");
        let exact = all.iter().find(|one| one.full_name() == full).or_else(|| {
            all.iter().find(|one| one.full_name().strip_suffix(&suffix) == Some(one.package_name()))
        });
        let found = exact.map_or_else(
            || all.iter().filter(|one| one.full_name().ends_with(&suffix)).collect(),
            |one| vec![one],
        );
        let (problem, choices) = match found[..] {
            [one] => return Ok(one.path().iter().skip(1).step_by(2).map(|index| *index as u32).collect()),
            [] if all.is_empty() => return Err(Error::new("the schema has no messages")),
            [] => ("no message", all.iter().collect()),
            _ => ("several messages", found),
        };
        let names: Vec<_> = choices.iter().take(20).map(|one| one.full_name()).collect();
        Err(Error::new(format!(
            "the schema has {problem} named '{name:.100}'; choose from {}",
            names.join(", ")
        )))
    }

    /// The name of the message that [`Format::decode`] reads this payload as.
    pub fn message_name(&self, message: &[u32], payload: &[u8]) -> Option<String> {
        Some(self.layouts().of_payload(message, payload).ok()?.name().to_owned())
    }

    fn build(text: &str, inputs: Inputs<'_>) -> Result<Self, Error> {
        // The libraries expect a compiler's output. `source` refuses the input that is known to make them panic.
        panic::catch_unwind(|| Self::link(text, inputs))
            .unwrap_or_else(|_| Err(Error::new("the schema is not a valid Protobuf file")))
    }

    fn link(text: &str, inputs: Inputs<'_>) -> Result<Self, Error> {
        let mut file = source::link(text, inputs)?;
        let verbatim = (file.is_edition || inputs.is_lenient).then(|| text.to_owned());
        if file.is_from_descriptor {
            // A descriptor can say things that the language cannot, and it is the text that gets stored.
            let reread = source::link(&storable(&file, Form::Canonical)?, inputs).map_err(|error| {
                Error::new(format!("the descriptor is not that of a valid .proto file: {error}"))
            })?;
            let positions = |file: &LinkedFile| -> Vec<_> {
                file.messages().map(|one| (one.name().to_owned(), one.path().to_vec())).collect()
            };
            if positions(&file) != positions(&reread) {
                return Err(Error::new(
                    "no .proto file can declare its groups in the order of this descriptor",
                ));
            }
            file = LinkedFile { is_edition: file.is_edition, ..reread };
        }
        let (canonical, normalized) = (storable(&file, Form::Canonical)?, storable(&file, Form::Normalized)?);
        Ok(Self {
            file,
            canonical,
            normalized,
            verbatim,
            flaw: None,
            shadowed: None,
            layouts: OnceLock::new(),
        })
    }

    fn with_removed_options(&self, text: &str) -> String {
        text.to_owned() + &self.file.removed_options.join("\n")
    }

    fn layouts(&self) -> &Layouts {
        self.layouts.get_or_init(|| Layouts::new(&self.file))
    }
}

impl Format for ProtobufSchema {
    fn parse(text: &str, references: &[Source<'_>]) -> Result<Self, Error> {
        let nearest = Source::nearest_first(references, None);
        let nearest: Vec<_> = nearest.into_iter().map(|index| references[index]).collect();
        let inputs = Inputs { references: &nearest, is_lenient: false };
        let schema = Self::build(text, inputs).or_else(|flaw| {
            let schema =
                Self::build(text, Inputs { is_lenient: true, ..inputs }).map_err(|_| flaw.clone())?;
            Ok(Self { flaw: Some(flaw), ..schema })
        })?;
        Ok(Self { shadowed: Shadowed::find(text, references), ..schema })
    }

    fn canonical(&self) -> String {
        self.verbatim.as_ref().unwrap_or(&self.canonical).clone()
    }

    fn normalized(&self) -> String {
        self.verbatim.as_ref().unwrap_or(&self.normalized).clone()
    }

    fn identity(&self, normalize: bool) -> String {
        let may_have_options = || self.file.descriptor.parent_pool().all_extensions().len() > 0;
        match &self.verbatim {
            // Its custom options are not in `file`.
            Some(text) if source::is_descriptor(text) && may_have_options() => text.clone(),
            // An edition can differ from another in features that `file` lacks.
            Some(text) if !normalize && self.file.is_edition => source::scan(text)
                .map_or_else(|_| text.clone(), |text| text.split_whitespace().collect::<Vec<_>>().join(" ")),
            _ => self.with_removed_options(if normalize { &self.normalized } else { &self.canonical }),
        }
    }

    fn incompatibilities(&self, writer: &Self, sides: Sides<'_>) -> Vec<Incompatibility> {
        let found = compatibility::compare(&self.file, &writer.file, sides);
        if found.is_empty() { shadowed::compare(self, writer, sides) } else { found }
    }

    fn record_name(&self, message: &[u32]) -> Option<String> {
        Some(self.layouts().at(message).ok()?.name().to_owned())
    }

    fn validate(&self, message: &[u32], payload: &[u8]) -> Result<(), Error> {
        let layouts = self.layouts();
        layouts.validate(layouts.at(message)?, payload, 0).or_else(|error| {
            let is_valid = |other| layouts.validate(other, payload, 0).is_ok();
            if layouts.readings(message).into_iter().any(is_valid) { Ok(()) } else { Err(error) }
        })
    }

    fn decode(&self, message: &[u32], payload: &[u8]) -> Result<String, Error> {
        let message = self.layouts().of_payload(message, payload)?;
        self.layouts().validate(message, payload, 0)?;
        payload::decode(self.layouts(), message, payload)
    }

    fn encode(&self, message: &[u32], json: &str, payload: &mut Vec<u8>) -> Result<(), Error> {
        let message = self.layouts().at(message)?;
        let encoded = payload::encode(self.layouts(), message, json)?;
        self.layouts().validate(message, &encoded, 0)?;
        payload.extend(encoded);
        Ok(())
    }
}

/// The file's text, provided that it is within the limits when it is read again.
fn storable(file: &LinkedFile, form: Form) -> Result<String, Error> {
    let text = print::print(file, form)?;
    source::scan(&text)?;
    Ok(text)
}
