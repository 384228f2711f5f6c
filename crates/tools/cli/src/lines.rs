//! The input of `produce` as editors save it: without a byte order mark, UTF-16 as UTF-8, CRLF as LF.
//!
//! The start of each input decides whether it is text. Anything else passes byte for byte.

use std::io::{self, Cursor, Read};

use bytes::Bytes;

use crate::input::Splitter;

pub(crate) const UTF8_MARK: &[u8] = b"\xef\xbb\xbf";
/// The size of the first sample that distinguishes UTF-16 from binary data.
const SAMPLE_BYTES: usize = 4096;
/// The sample doubles up to this size while it is inconclusive.
const SAMPLE_BYTES_MAX: usize = 4 << 20;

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
        let (from, warning) = match text_delimiter {
            Some(delimiter) => as_utf8(from, delimiter)?,
            None => (from, None),
        };
        Ok(Self {
            splitter: Splitter::new(from, delimiter.to_vec()),
            is_undecided: text_delimiter.is_some(),
            is_line_delimited: delimiter == b"\n",
            strips_cr: false,
            warning,
        })
    }

    /// As [`Splitter::next`].
    pub(crate) fn next(&mut self) -> io::Result<Option<(Vec<Bytes>, u64)>> {
        let Some((mut records, read)) = self.splitter.next()? else { return Ok(None) };
        if self.is_undecided && read == UTF8_MARK.len() as u64 && records == [UTF8_MARK] {
            // An empty file, as Notepad saves it.
            return Ok(None);
        }
        if let Some(first) = records.first_mut().filter(|_| std::mem::take(&mut self.is_undecided)) {
            if str::from_utf8(first).is_ok_and(is_text) {
                self.strips_cr = self.is_line_delimited && first.ends_with(b"\r");
                if self.is_line_delimited && first.trim_ascii_end().contains(&b'\r') {
                    self.warning =
                        Some(r"has a CR inside its first line: if CR ends its lines, add --delimiter '\r'");
                }
                if first.starts_with(UTF8_MARK) {
                    *first = first.slice(UTF8_MARK.len()..);
                }
            } else if is_unmarked_utf16(first) {
                self.warning = Some(
                    "looks like UTF-16 without a byte order mark, and is produced byte for byte: save it as UTF-8 if it is text",
                );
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

fn is_unmarked_utf16(line: &[u8]) -> bool {
    let pairs = line.as_chunks::<2>().0;
    let is_ascii = |[low, high]: [u8; 2]| high == 0 && (low.is_ascii_graphic() || low.is_ascii_whitespace());
    pairs.len() >= 3
        && (pairs.iter().all(|pair| is_ascii(*pair))
            || pairs.iter().all(|[high, low]| is_ascii([*low, *high])))
}

/// Converts text that has a UTF-16 byte order mark. Also returns a warning if the input has the mark but is not converted.
fn as_utf8(
    mut from: Box<dyn Read + Send>,
    delimiter: &str,
) -> io::Result<(Box<dyn Read + Send>, Option<&'static str>)> {
    let mut head = Vec::new();
    // No more than it takes to decide: a pipe's next byte may be long in coming.
    from.by_ref().take(1).read_to_end(&mut head)?;
    if matches!(head[..], [0xff | 0xfe]) {
        from.by_ref().take(1).read_to_end(&mut head)?;
    }
    let unit = match head[..] {
        [0xff, 0xfe] => u16::from_le_bytes,
        [0xfe, 0xff] => u16::from_be_bytes,
        // A terminal reports its end only once.
        [] => return Ok((Box::new(io::empty()), None)),
        _ => return Ok((Box::new(Cursor::new(head).chain(from)), None)),
    };
    // Most pairs of random bytes are letters too.
    let is_plausible = |text: &str| {
        text.contains(delimiter) || text.chars().filter(char::is_ascii).count() * 2 >= text.chars().count()
    };
    let mut size = SAMPLE_BYTES;
    loop {
        from.by_ref().take((size - head.len()) as u64).read_to_end(&mut head)?;
        let is_full = head.len() == size;
        // A full sample may end in the middle of a surrogate pair.
        let mut ends = [head.len()].into_iter().chain(is_full.then_some(size - 2));
        let sample = ends.find_map(|end| semel_model::input::decode(&head[..end]).ok());
        match sample.filter(|text| is_text(text)).map(|text| is_plausible(&text)) {
            Some(true) => break,
            Some(false) if is_full && size < SAMPLE_BYTES_MAX => size *= 2,
            _ => {
                let warning = "starts with a UTF-16 byte order mark but may be binary, and is produced byte for byte: save it as UTF-8 if it is text, or add --raw";
                return Ok((Box::new(Cursor::new(head).chain(from)), Some(warning)));
            }
        }
    }
    let from = Cursor::new(head.split_off(2)).chain(from);
    Ok((Box::new(Utf16Reader { from, unit, undecoded: Vec::new(), decoded: Cursor::default() }), None))
}

/// UTF-16 as UTF-8, for input of any length.
struct Utf16Reader<R> {
    from: R,
    unit: fn([u8; 2]) -> u16,
    /// The start of a character whose rest has not come yet.
    undecoded: Vec<u8>,
    decoded: Cursor<Vec<u8>>,
}

impl<R: Read> Read for Utf16Reader<R> {
    fn read(&mut self, to: &mut [u8]) -> io::Result<usize> {
        let invalid =
            || io::Error::new(io::ErrorKind::InvalidData, semel_model::input::EncodingError::NotUtf16);
        while self.decoded.position() == self.decoded.get_ref().len() as u64 {
            let mut chunk = [0; 32 << 10];
            let count = self.from.read(&mut chunk)?;
            if count == 0 {
                return if self.undecoded.is_empty() { Ok(0) } else { Err(invalid()) };
            }
            self.undecoded.extend_from_slice(&chunk[..count]);
            let mut units: Vec<u16> =
                self.undecoded.as_chunks::<2>().0.iter().copied().map(self.unit).collect();
            units.pop_if(|last| (0xd800..0xdc00).contains(last));
            self.undecoded.drain(..units.len() * 2);
            self.decoded = Cursor::new(String::from_utf16(&units).map_err(|_| invalid())?.into_bytes());
        }
        self.decoded.read(to)
    }
}
