//! Printing: streams, tables, sizes.

use std::io::{self, BufWriter, IsTerminal as _, Read, Write};

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use semel_model::input::{escaped, escaped_json};
use serde_json::Value;

use crate::{consent::Confirm, failure::Failure};

/// The streams of a command, and how it treats the user at their other end.
pub(crate) struct Io {
    /// Taken by whoever reads it.
    pub(crate) stdin: Option<Box<dyn Read + Send>>,
    out: Box<dyn Write + Send>,
    err: Box<dyn Write + Send>,
    /// Whether a person watches standard error.
    pub(crate) watched: bool,
    /// Whether standard output goes to a person too, so that nothing should be drawn over it.
    pub(crate) shown: bool,
    /// Whether standard input and standard error are both a terminal, so that a question can be answered.
    pub(crate) is_interactive: bool,
    /// Whether standard output is JSON, which has escapes of its own.
    pub(crate) is_json: bool,
    /// The command's `--yes` and `--dry-run`.
    pub(crate) flags: Confirm,
}

impl Io {
    /// The process's own.
    pub(crate) fn real() -> Self {
        Self {
            stdin: Some(Box::new(io::stdin())),
            out: Box::new(BufWriter::with_capacity(256 << 10, io::stdout())),
            err: Box::new(io::stderr()),
            watched: io::stderr().is_terminal(),
            shown: io::stdout().is_terminal(),
            is_interactive: io::stdin().is_terminal() && io::stderr().is_terminal(),
            is_json: false,
            flags: Confirm::default(),
        }
    }

    #[cfg(test)]
    pub(crate) fn fake(
        stdin: impl Read + Send + 'static,
        out: impl Write + Send + 'static,
        err: impl Write + Send + 'static,
    ) -> Self {
        Self {
            stdin: Some(Box::new(stdin)),
            out: Box::new(out),
            err: Box::new(err),
            watched: false,
            shown: false,
            is_interactive: false,
            is_json: false,
            flags: Confirm::default(),
        }
    }

    /// Prints lines of text, with every control character but the line feed escaped.
    pub(crate) fn print(&mut self, text: &str) -> Result<(), Failure> {
        if self.is_json {
            self.write(escaped_json(text).as_bytes())
        } else {
            self.write(escaped_lines(text).as_bytes())
        }
    }

    pub(crate) fn write(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        Ok(self.out.write_all(bytes)?)
    }

    /// The text of a file of up to 256 MiB, however an editor saved it; `-` is standard input.
    pub(crate) fn read(&mut self, path: &std::path::Path) -> Result<String, Failure> {
        self.read_with(path, |source| semel_model::input::read_text(source, 256 << 20))
    }

    /// Opens a file, or standard input for `-`, and passes it to `read`.
    pub(crate) fn read_with<T>(
        &mut self,
        path: &std::path::Path,
        read: impl FnOnce(Box<dyn Read + Send>) -> io::Result<T>,
    ) -> Result<T, Failure> {
        let (name, source) = if path == "-" {
            let stdin =
                self.stdin.take().ok_or_else(|| io::Error::other("another argument has already read it"));
            ("standard input".to_owned(), stdin)
        } else {
            (path.display().to_string(), std::fs::File::open(path).map(|file| Box::new(file) as _))
        };
        source.and_then(read).map_err(|cause| Failure::Read { name, cause })
    }

    /// Reads a line from the terminal without echo.
    pub(crate) fn read_hidden(&mut self, prompt: &str) -> Result<String, Failure> {
        self.tell(prompt);
        let line = console::Term::stderr().read_secure_line();
        line.map_err(|cause| Failure::Read { name: "the password".to_owned(), cause })
    }

    /// Whether a destructive action has yet to be confirmed.
    pub(crate) const fn needs_consent(&self) -> bool {
        !self.flags.yes.is_given
    }

    /// Asks whether to go on with `actions`, if there are any. Errors: the answer is not yes, or there is no terminal to ask at.
    pub(crate) fn confirm(&mut self, actions: &[String]) -> Result<(), Failure> {
        const SHOWN_MAX: usize = 20;
        const ANSWER_BYTES_MAX: usize = 4096;
        if !self.needs_consent() || actions.is_empty() {
            return Ok(());
        }
        self.flush()?;
        self.tell(if self.is_interactive { "This will:\n" } else { "This would:\n" });
        for action in actions.iter().take(SHOWN_MAX) {
            self.tell_line(&format!("  {action}"));
        }
        if actions.len() > SHOWN_MAX {
            self.tell_line(&format!("  and {} more; --dry-run shows all", actions.len() - SHOWN_MAX));
        }
        if !self.is_interactive {
            return Err(Failure::other("there is no terminal to confirm this at: add --yes"));
        }
        self.tell("Continue? [y/N] ");
        // Byte by byte: the next line may answer the next question.
        let (mut answer, mut byte) = (Vec::new(), [0]);
        while let Some(stdin) = &mut self.stdin
            && answer.len() < ANSWER_BYTES_MAX
            && stdin.read_exact(&mut byte).is_ok()
            && byte != *b"\n"
        {
            answer.extend(byte);
        }
        match answer.trim_ascii().to_ascii_lowercase().as_slice() {
            b"y" | b"yes" => Ok(()),
            _ => Err(Failure::other("cancelled")),
        }
    }

    /// The result of a command that has no data to print: `result` as JSON, or else `message` on standard error.
    pub(crate) fn report(&mut self, message: &str, result: &Value) -> Result<(), Failure> {
        if self.is_json {
            return self.json(result);
        }
        self.tell_line(message);
        Ok(())
    }

    pub(crate) fn flush(&mut self) -> Result<(), Failure> {
        Ok(self.out.flush()?)
    }

    /// One value with line breaks, for people who look at JSON.
    pub(crate) fn json(&mut self, value: &Value) -> Result<(), Failure> {
        self.write(escaped_json(&format!("{value:#}\n")).as_bytes())
    }

    /// Says something beside the data. If even that fails there is nobody left to tell.
    pub(crate) fn tell(&mut self, text: &str) {
        let _ = self.err.write_all(escaped_lines(text).as_bytes());
        let _ = self.err.flush();
    }

    /// Says one line, which stays one whatever names it holds.
    pub(crate) fn tell_line(&mut self, line: &str) {
        self.tell(&format!("{}\n", escaped(line)));
    }
}

fn escaped_lines(text: &str) -> String {
    text.split('\n').map(escaped).collect::<Vec<_>>().join("\n")
}

/// A progress bar on standard error.
pub(crate) fn progress_bar(length: Option<u64>, template: &str) -> ProgressBar {
    let style = ProgressStyle::with_template(template).unwrap_or_else(|_| ProgressStyle::default_bar());
    ProgressBar::with_draw_target(length, ProgressDrawTarget::stderr()).with_style(style)
}

/// Rows under titles, each column as wide as its widest cell; two spaces between.
pub(crate) struct Table {
    /// Each with whether its cells stand on the right, as numbers do.
    columns: Vec<(&'static str, bool)>,
    rows: Vec<Vec<String>>,
}

impl Table {
    /// A title that begins with `>` is that of a column of numbers.
    pub(crate) fn new(titles: &[&'static str]) -> Self {
        let column = |title: &&'static str| match title.strip_prefix('>') {
            Some(title) => (title, true),
            None => (*title, false),
        };
        Self { columns: titles.iter().map(column).collect(), rows: Vec::new() }
    }

    /// Control characters in the cells are escaped: a cell cannot forge a row.
    pub(crate) fn row(&mut self, cells: impl IntoIterator<Item = String>) {
        self.rows.push(cells.into_iter().map(|cell| escaped(&cell).into_owned()).collect());
    }

    pub(crate) fn render(&self) -> String {
        let titles: Vec<String> = self.columns.iter().map(|(title, _)| (*title).to_owned()).collect();
        let rows = || std::iter::once(&titles).chain(&self.rows);
        let width = |at: usize| rows().filter_map(|row| row.get(at)).map(|cell| cell.chars().count()).max();
        let widths: Vec<usize> = (0..titles.len()).map(|at| width(at).unwrap_or(0)).collect();
        let mut text = String::new();
        for row in rows() {
            let mut line = String::new();
            for ((cell, &width), (_, right)) in row.iter().zip(&widths).zip(&self.columns) {
                line.push_str(&if *right {
                    format!("{cell:>width$}  ")
                } else {
                    format!("{cell:<width$}  ")
                });
            }
            text.push_str(line.trim_end());
            text.push('\n');
        }
        text
    }
}

/// `17 B`, `1.5 KiB`, `3.0 GiB`.
pub(crate) fn size(bytes: i64) -> String {
    const UNITS: [&str; 6] = ["KiB", "MiB", "GiB", "TiB", "PiB", "EiB"];
    if bytes.unsigned_abs() < 1024 {
        return format!("{bytes} B");
    }
    let mut value = bytes as f64;
    let mut unit = "";
    for next in UNITS {
        value /= 1024.0;
        unit = next;
        // What would round to 1024.0 belongs to the next unit.
        if value.abs() < 1023.95 {
            break;
        }
    }
    format!("{value:.1} {unit}")
}

/// `1,234,567`.
pub(crate) fn count(value: i64) -> String {
    let digits = value.unsigned_abs().to_string();
    let mut text = String::from(if value < 0 { "-" } else { "" });
    for (at, digit) in digits.chars().enumerate() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// `250 ms`, `1.5 s`, `2 min`, `7 d`: whole where it is whole.
pub(crate) fn span(ms: i64) -> String {
    const UNITS: [(&str, i64); 4] = [("d", 86_400_000), ("h", 3_600_000), ("min", 60_000), ("s", 1000)];
    for (unit, length) in UNITS {
        if ms.unsigned_abs() >= length.unsigned_abs() {
            let value = ms as f64 / length as f64;
            return if ms % length == 0 { format!("{value} {unit}") } else { format!("{value:.1} {unit}") };
        }
    }
    format!("{ms} ms")
}

/// Numbers with commas between: `1,2,3`; `-` for none.
pub(crate) fn list(numbers: &[i32]) -> String {
    if numbers.is_empty() {
        return "-".to_owned();
    }
    numbers.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
}

/// A key or value for people.
pub(crate) fn bytes_as_text(bytes: Option<&[u8]>) -> String {
    match bytes.map(|bytes| (bytes, std::str::from_utf8(bytes))) {
        None => "(null)".to_owned(),
        Some((_, Ok(text))) => escaped(text).into_owned(),
        Some((bytes, Err(_))) => format!("({} bytes, binary) {}", bytes.len(), bytes.escape_ascii()),
    }
}

/// "1 record", "2 records".
pub(crate) fn many(number: i64, what: &str) -> String {
    format!("{} {what}{}", count(number), if number == 1 { "" } else { "s" })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_counts_and_spans_are_rounded_for_people() {
        for (bytes, text) in [
            (0, "0 B"),
            (1023, "1023 B"),
            (1024, "1.0 KiB"),
            (1_048_575, "1.0 MiB"),
            (1_073_741_824, "1.0 GiB"),
            (i64::MAX, "8.0 EiB"),
            (-2048, "-2.0 KiB"),
        ] {
            assert_eq!(size(bytes), text);
        }
        for (value, text) in [(0, "0"), (999, "999"), (1000, "1,000"), (-1_234_567, "-1,234,567")] {
            assert_eq!(count(value), text);
        }
        for (ms, text) in
            [(5, "5 ms"), (1500, "1.5 s"), (120_000, "2 min"), (604_800_000, "7 d"), (-1, "-1 ms")]
        {
            assert_eq!(span(ms), text);
        }
    }

    #[test]
    fn columns_are_aligned_and_numbers_stand_on_the_right() {
        let mut table = Table::new(&["TOPIC", ">RECORDS", "ISR"]);
        table.row(["a".to_owned(), "5".to_owned(), "1,2".to_owned()]);
        table.row(["longer-name".to_owned(), "12345".to_owned(), "2".to_owned()]);
        assert_eq!(
            table.render(),
            "TOPIC        RECORDS  ISR\na                  5  1,2\nlonger-name    12345  2\n"
        );
    }
}
