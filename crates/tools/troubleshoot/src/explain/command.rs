//! Command lines that are safe to paste. Clients choose names, and administrators run the lines that have them.

use std::fmt::{Display, Write as _};

use semel_model::input::escaped;

/// Text as one word for a shell, on one line and with nothing in it that a terminal would act on.
#[must_use]
pub fn quoted(text: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_.:/@".contains(c);
    if !text.is_empty() && text.chars().all(is_plain) {
        return text.to_owned();
    }
    if escaped(text) == text {
        return format!("'{}'", text.replace('\'', r"'\''"));
    }
    // Octal, and no quote even in an escape: a shell that does not know `$'…'` then reads a wrong name, but still one word.
    let mut word = "$'".to_owned();
    for byte in text.bytes() {
        if is_plain(byte.into()) {
            word.push(byte.into());
        } else {
            let _ = write!(word, "\\{byte:03o}");
        }
    }
    word + "'"
}

/// A line of `semel` that is being put together.
pub(crate) struct CommandLine {
    subcommand: &'static str,
    arguments: Vec<String>,
    flags: String,
    server: Option<String>,
}

impl CommandLine {
    pub(crate) fn new(subcommand: &'static str, server: Option<&str>) -> Self {
        Self { subcommand, arguments: Vec::new(), flags: String::new(), server: server.map(str::to_owned) }
    }

    pub(crate) fn argument(mut self, value: &str) -> Self {
        self.arguments.push(quoted(value));
        self
    }

    pub(crate) fn flag(self, name: &str, value: impl Display) -> Self {
        let value = value.to_string();
        let separator = if value.starts_with('-') { '=' } else { ' ' };
        self.literal(format_args!("--{name}{separator}{}", quoted(&value)))
    }

    /// Flags that have nothing of a client's in them.
    pub(crate) fn literal(mut self, flags: impl Display) -> Self {
        let _ = write!(self.flags, " {flags}");
        self
    }

    pub(crate) fn finish(mut self) -> String {
        if let Some(server) = self.server.take() {
            self = self.flag("server", server);
        }
        let Self { subcommand, arguments, flags, .. } = self;
        let looks_like_flag =
            arguments.iter().any(|word| word.trim_start_matches(['$', '\'']).starts_with('-'));
        let arguments: String = arguments.iter().flat_map(|word| [" ", word]).collect();
        if looks_like_flag {
            format!("semel {subcommand}{flags} --{arguments}")
        } else {
            format!("semel {subcommand}{arguments}{flags}")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_one_word_and_never_a_flag() {
        for (name, expected) in [
            ("billing", "semel x billing --topic billing --server h:1"),
            ("a b;$(c)", "semel x 'a b;$(c)' --topic 'a b;$(c)' --server h:1"),
            ("it's", r"semel x 'it'\''s' --topic 'it'\''s' --server h:1"),
            ("--yes", "semel x --topic=--yes --server h:1 -- --yes"),
            ("a\n'1", r"semel x $'a\012\0471' --topic $'a\012\0471' --server h:1"),
        ] {
            assert_eq!(
                CommandLine::new("x", Some("h:1")).argument(name).flag("topic", name).finish(),
                expected
            );
        }
    }
}
