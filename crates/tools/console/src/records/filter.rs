//! Which records a search is for. What people type is plain text, never a pattern or a script.

use regex::bytes::{Regex, RegexBuilder};
use semel_record::RecordView;
use serde::Deserialize;

use super::{field::FieldFilter, json::unescape, record::RecordState};
use crate::{
    error::{Failure, Result},
    page::given,
    schemas::decode::Decoded,
};

const TERM_BYTES_MAX: usize = 1024;

/// A filter as the query has it. An empty text is none.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct FilterParams {
    key: String,
    header: String,
    text: String,
    field: String,
    state: Option<RecordState>,
    markers: Option<bool>,
}

#[derive(Debug, Default)]
pub(super) struct Filter {
    key: Option<Regex>,
    header: Option<(String, Option<Regex>)>,
    text: Option<Regex>,
    field: Option<FieldFilter>,
    pub(super) state: Option<RecordState>,
    markers: bool,
}

impl FilterParams {
    /// `markers`: whether they are shown if the query does not say.
    pub(super) fn compile(&self, markers: bool) -> Result<Filter> {
        if [&self.key, &self.header, &self.text, &self.field].iter().any(|text| text.len() > TERM_BYTES_MAX) {
            return Err(Failure::bad_request(format!(
                "the search text is longer than {TERM_BYTES_MAX} bytes"
            )));
        }
        let (name, value) = self.header.split_once('=').unwrap_or((&self.header, ""));
        Ok(Filter {
            key: term(&self.key)?,
            header: if self.header.is_empty() { None } else { Some((name.to_owned(), term(value)?)) },
            text: term(&self.text)?,
            field: given(&self.field).map(FieldFilter::parse).transpose()?,
            state: self.state,
            markers: self.markers.unwrap_or(markers),
        })
    }
}

impl Filter {
    /// Every record, with or without the markers.
    pub(super) fn all(markers: bool) -> Self {
        Self { markers, ..Self::default() }
    }

    pub(super) fn takes_state(&self, state: RecordState) -> bool {
        self.state.is_none_or(|wanted| wanted == state)
    }

    pub(super) fn takes_markers(&self) -> bool {
        self.markers
            && self.key.is_none()
            && self.header.is_none()
            && self.text.is_none()
            && self.field.is_none()
    }

    /// Whether it looks into the key, and into the value.
    pub(super) const fn reads(&self) -> [bool; 2] {
        [self.key.is_some() || self.text.is_some(), self.field.is_some() || self.text.is_some()]
    }

    /// `decoded` has the key and the value. Text is found in the stored bytes too, where JSON would show it as base64.
    pub(super) fn takes(&self, record: &RecordView<'_>, decoded: &[Option<Decoded>; 2]) -> bool {
        let [key_json, value_json] =
            decoded.each_ref().map(|part| Some(part.as_ref()?.json.as_ref()?.as_bytes()));
        let tags = decoded[1].as_ref().and_then(|value| value.tags.as_deref());
        let has = |term: &Regex, bytes: Option<&[u8]>| bytes.is_some_and(|bytes| contains(bytes, term));
        let has_header = |(name, term): &(String, Option<Regex>)| {
            let mut named = record.headers().filter(|(key, _)| *key == name.as_bytes());
            named.any(|(_, value)| term.as_ref().is_none_or(|term| has(term, value)))
        };
        let has_text = |term: &Regex| {
            [key_json, value_json, record.key, record.value].into_iter().any(|bytes| has(term, bytes))
                || record.headers().any(|(key, value)| has(term, Some(key)) || has(term, value))
        };
        self.key.as_ref().is_none_or(|term| has(term, key_json) || has(term, record.key))
            && self.header.as_ref().is_none_or(has_header)
            && self.text.as_ref().is_none_or(has_text)
            && self.field.as_ref().is_none_or(|field| {
                value_json.or(record.value).is_some_and(|value| field.matches(value, tags))
            })
    }
}

/// Many JSON encoders escape non-ASCII characters, slashes or `<`, so the unescaped text is searched too.
fn contains(bytes: &[u8], term: &Regex) -> bool {
    term.is_match(bytes) || bytes.contains(&b'\\') && term.is_match(&unescape(bytes))
}

/// Finds `text` in any case, in time that is linear in what is searched.
pub(super) fn term(text: &str) -> Result<Option<Regex>> {
    let compile = || RegexBuilder::new(&regex::escape(text)).case_insensitive(true).build();
    (!text.is_empty()).then(compile).transpose().map_err(|error| Failure::bad_request(error.to_string()))
}
