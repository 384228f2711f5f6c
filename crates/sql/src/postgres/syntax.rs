//! The syntax of libpq's connection strings: a URI, `keyword=value` pairs, or the name of a database.
//!
//! Errors never quote the string, because any part of a malformed one may belong to a password.

use std::{iter::Peekable, str::Chars};

use percent_encoding::percent_decode_str;
use url::Url;

use super::{invalid, parameters::is_keyword};

/// The parameters of a connection string, in order. Their names have not been checked.
#[derive(Default, PartialEq, Eq)]
pub(super) struct ParsedString {
    /// Those that are identified by their position. They count only if they are not empty.
    pub(super) positional: Vec<(&'static str, String)>,
    pub(super) named: Vec<(String, String)>,
    /// Whether it is a URI that is a web URL too, as sqlx takes them.
    pub(super) is_web_url: bool,
}

impl ParsedString {
    pub(super) fn pairs(&self) -> impl Iterator<Item = (&str, &str)> {
        let positional = self.positional.iter().map(|(name, value)| (*name, value.as_str()));
        positional.chain(self.named.iter().map(|(name, value)| (name.as_str(), value.as_str())))
    }
}

pub(super) fn parse(text: &str) -> sqlx::Result<ParsedString> {
    match split_scheme(text) {
        Some((_, rest)) => parse_uri(rest),
        None if text.contains('=') => parse_pairs(text),
        // Probably a URI without its scheme. The server would repeat it, password included, as the name of a missing database.
        None if text.contains([':', '/']) => {
            Err(invalid("expected a URI, keyword=value pairs or a database name"))
        }
        None => Ok(ParsedString { positional: vec![("dbname", text.to_owned())], ..Default::default() }),
    }
}

/// The scheme of a URI, and what follows its colon.
pub(super) fn split_scheme(text: &str) -> Option<(&str, &str)> {
    let is_scheme = |scheme: &str| scheme.chars().all(|c| c.is_ascii_alphanumeric() || "+-.".contains(c));
    text.trim_start().split_once(':').filter(|(scheme, _)| is_scheme(scheme))
}

/// Errors: also for a URI that means something else as a web URL. The wrong one of the two could select other tables.
pub(super) fn parse_unambiguous(text: &str) -> sqlx::Result<ParsedString> {
    let text = if split_scheme(text).is_some() { text.trim() } else { text };
    let parsed = parse(text)?;
    match parse_web_url(text) {
        Some(url) if !selecting(&url).eq(selecting(&parsed)) => Err(invalid(
            "the URI is ambiguous: psql and sqlx read it differently. Use the keyword=value form, or write a space as %20, + as %2B, \
             # as %23 and a / in a name as %2F",
        )),
        url => Ok(ParsedString { is_web_url: url.is_some(), ..parsed }),
    }
}

/// A wrong password or application name selects nothing else.
fn selecting(parsed: &ParsedString) -> impl Iterator<Item = (&str, &str)> {
    parsed.pairs().filter(|(name, _)| !matches!(*name, "password" | "application_name"))
}

/// In a web URL, `+` is a space and `#` starts a fragment. `None` if that gives nothing usable.
pub(super) fn parse_web_url(text: &str) -> Option<ParsedString> {
    let mut url = Url::parse(text).ok()?;
    // A `#` in the credentials starts no comment if the host or another parameter follows it.
    let is_in_credentials = parse(text).is_ok_and(|parsed| {
        parsed.pairs().any(|(name, value)| matches!(name, "user" | "password") && value.contains('#'))
    });
    let is_cut_short =
        is_in_credentials && url.fragment().is_some_and(|fragment| fragment.contains(['@', '=']));
    if is_cut_short || url.host_str().is_some_and(|host| host.contains(',')) {
        return None;
    }
    url.set_fragment(None);
    url.set_query(url.query().map(|query| query.replace('+', "%20")).as_deref());
    if url.path().starts_with("//") {
        url.set_path(&format!("/{}", url.path().trim_start_matches('/')));
    }
    parse(url.as_str()).ok()
}

/// Unlike libpq, accepts an unescaped `@` or `%` in a password and `=` in a value.
fn parse_uri(text: &str) -> sqlx::Result<ParsedString> {
    let (credentials, hosts, rest) = text.strip_prefix("//").map_or(("", "", text), split_authority);
    let (user, password) = credentials.split_once(':').unwrap_or((credentials, ""));
    let (path, query) = rest.split_once('?').unwrap_or((rest, ""));
    if hosts.is_empty() && path.contains('@') && (path.contains(':') || !text.starts_with("//")) {
        return Err(invalid("the URI must begin with postgresql:// and the user name"));
    }
    let (hosts, ports): (Vec<_>, Vec<_>) = hosts.split(',').map(split_port).collect::<sqlx::Result<_>>()?;
    let positional = vec![
        ("user", decode(user)?),
        ("password", decode(password)?),
        ("host", decode(&hosts.join(","))?),
        ("port", decode(&ports.join(","))?),
        ("dbname", decode(path.strip_prefix('/').unwrap_or(path))?),
    ];
    let named = query.split('&').filter(|pair| !pair.is_empty()).map(|pair| {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        Ok((decode(name)?, decode(value)?))
    });
    Ok(ParsedString { positional, named: named.collect::<sqlx::Result<_>>()?, is_web_url: false })
}

/// Returns the credentials, the hosts, and the rest of the URI.
fn split_authority(text: &str) -> (&str, &str, &str) {
    // A password may contain `?`, but the `@` of `host?user=app@example` belongs to the query.
    let has_query = |part: &str| {
        let pairs = part.split_once('?').into_iter().flat_map(|(_, query)| query.split('&'));
        pairs.filter_map(|pair| pair.split_once('=')).any(|(name, _)| is_keyword(name))
    };
    let start = text
        .find(['@', '/'])
        .filter(|&at| text[at..].starts_with('@') && !has_query(&text[..at]))
        .unwrap_or(0);
    let (authority, rest) =
        text.split_at(text[start..].find(['/', '?']).map_or(text.len(), |end| start + end));
    let (credentials, hosts) = authority.rsplit_once('@').unwrap_or(("", authority));
    (credentials, hosts, rest)
}

fn split_port(text: &str) -> sqlx::Result<(&str, &str)> {
    let Some(bracketed) = text.strip_prefix('[') else {
        return Ok(text.split_once(':').unwrap_or((text, "")));
    };
    let parts = match bracketed.split_once(']') {
        None | Some(("", _)) => None,
        Some((host, "")) => Some((host, "")),
        Some((host, rest)) => rest.strip_prefix(':').map(|port| (host, port)),
    };
    parts.ok_or_else(|| invalid("an IPv6 host must have the form [ADDRESS] or [ADDRESS]:PORT"))
}

fn decode(text: &str) -> sqlx::Result<String> {
    let decoded = percent_decode_str(text).decode_utf8();
    decoded
        .map(Into::into)
        .map_err(|_| invalid("a percent-encoded value is not UTF-8; write a percent sign as %25"))
}

fn parse_pairs(text: &str) -> sqlx::Result<ParsedString> {
    let skip_spaces = |rest: &mut Peekable<Chars<'_>>| while rest.next_if(|&c| is_space(c)).is_some() {};
    let (mut rest, mut parsed) = (text.chars().peekable(), ParsedString::default());
    loop {
        skip_spaces(&mut rest);
        if rest.peek().is_none() {
            return Ok(parsed);
        }
        let position = parsed.named.len() + 1;
        let name = std::iter::from_fn(|| rest.next_if(|&c| c != '=' && !is_space(c))).collect();
        skip_spaces(&mut rest);
        if rest.next() != Some('=') {
            return Err(invalid(format!(
                "parameter {position} has no \"=\"; put a value with spaces in single quotes"
            )));
        }
        skip_spaces(&mut rest);
        let (is_quoted, mut value) = (rest.next_if_eq(&'\'').is_some(), String::new());
        loop {
            match rest.next() {
                Some('\\') => value.extend(rest.next()),
                Some('\'') if is_quoted => break,
                Some(c) if is_quoted || !is_space(c) => value.push(c),
                None if is_quoted => {
                    return Err(invalid(format!("parameter {position} has no closing quote")));
                }
                _ => break,
            }
        }
        parsed.named.push((name, value));
    }
}

/// C's `isspace`. Other Unicode spaces are part of a value.
fn is_space(c: char) -> bool {
    c.is_ascii() && c.is_whitespace()
}
