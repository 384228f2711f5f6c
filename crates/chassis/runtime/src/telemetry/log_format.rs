//! Keeps what clients send, such as group and client ids, from forging log lines or steering a terminal.

use std::{fmt, io};

use semel_model::input::escaped;
use tracing_subscriber::{
    field::RecordFields,
    fmt::{
        FormatFields,
        format::{DefaultFields, Writer},
    },
};

/// The message and fields of text lines and of their spans, with control characters escaped.
pub(crate) struct EscapedFields;

impl<'writer> FormatFields<'writer> for EscapedFields {
    fn format_fields<R: RecordFields>(&self, mut writer: Writer<'writer>, fields: R) -> fmt::Result {
        let mut text = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;
        writer.write_str(&escaped(&text))
    }
}

/// Takes whole JSON lines. JSON escapes newlines and ESC itself, but lets C1 controls and the marks of direction through.
pub(crate) struct EscapedJson<W>(pub(crate) W);

impl<W: io::Write> io::Write for EscapedJson<W> {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let mut text = String::with_capacity(line.len());
        for c in String::from_utf8_lossy(line).chars() {
            if c == '\n' || escaped(c.encode_utf8(&mut [0; 4])).len() == c.len_utf8() {
                text.push(c);
            } else {
                text.push_str(&format!("\\u{:04x}", u32::from(c)));
            }
        }
        self.0.write_all(text.as_bytes()).map(|()| line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

#[cfg(test)]
mod tests {
    use std::{io::Write as _, sync::Arc};

    use super::*;

    const ODD: &str = "c\nERROR forged\x1b[2J\u{9b}\u{202e}";

    #[test]
    fn messages_fields_and_spans_stay_on_their_line() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let subscriber = tracing_subscriber::fmt()
            .with_ansi(false)
            .fmt_fields(EscapedFields)
            .with_writer(Arc::new(file.reopen().unwrap()));
        tracing::subscriber::with_default(subscriber.finish(), || {
            let span = tracing::info_span!("request", client = %ODD, late = tracing::field::Empty);
            span.record("late", tracing::field::display(ODD));
            let _entered = span.enter();
            tracing::info!(group = %ODD, id = ODD, "unknown topic {ODD}");
        });
        let log = std::fs::read_to_string(file.path()).unwrap();
        assert_eq!(log.matches("c\\nERROR forged").count(), 5, "{log}");
        assert_eq!(escaped(log.trim_end()), log.trim_end());
    }

    #[test]
    fn json_stays_json() {
        let mut writer = EscapedJson(Vec::new());
        writer.write_all("{\"a\":\"ö\u{9b}\u{202e}\\n\"}\n".as_bytes()).unwrap();
        assert_eq!(writer.0, "{\"a\":\"ö\\u009b\\u202e\\n\"}\n".as_bytes());
    }
}
