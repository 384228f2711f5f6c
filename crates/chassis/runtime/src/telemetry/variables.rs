//! The `OTEL_` variables, by the types of OpenTelemetry's specification. A value that is not valid counts as unset, with a warning.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use percent_encoding::percent_decode_str;

/// The largest number that the specification asks for. As a timeout in milliseconds it stands for none.
const NUMBER_MAX: u32 = i32::MAX as u32;

/// The `OTEL_` variables of a process, and the warnings that reading them gave.
pub(super) struct Variables {
    /// Trimmed, and without the empty ones, which count as unset.
    values: BTreeMap<String, String>,
    read: BTreeSet<String>,
    warnings: Vec<String>,
}

impl Variables {
    pub(super) fn new(all: impl IntoIterator<Item = (String, String)>) -> Self {
        let mut values: BTreeMap<String, String> = all
            .into_iter()
            .map(|(name, value)| (name, value.trim().to_owned()))
            .filter(|(name, value)| name.starts_with("OTEL_") && !value.is_empty())
            .collect();
        remove_service_links(&mut values);
        Self { values, read: BTreeSet::new(), warnings: Vec::new() }
    }

    /// The names of those that are set.
    pub(super) fn names(&self) -> Vec<&str> {
        self.values.keys().map(String::as_str).collect()
    }

    pub(super) fn was_read(&self, name: &str) -> bool {
        self.read.contains(name)
    }

    /// Adds a warning, unless it is there: both signals read the variables that they share.
    pub(super) fn warn(&mut self, warning: String) {
        if !self.warnings.contains(&warning) {
            self.warnings.push(warning);
        }
    }

    /// Adds a warning for each variable that nothing has read.
    pub(super) fn warn_of_unread(&mut self) {
        let unread = self.values.keys().filter(|name| !self.read.contains(*name));
        self.warnings.extend(unread.map(|name| format!("{name} is not supported, and is ignored")));
    }

    pub(super) fn into_warnings(self) -> Vec<String> {
        self.warnings
    }

    pub(super) fn text(&mut self, name: &str) -> Option<String> {
        self.read.insert(name.to_owned());
        self.values.get(name).cloned()
    }

    /// What `parse` makes of the value. If that is `None`, the warning says what was `expected`.
    pub(super) fn parsed<T>(
        &mut self,
        name: &str,
        expected: &str,
        parse: impl FnOnce(&str) -> Option<T>,
    ) -> Option<T> {
        let text = self.text(name)?;
        let value = parse(&text);
        if value.is_none() {
            self.warn(format!("{name}: {} is ignored: expected {expected}", shown(&text)));
        }
        value
    }

    /// Only `true`, in any letter case, is true.
    pub(super) fn boolean(&mut self, name: &str) -> Option<bool> {
        self.text(name)?;
        Some(self.choice(name, &[("true", true), ("false", false)]).unwrap_or(false))
    }

    /// From `min` to 2³¹ − 1, inclusive.
    pub(super) fn integer(&mut self, name: &str, min: u32) -> Option<u32> {
        self.number(name, min, "a whole number")
    }

    /// At least `min` milliseconds.
    pub(super) fn duration(&mut self, name: &str, min: u32) -> Option<Duration> {
        self.number(name, min, "milliseconds").map(|millis| Duration::from_millis(millis.into()))
    }

    /// A duration of which 0 means no limit.
    pub(super) fn timeout(&mut self, name: &str) -> Option<Duration> {
        let timeout = self.duration(name, 0)?;
        Some(if timeout.is_zero() { Duration::from_millis(NUMBER_MAX.into()) } else { timeout })
    }

    /// One of the `known` words, in any letter case.
    pub(super) fn choice<T: Copy>(&mut self, name: &str, known: &[(&str, T)]) -> Option<T> {
        let text = self.text(name)?;
        self.word(name, &text, known)
    }

    /// The `known` words of a list with commas; `None` if it has none of them.
    pub(super) fn choices<T: Copy>(&mut self, name: &str, known: &[(&str, T)]) -> Option<Vec<T>> {
        let text = self.text(name)?;
        let words = text.split(',').map(str::trim).filter(|word| !word.is_empty());
        let chosen: Vec<T> = words.filter_map(|word| self.word(name, word, known)).collect();
        (!chosen.is_empty()).then_some(chosen)
    }

    /// The entries of `key=value,key=value` that `convert` takes, percent-decoded. Warnings name the others by position only, since they
    /// may be secret.
    pub(super) fn pairs<T>(
        &mut self,
        name: &str,
        expected: &str,
        convert: impl Fn(&str, &str) -> Option<T>,
    ) -> Option<Vec<T>> {
        let pair = |entry: &str| {
            let (key, value) = entry.split_once('=').filter(|(key, _)| !key.trim().is_empty())?;
            let [key, value] = [key, value].map(|part| percent_decode_str(part.trim()).decode_utf8().ok());
            convert(&key?, &value?)
        };
        let (text, mut pairs) = (self.text(name)?, Vec::new());
        for (position, entry) in (1..).zip(text.split(',')).filter(|(_, entry)| !entry.trim().is_empty()) {
            match pair(entry) {
                Some(pair) => pairs.push(pair),
                None => self.warn(format!("{name}: entry {position} is ignored: expected {expected}")),
            }
        }
        Some(pairs)
    }

    fn number(&mut self, name: &str, min: u32, unit: &str) -> Option<u32> {
        self.parsed(name, &format!("{unit} from {min} to {NUMBER_MAX}"), |text| {
            text.parse().ok().filter(|number| (min..=NUMBER_MAX).contains(number))
        })
    }

    fn word<T: Copy>(&mut self, name: &str, word: &str, known: &[(&str, T)]) -> Option<T> {
        let found = known.iter().find(|(text, _)| text.eq_ignore_ascii_case(word));
        if found.is_none() {
            let known: Vec<&str> = known.iter().map(|(text, _)| *text).collect();
            self.warn(format!("{name}: {} is ignored: expected {}", shown(word), known.join(" or ")));
        }
        found.map(|(_, value)| *value)
    }
}

/// For a service named `otel-collector`, Kubernetes puts `OTEL_COLLECTOR_PORT` and a dozen others into every pod.
fn remove_service_links(values: &mut BTreeMap<String, String>) {
    let services: Vec<String> =
        values.keys().filter_map(|name| Some(name.strip_suffix("_SERVICE_HOST")?.to_owned())).collect();
    values.retain(|name, _| {
        let mut suffixes = services.iter().filter_map(|service| name.strip_prefix(service.as_str()));
        !suffixes.any(|suffix| {
            ["_PORT", "_SERVICE_HOST", "_SERVICE_PORT"].iter().any(|link| suffix.starts_with(link))
        })
    });
}

/// A word or a number is quoted. Anything else may be a secret that was put into the wrong variable.
fn shown(text: &str) -> String {
    let is_word = text.len() <= 40 && !text.contains(['=', ':', '@', ' ']);
    if is_word { format!("{text:?}") } else { "its value".to_owned() }
}
