//! `ssl.principal.mapping.rules` (KIP-371): from a certificate's subject to a user's name.
//!
//! ```text
//! RULE:^CN=(.*?),OU=Services.*$/$1/L, DEFAULT
//! ```
//!
//! The first rule whose pattern matches the whole subject decides. Patterns are those of the `regex` crate, which run in linear time and
//! have neither look-around nor back-references; replacements are Java's.

use regex::{Captures, Regex, RegexBuilder};

/// The most memory of one compiled pattern, in bytes.
const PATTERN_BYTES_MAX: usize = 4 << 20;

/// A list of rules.
#[derive(Clone, Debug)]
pub struct PrincipalRules(Vec<Rule>);

/// A rule that cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("rule {number}: {problem}")]
pub struct InvalidRule {
    /// Counted from 1.
    number: usize,
    problem: String,
}

#[derive(Clone, Debug)]
enum Rule {
    Default,
    Replace { whole: Regex, pattern: Regex, replacement: Vec<Piece>, case: fn(&str) -> String },
}

#[derive(Clone, Debug)]
enum Piece {
    Literal(char),
    Group(usize),
}

impl PrincipalRules {
    /// Reads the setting's value. Without any rule it is `DEFAULT`.
    pub fn parse(text: &str) -> Result<Self, InvalidRule> {
        let is_between = |c: char| c == ',' || c.is_whitespace();
        let (mut rules, mut rest) = (Vec::new(), text.trim_start_matches(is_between));
        while !rest.is_empty() {
            let (rule, behind) =
                Rule::parse(rest).map_err(|problem| InvalidRule { number: rules.len() + 1, problem })?;
            rules.push(rule);
            rest = behind.trim_start_matches(is_between);
        }
        Ok(Self(if rules.is_empty() { vec![Rule::Default] } else { rules }))
    }

    /// The user's name for a subject in RFC 2253's form; `None` if no rule matches it.
    #[must_use]
    pub fn user(&self, subject: &str) -> Option<String> {
        self.0.iter().find_map(|rule| match rule {
            Rule::Default => Some(subject.to_owned()),
            Rule::Replace { whole, pattern, replacement, case } => {
                whole.is_match(subject).then(|| case(&replace_all(pattern, replacement, subject)))
            }
        })
    }
}

impl Rule {
    /// The rule at the start of `text`, and what is behind it.
    fn parse(text: &str) -> Result<(Self, &str), String> {
        let malformed = || "expected DEFAULT or RULE:PATTERN/REPLACEMENT/ with an optional L or U".to_owned();
        let (rule, rest) = match text.strip_prefix("DEFAULT") {
            Some(rest) => (Self::Default, rest),
            None => {
                let (source, rest) =
                    text.strip_prefix("RULE:").and_then(until_slash).ok_or_else(malformed)?;
                let (replacement, rest) = until_slash(rest).ok_or_else(malformed)?;
                let (case, rest): (fn(&str) -> String, _) = match rest.split_at_checked(1) {
                    Some(("L", rest)) => (str::to_lowercase, rest),
                    Some(("U", rest)) => (str::to_uppercase, rest),
                    _ => (str::to_owned, rest),
                };
                let (pattern, whole) = (compile(source)?, compile(&format!(r"\A(?:{source})\z"))?);
                let replacement = pieces(replacement, &pattern)?;
                (Self::Replace { whole, pattern, replacement, case }, rest)
            }
        };
        let rest = rest.trim_start();
        if rest.is_empty() || rest.starts_with(',') { Ok((rule, rest)) } else { Err(malformed()) }
    }
}

/// Splits at the first slash that no backslash escapes.
fn until_slash(text: &str) -> Option<(&str, &str)> {
    let mut is_escaped = false;
    let at = text.find(|c| {
        let is_end = c == '/' && !is_escaped;
        is_escaped = c == '\\' && !is_escaped;
        is_end
    })?;
    Some((&text[..at], &text[at + 1..]))
}

fn compile(source: &str) -> Result<Regex, String> {
    RegexBuilder::new(source).size_limit(PATTERN_BYTES_MAX).build().map_err(|error| {
        // Its last line is the reason; those above draw the pattern.
        let text = error.to_string();
        format!("invalid pattern: {}", text.lines().last().unwrap_or_default().trim_start_matches("error: "))
    })
}

/// Reads a replacement: `\c` is `c`; `${name}` and `$N` are groups, with as many digits as name one. As in Kafka, `$N` of a group that the
/// pattern lacks stays as it is.
fn pieces(replacement: &str, pattern: &Regex) -> Result<Vec<Piece>, String> {
    let (mut pieces, mut chars) = (Vec::new(), replacement.chars().peekable());
    while let Some(c) = chars.next() {
        match c {
            '\\' => pieces.extend(chars.next().map(Piece::Literal)),
            '$' if chars.next_if_eq(&'{').is_some() => {
                let name: String = chars.by_ref().take_while(|c| *c != '}').collect();
                let group = pattern.capture_names().position(|own| own == Some(&name));
                pieces.push(Piece::Group(group.ok_or_else(|| format!("the pattern has no group {name:?}"))?));
            }
            '$' if chars.peek().is_some_and(char::is_ascii_digit) => {
                let mut group = None;
                while let Some(digit) = chars.peek().and_then(|c| c.to_digit(10))
                    && let longer = group.unwrap_or(0) * 10 + digit as usize
                    && longer < pattern.captures_len()
                {
                    group = Some(longer);
                    chars.next();
                }
                pieces.push(group.map_or(Piece::Literal('$'), Piece::Group));
            }
            '$' => return Err(r"a $ in the replacement must name a group, or be written \$".to_owned()),
            other => pieces.push(Piece::Literal(other)),
        }
    }
    Ok(pieces)
}

/// As Java's `replaceAll`, which also replaces an empty match right behind another. Names must come out as in Kafka: ACLs hold them.
fn replace_all(pattern: &Regex, replacement: &[Piece], subject: &str) -> String {
    let (mut name, mut copied, mut from) = (String::new(), 0, Some(0));
    while let Some(groups) = from.and_then(|from| pattern.captures_at(subject, from)) {
        let found = groups.get_match();
        name.push_str(&subject[copied..found.start()]);
        expand(replacement, &groups, &mut name);
        copied = found.end();
        from = match found.is_empty() {
            true => subject[copied..].chars().next().map(|c| copied + c.len_utf8()),
            false => Some(copied),
        };
    }
    name + &subject[copied..]
}

fn expand(replacement: &[Piece], groups: &Captures<'_>, name: &mut String) {
    for piece in replacement {
        match *piece {
            Piece::Literal(c) => name.push(c),
            Piece::Group(group) => name.extend(groups.get(group).map(|found| found.as_str())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subjects_become_names() {
        let several = r"RULE:^CN=(.*?),OU=Services.*$/$1/L , RULE:^CN=(.*?),O=(.*)$/$1@$2/U,,DEFAULT";
        for (rules, subject, user) in [
            ("", "CN=a,O=b", Some("CN=a,O=b")),
            (several, "CN=Shop,OU=Services,O=b", Some("shop")),
            (several, "CN=a,O=b", Some("A@B")),
            (several, "O=b", Some("O=b")),
            ("RULE:CN=(a)/$1/", "CN=a,O=b", None),
            ("RULE:CN=a|O=b/x/", "CN=a,O=b", None),
            (r"RULE:^CN=spiffe:\/\/(.*)$/id\/$1\$/", "CN=spiffe://x", Some("id/x$")),
            ("RULE:^CN=(?<name>[a-z]{1,3})(x)?$/${name}$2$11$3/", "CN=é", None),
            ("RULE:^CN=(?<name>[a-c]{1,3})(x)?$/${name}$2$11$3/", "CN=ab", Some("abab1$3")),
            ("RULE:^.*$/admin/", "CN=é", Some("admin")),
            ("RULE:.*/admin/", "CN=é", Some("adminadmin")),
        ] {
            assert_eq!(
                PrincipalRules::parse(rules).unwrap().user(subject).as_deref(),
                user,
                "{rules}: {subject}"
            );
        }
    }

    #[test]
    fn mistakes_are_named() {
        for (rules, problem) in [
            ("default", "rule 1: expected"),
            ("DEFAULT/L", "rule 1: expected"),
            ("DEFAULT,RULE:a/b", "rule 2: expected"),
            ("RULE:a/b/LU", "rule 1: expected"),
            ("RULE:a)|(b/c/", "rule 1: invalid pattern"),
            ("RULE:(?=a)/b/", "rule 1: invalid pattern: look-around"),
            ("RULE:a/$/", "rule 1: a $"),
            ("RULE:a/${b}/", "rule 1: the pattern has no group"),
        ] {
            let said = PrincipalRules::parse(rules).unwrap_err().to_string();
            assert!(said.starts_with(problem), "{rules}: {said}");
        }
    }
}
