//! The input of `produce` as editors save it: without a byte order mark, UTF-16 as UTF-8, CRLF as LF.
//!
//! Input without a byte order mark passes byte for byte, apart from the CR of a text whose first line ends in CRLF.

use std::io::{self, Cursor, Read};

use bytes::Bytes;
use encoding_rs::{Decoder, DecoderResult, Encoding};

use crate::input::Splitter;

pub(crate) const UTF8_MARK: &[u8] = b"\xef\xbb\xbf";

/// The records of one input.
pub(crate) struct RecordReader {
    splitter: Splitter<Box<dyn Read + Send>>,
    /// Whether the next record is the first, and the input may be text.
    is_undecided: bool,
    is_line_delimited: bool,
    strips_cr: bool,
    /// What the user should know of this input.
    pub(crate) warning: Option<&'static str>,
}

impl RecordReader {
    /// `raw`: nothing is taken for text. Reads the first bytes, and so may block.
    pub(crate) fn new(from: Box<dyn Read + Send>, delimiter: &[u8], raw: bool) -> io::Result<Self> {
        let text_delimiter = str::from_utf8(delimiter).ok().filter(|text| !raw && is_text(text));
        let from = if text_delimiter.is_some() { as_utf8(from)? } else { from };
        Ok(Self {
            splitter: Splitter::new(from, delimiter.to_vec()),
            is_undecided: text_delimiter.is_some(),
            is_line_delimited: delimiter == b"\n",
            strips_cr: false,
            warning: None,
        })
    }

    /// As [`Splitter::next`].
    pub(crate) fn next(&mut self) -> io::Result<Option<(Vec<Bytes>, u64)>> {
        let Some((mut records, read)) = self.splitter.next()? else { return Ok(None) };
        if let Some(first) = records.first().filter(|_| std::mem::take(&mut self.is_undecided))
            && self.is_line_delimited
            && str::from_utf8(first).is_ok_and(is_text)
        {
            self.strips_cr = first.ends_with(b"\r");
            if first.trim_ascii_end().contains(&b'\r') {
                self.warning =
                    Some(r"has a CR inside its first line: if CR ends its lines, add --delimiter '\r'");
            }
        }
        if self.strips_cr {
            for record in records.iter_mut().filter(|record| record.ends_with(b"\r")) {
                record.truncate(record.len() - 1);
            }
        }
        Ok(Some((records, read)))
    }
}

fn is_text(text: &str) -> bool {
    text.chars().all(|c| !c.is_control() || matches!(c, '\t' | '\r' | '\n'))
}

/// Decodes input that begins with a byte order mark.
fn as_utf8(mut from: Box<dyn Read + Send>) -> io::Result<Box<dyn Read + Send>> {
    let mut head = Vec::new();
    // No more than it takes to decide: a pipe's next byte may be long in coming.
    while matches!(head[..], [] | [0xef | 0xfe | 0xff] | [0xef, 0xbb]) {
        if from.by_ref().take(1).read_to_end(&mut head)? == 0 {
            // A terminal reports its end only once.
            return Ok(Box::new(Cursor::new(head)));
        }
    }
    Ok(match Encoding::for_bom(&head) {
        Some((encoding, _)) => Box::new(Decoded {
            from,
            decoder: Some(encoding.new_decoder_without_bom_handling()),
            text: Cursor::default(),
        }),
        None => Box::new(Cursor::new(head).chain(from)),
    })
}

/// Text of any length as UTF-8. No byte is replaced.
struct Decoded {
    from: Box<dyn Read + Send>,
    /// `None` after the end.
    decoder: Option<Decoder>,
    text: Cursor<String>,
}

impl Read for Decoded {
    fn read(&mut self, to: &mut [u8]) -> io::Result<usize> {
        while self.text.position() == self.text.get_ref().len() as u64
            && let Some(decoder) = &mut self.decoder
        {
            let mut chunk = [0; 32 << 10];
            let count = self.from.read(&mut chunk)?;
            let mut text =
                String::with_capacity(decoder.max_utf8_buffer_length_without_replacement(count).unwrap_or(0));
            if decoder.decode_to_string_without_replacement(&chunk[..count], &mut text, count == 0).0
                != DecoderResult::InputEmpty
            {
                let name = decoder.encoding().name();
                let why = format!(
                    "it begins with the byte order mark of {name}, but is not {name} text: if it is binary, add --raw"
                );
                return Err(io::Error::new(io::ErrorKind::InvalidData, why));
            }
            self.text = Cursor::new(text);
            self.decoder.take_if(|_| count == 0);
        }
        self.text.read(to)
    }
}
