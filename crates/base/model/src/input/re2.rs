//! Regular expressions in RE2's syntax, which is the one that Kafka's brokers read.

use std::fmt::Write as _;

use regex::{Regex, RegexBuilder};

const WIDE_MEMBERS: [&str; 7] = [r"\D", r"\S", r"\W", r"\x{", r"\u", r"\U", ":^"];
const WIDE_CLASSES_MAX: usize = 32;

/// A matcher of the texts that `expression` matches as a whole. Compiled, it takes at most `bytes_max`, and so does its cache.
///
/// Errors: what is wrong with the expression, in one line.
pub fn whole_re2(expression: &str, bytes_max: usize) -> Result<Regex, String> {
    let compile =
        |pattern: &str| RegexBuilder::new(pattern).size_limit(bytes_max).dfa_size_limit(bytes_max).build();
    let pattern = re2_as_regex(expression)?;
    // On its own first: `a)|(b` would be whole between the brackets, and escape the anchors.
    compile(&pattern).and_then(|_| compile(&format!(r"\A(?:{pattern})\z"))).map_err(|error| {
        // The last line says what is wrong, the others draw where.
        error.to_string().lines().last().unwrap_or_default().trim_start_matches("error: ").to_owned()
    })
}

/// The expression in the syntax of the `regex` crate, with the meaning that it has in RE2.
///
/// The two differ in `\Q…\E`, octal escapes, braces that are no repetition, `\<`, the operators and nested brackets in a class, and in
/// that `\d`, `\w`, `\s` and `\b` know only ASCII in RE2. What RE2 refuses is passed on, for the compiler to judge.
fn re2_as_regex(expression: &str) -> Result<String, String> {
    let mut translation =
        Translation { rest: expression, out: String::with_capacity(expression.len()), wide_classes: 0 };
    while let Some(next) = translation.next() {
        match next {
            '\\' if translation.skip("Q") => translation.quoted(),
            '\\' if translation.skip("b") => translation.out.push_str(r"(?-u:\b)"),
            '\\' if translation.skip("B") => translation.out.push_str(r"(?-u:\B)"),
            '\\' => translation.escape(),
            '[' => {
                let before = translation.rest;
                translation.class();
                let class = &before[..before.len() - translation.rest.len()];
                let is_wide = !class.is_ascii() || WIDE_MEMBERS.iter().any(|member| class.contains(member));
                translation.wide_classes += usize::from(is_wide);
            }
            '{' if !begins_with_bounds(translation.rest) => translation.literal('{'),
            other => translation.out.push(other),
        }
    }
    // The compiler folds the case of a class one character at a time, and before its size limit applies.
    let has_flag = |after, flag| {
        let is_flag = |char: &char| char.is_ascii_alphabetic() || *char == '-';
        translation
            .out
            .split::<&str>(after)
            .skip(1)
            .any(|flags| flags.chars().take_while(is_flag).any(|one| one == flag))
    };
    match translation.wide_classes {
        // Spaces and comments can hide a class from the translation.
        _ if has_flag("(?", 'x') && has_flag("?", 'i') => {
            Err("the flags i and x do not go together".to_owned())
        }
        1.. if has_flag("(?", 'i') => {
            Err("with the flag i, a class may name only ASCII characters".to_owned())
        }
        0..=WIDE_CLASSES_MAX => Ok(translation.out),
        _ => Err(format!("more than {WIDE_CLASSES_MAX} Unicode classes")),
    }
}

struct Translation<'a> {
    rest: &'a str,
    out: String,
    /// Classes that may reach beyond ASCII before they are negated.
    wide_classes: usize,
}

impl Translation<'_> {
    fn next(&mut self) -> Option<char> {
        let mut chars = self.rest.chars();
        let next = chars.next();
        self.rest = chars.as_str();
        next
    }

    fn skip(&mut self, prefix: &str) -> bool {
        self.rest.strip_prefix(prefix).map(|rest| self.rest = rest).is_some()
    }

    fn copy(&mut self, bytes: usize) {
        let (copied, rest) = self.rest.split_at(bytes);
        self.out.push_str(copied);
        self.rest = rest;
    }

    fn literal(&mut self, char: impl Into<u32>) {
        // Writing to a string does not fail.
        let _ = write!(self.out, r"\x{{{:x}}}", char.into());
    }

    /// After `\Q`.
    fn quoted(&mut self) {
        let (text, rest) = self.rest.split_once(r"\E").unwrap_or((self.rest, ""));
        self.rest = rest;
        text.chars().for_each(|char| self.literal(char));
    }

    /// After a backslash.
    fn escape(&mut self) {
        self.wide_classes += usize::from(self.rest.starts_with(['p', 'P']));
        let digits = self.rest.bytes().take(3).take_while(|digit| (b'0'..=b'7').contains(digit)).count();
        // One digit alone would be a back reference.
        if digits > 1 || self.rest.starts_with('0') {
            let (octal, rest) = self.rest.split_at(digits);
            self.rest = rest;
            return self.literal(octal.bytes().fold(0, |code, digit| code * 8 + u32::from(digit - b'0')));
        }
        match self.next() {
            Some(name @ ('d' | 'D' | 's' | 'S' | 'w' | 'W')) => {
                self.out.push_str(if name.is_ascii_uppercase() { "[^" } else { "[" });
                self.out.push_str(match name.to_ascii_lowercase() {
                    'd' => "0-9]",
                    's' => r"\t\n\f\r ]",
                    _ => "0-9A-Za-z_]",
                });
            }
            Some('p') if self.skip("{^") => self.out.push_str(r"\P{"),
            Some('P') if self.skip("{^") => self.out.push_str(r"\p{"),
            Some(name) if name.is_ascii_alphanumeric() => {
                self.out.extend(['\\', name]);
                if matches!(name, 'p' | 'P' | 'x' | 'u' | 'U') && self.rest.starts_with('{') {
                    self.copy(self.rest.find('}').map_or(self.rest.len(), |end| end + 1));
                }
            }
            Some(other) => self.literal(other),
            None => self.out.push('\\'),
        }
    }

    /// After the opening bracket. A closing one that comes first is a member, and so is a `-` that is in no range.
    fn class(&mut self) {
        let opening = if self.skip("^") { "[^" } else { "[" };
        self.out.push_str(opening);
        while !self.rest.is_empty() {
            let named = self.rest.strip_prefix("[:").and_then(|rest| rest.find(":]"));
            let named = named.filter(|length| !self.rest[2..2 + length].contains(['[', ']', '\\']));
            if let Some(length) = named {
                self.copy(length + "[::]".len());
            } else if self.member() && !self.rest.starts_with("-]") && self.skip("-") {
                self.out.push('-');
                self.member();
            }
            if self.skip("]") {
                return self.out.push(']');
            }
        }
    }

    /// Whether it is one character, with which a range may begin.
    fn member(&mut self) -> bool {
        match self.next() {
            Some('\\') => {
                let is_class = self.rest.starts_with(['d', 'D', 's', 'S', 'w', 'W', 'p', 'P']);
                self.escape();
                return !is_class;
            }
            Some(char) if char.is_ascii_punctuation() => self.literal(char),
            other => self.out.extend(other),
        }
        true
    }
}

/// Whether `2}`, `2,}` or `2,3}` follows.
fn begins_with_bounds(text: &str) -> bool {
    fn digits(text: &str) -> &str {
        text.trim_start_matches(|char: char| char.is_ascii_digit())
    }
    let rest = digits(text);
    rest.len() < text.len() && rest.strip_prefix(',').map_or(rest, digits).starts_with('}')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_takes_long_to_compile_is_refused_first() {
        for class in
            [r"\p{Any}", r"[\x00-\x{10ffff}]", r"[\Sa]", "[a-\u{10ffff}]", "[[:^alpha:]a]", r"[[:\p{Any}:]]"]
        {
            assert!(re2_as_regex(&format!("(?si:{class})")).is_err(), "{class}");
            assert!(re2_as_regex(&class.repeat(100)).is_err() && re2_as_regex(class).is_ok(), "{class}");
        }
        assert!(whole_re2(r"(?i)[^_][\w.-]+\S", 1 << 20).unwrap().is_match("Orders"));
    }
}
