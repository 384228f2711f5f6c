//! Turns records into output, and decodes the keys and values that name a schema.

use std::time::Duration;

use semel_client::v1;
use semel_model::input::{escaped, escaped_json};
use semel_registry_client::{Decoder, ErrorKind, retry};
use semel_schema::frame::{Frame, SchemaId};

use super::{ConsumeArgs, WRITE_AT};
use crate::{
    consume::PartitionKey,
    failure::Failure,
    format::Template,
    global::Global,
    json::{self, Content},
    output::{Io, count},
    part::{Part, Parts},
    registry::RegistryConnector,
};

/// The undecodable keys and values that get a warning each.
const WARNINGS_MAX: i64 = 10;

pub(super) struct Printer<'a> {
    args: &'a ConsumeArgs,
    /// `None` prints JSON.
    template: Option<Template>,
    decoding: Option<Decoding>,
    /// Whether to suggest `--decode` at the next record that looks framed.
    owes_hint: bool,
    /// How many records of the last [`write`](Self::write) were appended.
    pub(super) appended: usize,
}

struct Decoding {
    parts: Vec<Part>,
    connector: RegistryConnector,
    /// Made at the first framed record, so that other topics can be read while the registry is down.
    decoder: Option<Decoder>,
    timeout: Duration,
    failures: i64,
}

impl<'a> Printer<'a> {
    pub(super) fn new(args: &'a ConsumeArgs, global: &Global, io: &mut Io) -> Result<Self, Failure> {
        let is_json = args.json || (io.is_json && args.format.is_none());
        let plain = || Template::plain(args.key_delimiter.as_ref().map(|one| &*one.0), &args.delimiter.0);
        let template =
            (!is_json).then(|| args.format.as_ref().map_or_else(plain, |format| format.value.clone()));
        let wanted =
            args.decode.or((args.registry.or(global.saved_registry.as_ref()) != Default::default())
                .then_some(Parts::All));
        let mut parts = wanted.unwrap_or(Parts::None).list().to_vec();
        parts.retain(|part| template.as_ref().is_none_or(|template| template.prints(*part)));
        if wanted == Some(Parts::Key) && parts.is_empty() {
            return Err(Failure::other(
                "--decode=key is given, but keys are not printed; add --key-delimiter or --json",
            ));
        }
        let connector =
            (!parts.is_empty()).then(|| RegistryConnector::new(&args.registry, global, io)).transpose()?;
        let decoding = connector.map(|connector| Decoding {
            parts,
            connector,
            decoder: None,
            timeout: global.timeout(),
            failures: 0,
        });
        Ok(Self {
            args,
            template,
            decoding,
            appended: 0,
            owes_hint: wanted.is_none() && io.watched && !args.quiet,
        })
    }

    /// Appends the records to `text`. If the registry fails, or `interrupted` completes while waiting for it, the earlier ones are printed.
    pub(super) async fn write(
        &mut self,
        partition: PartitionKey,
        records: &[v1::Record],
        text: &mut Vec<u8>,
        interrupted: impl Future<Output = ()>,
        io: &mut Io,
    ) -> Result<(), Failure> {
        let written = tokio::select! {
            biased;
            written = self.append(partition, records, text, io) => written,
            () = interrupted => Err(Failure::other("interrupted while waiting for the schema registry")),
        };
        if written.is_err() {
            io.write(text)?;
            io.flush()?;
        }
        written
    }

    pub(super) fn finish(&self, io: &mut Io) {
        if let Some(decoding) = self.decoding.as_ref().filter(|decoding| decoding.failures > WARNINGS_MAX) {
            io.tell_line(&format!(
                "warning: {} keys and values could not be decoded; --json marks each",
                count(decoding.failures)
            ));
        }
    }

    async fn append(
        &mut self,
        (topic, partition): PartitionKey,
        records: &[v1::Record],
        text: &mut Vec<u8>,
        io: &mut Io,
    ) -> Result<(), Failure> {
        let topic = &self.args.topics[topic];
        self.appended = 0;
        if self.owes_hint && records.iter().any(looks_framed) {
            self.owes_hint = false;
            io.tell_line(
                "note: these records seem to use a schema registry; add --decode to print them as JSON",
            );
        }
        for record in records {
            let mut contents = [Content::Stored, Content::Stored];
            if let Some(decoding) = &mut self.decoding {
                let place = || format!("offset {} of {topic}-{partition}", record.offset);
                for (part, content) in [Part::Key, Part::Value].into_iter().zip(&mut contents) {
                    let stopped = |cause| Failure::Partly {
                        done: format!("stopped before {}", place()),
                        cause: Box::new(cause),
                    };
                    *content = decoding.decode(part, record).await.map_err(stopped)?;
                    if let Content::Undecodable(cause) = content
                        && decoding.failures <= WARNINGS_MAX
                    {
                        io.tell_line(&format!(
                            "warning: the {part} at {} is printed as stored: {cause}",
                            place()
                        ));
                    }
                }
            }
            match (&self.template, contents) {
                (None, contents) => {
                    let start = text.len();
                    json::write(topic, partition, record, &contents, text);
                    if io.shown {
                        let line = String::from_utf8_lossy(&text.split_off(start)).into_owned();
                        text.extend(escaped_json(&line).bytes());
                    }
                }
                (Some(template), [Content::Stored, Content::Stored]) if !io.shown => {
                    template.write(topic, partition, record, &self.args.null, text)
                }
                (Some(template), contents) => {
                    let mut shown = record.clone();
                    for (bytes, content) in [&mut shown.key, &mut shown.value].into_iter().zip(contents) {
                        if let Content::Decoded(decoded) = content {
                            *bytes = Some(decoded.json.into());
                        }
                    }
                    if io.shown {
                        for_terminal(&mut shown);
                    }
                    template.write(topic, partition, &shown, &self.args.null, text);
                }
            }
            self.appended += 1;
            // Within the batch, because decoded records can be much larger than stored ones.
            if text.len() >= WRITE_AT {
                let written = io.write(text);
                text.clear();
                written?;
            }
        }
        Ok(())
    }
}

impl Decoding {
    async fn decode(&mut self, part: Part, record: &v1::Record) -> Result<Content, Failure> {
        let Some((bytes, header)) = part.of(record).filter(|_| self.parts.contains(&part)) else {
            return Ok(Content::Stored);
        };
        let cause = match Frame::parse(bytes, header) {
            None if header.is_none() => return Ok(Content::Stored),
            None => format!("the header {} is not a schema id", part.header()),
            Some(frame) => {
                let decoder = match &mut self.decoder {
                    Some(decoder) => decoder,
                    none => none.insert(Decoder::new(self.connector.connect().await?)),
                };
                match retry(self.timeout, || decoder.decode(bytes, header)).await {
                    Ok(decoded) => return Ok(decoded.map_or(Content::Stored, Content::Decoded)),
                    // Small 64-bit integers begin like this.
                    Err(error) if error.kind == ErrorKind::NotFound && frame.id == SchemaId::Id(0) => {
                        return Ok(Content::Stored);
                    }
                    Err(error) if error.is_permanent() => error.message,
                    Err(error) => return Err(error.into()),
                }
            }
        };
        self.failures += 1;
        Ok(Content::Undecodable(cause))
    }
}

/// Makes a record's bytes text that cannot act on a terminal. Line feeds and tabs stay, since they hide nothing.
fn for_terminal(record: &mut v1::Record) {
    let shown = |bytes: &[u8]| {
        let mut text = String::with_capacity(bytes.len());
        for chunk in bytes.utf8_chunks() {
            for piece in chunk.valid().split_inclusive(['\n', '\t']) {
                let (words, space) = piece.split_at(piece.trim_end_matches(['\n', '\t']).len());
                text.extend([&*escaped(words), space]);
            }
            text.extend(chunk.invalid().escape_ascii().map(char::from));
        }
        text
    };
    for header in &mut record.headers {
        header.key = shown(header.key.as_bytes());
    }
    let headers = record.headers.iter_mut().map(|header| &mut header.value);
    for bytes in [&mut record.key, &mut record.value].into_iter().chain(headers).flatten() {
        *bytes = shown(bytes).into();
    }
}

fn looks_framed(record: &v1::Record) -> bool {
    Parts::All.list().iter().filter_map(|part| part.of(record)).any(|(bytes, header)| {
        Frame::parse(bytes, header)
            .is_some_and(|frame| header.is_some() || matches!(frame.id, SchemaId::Id(1..0x100_0000)))
    })
}
