//! Translates ECMAScript's regular expressions, which JSON Schema uses, into the syntax of `regex-automata`.
//!
//! Other registries and their clients run them on Java, so its common additions are understood too.

use super::{
    PatternError::{self, Invalid, Unsupported},
    TOO_LARGE,
    runs::Counts,
};
use crate::json_schema::budget::Budget;

const SOURCE_BYTES_MAX: usize = 16 << 10;
const NESTING_MAX: usize = 16;
/// A class that is repeated more often is counted.
const COPIES_MAX: usize = 16;
const SPACE: &str = r"\t-\r \xA0\u1680\u2000-\u200A\u2028\u2029\u202F\u205F\u3000\uFEFF";

#[derive(Default)]
pub(super) struct Translation {
    /// Its only capture groups are the placeholders for `parts`.
    pub(super) text: String,
    pub(super) parts: Vec<(Part, Translation)>,
    /// About how many atoms there are once counted repetitions are written out.
    pub(super) repeats: usize,
}

/// A piece of a pattern that has its own automaton.
pub(super) enum Part {
    /// Its placeholder is `()`.
    LookAround { behind: bool, negated: bool },
    /// One or more characters of a class. Its placeholder is `(0)`, because repetitions of an empty group are optimized away.
    Run(Counts),
}

pub(super) fn translate(source: &str, memory: &mut Budget) -> Result<Translation, PatternError> {
    // Unicode classes and case folding are expensive before the automaton's own limit applies.
    let ignores_case = source.contains("(?i") || source.contains("(?si");
    let classes = source.matches("\\p").count() + source.matches("\\P").count();
    let others: usize = ["[", "\\D", "\\S", "\\W"].iter().map(|one| source.matches(one).count()).sum();
    let folds = if ignores_case { classes + others } else { 0 };
    if source.len() > SOURCE_BYTES_MAX
        || memory.spend(source.len() * 64 + (classes << 14) + (folds << 17)).is_err()
    {
        return Err(TOO_LARGE);
    }
    Translator { rest: source, flags: Flags::default() }.expression(0)
}

struct Translator<'a> {
    rest: &'a str,
    flags: Flags,
}

/// The inline flags `i` and `s`. They last until the end of their group.
#[derive(Clone, Copy, Default)]
struct Flags {
    ignores_case: bool,
    dot_matches_newline: bool,
}

impl Flags {
    const fn text(self) -> &'static str {
        if self.ignores_case { "(?i)" } else { "(?-i)" }
    }
}

enum Atom {
    Char(char),
    Class(String),
}

impl Atom {
    fn text(self) -> String {
        match self {
            Self::Char(one) => format!("\\x{{{:X}}}", u32::from(one)),
            Self::Class(text) => text,
        }
    }
}

impl<'a> Translator<'a> {
    fn expression(&mut self, depth: usize) -> Result<Translation, PatternError> {
        let mut out = Translation::default();
        out.repeats = self.sequence(&mut out, depth)?;
        Ok(out)
    }

    /// Reads to the end of the group, or of the pattern at depth 0. Returns its number of atoms.
    fn sequence(&mut self, out: &mut Translation, depth: usize) -> Result<usize, PatternError> {
        if depth > NESTING_MAX {
            return Err(Unsupported("its groups are nested too deeply"));
        }
        let (mut total, outer_flags) = (1usize, self.flags);
        out.text += self.flags.text();
        while depth > 0 || !self.rest.is_empty() {
            if self.set_flags(')') {
                out.text += self.flags.text();
                continue;
            }
            let (mut atoms, start) = (1, out.text.len());
            let is_character = !["(", "^", "$", "|", r"\b", r"\B", r"\A", r"\z", r"\Z"]
                .iter()
                .any(|one| self.rest.starts_with(one));
            match self.take()? {
                ')' if depth > 0 => break,
                ')' | '*' | '+' | '?' => return Err(Invalid),
                '(' => atoms = self.group(out, depth + 1)?,
                '[' => out.text += &self.class()?,
                '.' if self.flags.dot_matches_newline => out.text += "(?s-i:.)",
                '.' => out.text += r"(?-i:[^\n\r\u2028\u2029])",
                one @ ('^' | '$' | '|') => out.text.push(one),
                '\\' if self.eat("b") => out.text += r"(?-u:\b)",
                '\\' if self.eat("B") => out.text += r"(?-u:\B)",
                '\\' if self.eat("A") => out.text.push('^'),
                '\\' if self.eat("z") => out.text.push('$'),
                '\\' if self.eat("Z") => out.text += r"(?:(?:\r\n|[\n\r\x85\u2028\u2029])?$)",
                '\\' => out.text += &self.escape()?.text(),
                one => out.text += &Atom::Char(one).text(),
            }
            let (quantifier, counts) = self.quantifier().unwrap_or(("", Counts { min: 1, max: Some(1) }));
            let times = counts.max.unwrap_or(counts.min.max(1));
            if times < counts.min {
                return Err(Invalid);
            }
            let is_large = || [r"\p", r"\P"].iter().any(|one| out.text[start..].contains(one));
            if is_character && (times > COPIES_MAX || is_large()) {
                let text = self.flags.text().to_owned() + &out.text.split_off(start);
                out.parts.push((Part::Run(counts), Translation { text, ..Translation::default() }));
                out.text += if counts.min == 0 { "(0)?" } else { "(0)" };
            } else {
                out.text += quantifier;
                atoms = atoms.saturating_mul(times);
            }
            if !quantifier.is_empty() {
                // Laziness does not change whether there is a match.
                self.eat("?");
                if self.quantifier().is_some() {
                    return Err(Unsupported("it has a possessive or repeated quantifier"));
                }
            }
            total = total.saturating_add(atoms);
        }
        self.flags = outer_flags;
        Ok(total)
    }

    /// Reads `(?i)` or, if `end` is a colon, the `?i:` of a group.
    fn set_flags(&mut self, end: char) -> bool {
        let Some(inner) = self.rest.strip_prefix(if end == ':' { "?" } else { "(?" }) else { return false };
        let after = inner.trim_start_matches(['i', 's', '-']);
        let Some(rest) = after.strip_prefix(end).filter(|_| end == ':' || after.len() < inner.len()) else {
            return false;
        };
        let mut is_on = true;
        for letter in inner[..inner.len() - after.len()].chars() {
            match letter {
                'i' => self.flags.ignores_case = is_on,
                's' => self.flags.dot_matches_newline = is_on,
                _ => is_on = false,
            }
        }
        self.rest = rest;
        true
    }

    fn quantifier(&mut self) -> Option<(&'a str, Counts)> {
        if self.rest.starts_with(['*', '+', '?']) {
            let text = self.advance(1);
            return Some((text, Counts { min: (text == "+").into(), max: (text == "?").then_some(1) }));
        }
        let (counts, _) = self.rest.strip_prefix('{')?.split_once('}')?;
        let (min, max) = counts.split_once(',').unwrap_or((counts, counts));
        let (min, max) = (min.parse().ok()?, if max.is_empty() { None } else { Some(max.parse().ok()?) });
        Some((self.advance(counts.len() + 2), Counts { min, max }))
    }

    fn group(&mut self, out: &mut Translation, depth: usize) -> Result<usize, PatternError> {
        if let Some(opening) = ["?=", "?!", "?<=", "?<!"].into_iter().find(|opening| self.eat(opening)) {
            let look = Part::LookAround { behind: opening.contains('<'), negated: opening.contains('!') };
            out.parts.push((look, self.expression(depth)?));
            out.text += "()";
            return Ok(1);
        }
        let outer_flags = self.flags;
        if self.eat("?<") || self.eat("?P<") {
            self.until('>')?;
        } else if !self.set_flags(':') && self.eat("?") {
            return Err(Unsupported("it has an atomic group, or an inline flag other than i and s"));
        }
        out.text += "(?:";
        let atoms = self.sequence(out, depth)?;
        out.text.push(')');
        self.flags = outer_flags;
        Ok(atoms)
    }

    fn class(&mut self) -> Result<String, PatternError> {
        let negated = self.eat("^");
        if self.eat("]") {
            return Ok(if negated { "(?s:.)" } else { "[a&&b]" }.to_owned());
        }
        let mut text = if negated { "[^" } else { "[" }.to_owned();
        while !self.eat("]") {
            let first = self.member()?;
            if self.rest.starts_with("-]") || !self.eat("-") {
                text += &first.text();
                continue;
            }
            let last = self.member()?;
            // Next to a class, as in `[\w-.]`, a hyphen stands for itself.
            let hyphen = if matches!((&first, &last), (Atom::Char(_), Atom::Char(_))) { "-" } else { r"\-" };
            text += &format!("{}{hyphen}{}", first.text(), last.text());
        }
        Ok(text + "]")
    }

    fn member(&mut self) -> Result<Atom, PatternError> {
        match self.take()? {
            '\\' => self.escape(),
            one => Ok(Atom::Char(one)),
        }
    }

    fn escape(&mut self) -> Result<Atom, PatternError> {
        let letter = self.take()?;
        let class =
            |members| Ok(Atom::Class(format!("[{}{members}]", if letter.is_uppercase() { "^" } else { "" })));
        let code = match letter {
            'd' | 'D' => return class("0-9"),
            'w' | 'W' => return class("0-9A-Za-z_"),
            's' | 'S' => return class(SPACE),
            'p' | 'P' => {
                let name = if self.eat("{") { self.until('}')?.to_owned() } else { self.take()?.to_string() };
                return match &*name {
                    "Alnum" | "Blank" | "Graph" | "Print" | "Punct" | "XDigit" => {
                        let negation = if letter == 'P' { "^" } else { "" };
                        Ok(Atom::Class(format!("[{negation}[:{}:]]", name.to_lowercase())))
                    }
                    _ => Ok(Atom::Class(format!("\\{letter}{{{name}}}"))),
                };
            }
            '0' if !self.rest.starts_with(|one: char| one.is_ascii_digit()) => 0,
            'b' => 8,
            't' => 9,
            'n' => 10,
            'v' => 11,
            'f' => 12,
            'r' => 13,
            'c' => u32::from(self.take()?) % 32,
            'x' => self.hex(2)?,
            'u' => match self.hex(4)? {
                high @ 0xD800..0xDC00 if self.eat("\\u") => match self.hex(4)? {
                    low @ 0xDC00..0xE000 => 0x10000 + ((high - 0xD800) << 10) + (low - 0xDC00),
                    _ => high,
                },
                code => code,
            },
            '1'..='9' | 'k' => return Err(Unsupported("it has a backreference")),
            _ if letter.is_ascii_alphanumeric() => return Err(Unsupported("it has an unknown escape")),
            _ => letter.into(),
        };
        char::from_u32(code).map(Atom::Char).ok_or(Unsupported("it has an unpaired surrogate"))
    }

    fn hex(&mut self, length: usize) -> Result<u32, PatternError> {
        if self.eat("{") {
            return u32::from_str_radix(self.until('}')?, 16).map_err(|_| Invalid);
        }
        (0..length).try_fold(0, |code, _| Ok(code * 16 + self.take()?.to_digit(16).ok_or(Invalid)?))
    }

    fn until(&mut self, end: char) -> Result<&'a str, PatternError> {
        let (taken, rest) = self.rest.split_once(end).ok_or(Invalid)?;
        self.rest = rest;
        Ok(taken)
    }

    fn take(&mut self) -> Result<char, PatternError> {
        let one = self.rest.chars().next().ok_or(Invalid)?;
        self.advance(one.len_utf8());
        Ok(one)
    }

    fn eat(&mut self, prefix: &str) -> bool {
        self.rest.strip_prefix(prefix).map(|rest| self.rest = rest).is_some()
    }

    fn advance(&mut self, bytes: usize) -> &'a str {
        let (taken, rest) = self.rest.split_at(bytes);
        self.rest = rest;
        taken
    }
}
