//! A request's query parameters and headers.

use std::{fmt::Display, ops::RangeInclusive, str::FromStr};

use bytes::Bytes;
use hyper::HeaderMap;
use percent_encoding::percent_decode_str;

use crate::rest::problem::Problem;

/// The only parameter that may be repeated.
const REPEATABLE: &str = "header";

/// Decoded parameters. Values are bytes, as a record's key need not be text.
pub(crate) struct Parameters(Vec<(&'static str, Bytes)>);

impl Parameters {
    pub(crate) fn parse(query: &str, known: &[&'static str]) -> Result<Self, Problem> {
        let decode = |text: &str| percent_decode_str(&text.replace('+', " ")).collect::<Bytes>();
        let is_escape = |rest: &str| rest.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
        if !query.split('%').skip(1).all(is_escape) {
            return Err(Problem::invalid("the query has an invalid escape: write a percent sign as %25"));
        }
        let mut parameters = Self(Vec::new());
        for pair in query.split('&').filter(|pair| !pair.is_empty()) {
            let (given, value) = pair.split_once('=').unwrap_or((pair, ""));
            let decoded = decode(given);
            let Some(&name) = known.iter().find(|name| decoded == **name) else {
                let known = if known.is_empty() { "none".to_owned() } else { known.join(", ") };
                return Err(Problem::invalid(format!(
                    "unknown parameter {given:?}; this operation takes {known}"
                )));
            };
            if name != REPEATABLE && parameters.get(name).is_some() {
                return Err(Problem::invalid(format!("the parameter {name} is given twice")));
            }
            parameters.0.push((name, decode(value)));
        }
        Ok(parameters)
    }

    pub(crate) fn all(&self, name: &'static str) -> impl Iterator<Item = &Bytes> {
        self.0.iter().filter(move |(given, _)| *given == name).map(|(_, value)| value)
    }

    pub(crate) fn get(&self, name: &'static str) -> Option<&Bytes> {
        self.all(name).next()
    }

    pub(crate) fn text(&self, name: &'static str) -> Result<Option<&str>, Problem> {
        let text = self.get(name).map(|value| str::from_utf8(value)).transpose();
        text.map_err(|_| Problem::invalid(format!("{name} is not valid UTF-8")))
    }

    pub(crate) fn number<T: FromStr + PartialOrd + Display>(
        &self,
        name: &'static str,
        range: RangeInclusive<T>,
    ) -> Result<Option<T>, Problem> {
        let Some(value) = self.get(name) else { return Ok(None) };
        let number = str::from_utf8(value).ok().and_then(|text| text.parse::<T>().ok());
        number.filter(|number| range.contains(number)).map(Some).ok_or_else(|| {
            Problem::invalid(format!("{name} must be an integer from {} to {}", range.start(), range.end()))
        })
    }

    pub(crate) fn partition(&self) -> Result<Option<i32>, Problem> {
        self.number("partition", 0..=i32::MAX)
    }

    /// One of two named values. The first is the default.
    pub(crate) fn choice<T>(
        &self,
        name: &'static str,
        [default, other]: [(&str, T); 2],
    ) -> Result<T, Problem> {
        match self.get(name) {
            Some(value) if *value == other.0 => Ok(other.1),
            Some(value) if *value != default.0 => {
                Err(Problem::invalid(format!("{name} must be {} or {}", default.0, other.0)))
            }
            _ => Ok(default.1),
        }
    }
}

/// A header that is text, and is given at most once.
pub(crate) fn single_header<'a>(headers: &'a HeaderMap, name: &str) -> Result<Option<&'a str>, Problem> {
    let mut values = headers.get_all(name).into_iter();
    let first = values.next().map(|value| str::from_utf8(value.as_bytes())).transpose();
    if values.next().is_some() {
        return Err(Problem::invalid(format!("the header {name} is given twice")));
    }
    first.map_err(|_| Problem::invalid(format!("the header {name} is not valid UTF-8")))
}
