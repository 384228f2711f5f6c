//! Value parsers for flags.

use std::time::Duration;

pub(crate) fn setting(text: &str) -> Result<(String, String), &'static str> {
    text.split_once('=').map(|(name, value)| (name.to_owned(), value.to_owned())).ok_or("expected NAME=VALUE")
}

pub(crate) fn position(text: &str) -> Result<(String, i32, i64), &'static str> {
    let mut parts = text.splitn(3, ':');
    let mut parse =
        || Some((parts.next()?.to_owned(), parts.next()?.parse().ok()?, parts.next()?.parse().ok()?));
    parse().ok_or("expected TOPIC:PARTITION:OFFSET")
}

pub(crate) fn name(text: &str) -> Result<String, &'static str> {
    let is_valid = (1..=100).contains(&text.len())
        && text.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c));
    is_valid.then(|| text.to_owned()).ok_or("expected 1 to 100 letters, digits, hyphens and underscores")
}

pub(crate) fn duration(text: &str) -> Result<Duration, &'static str> {
    semel_model::input::duration(text, Duration::from_secs(1))
        .map_err(|_| "expected a duration, such as 90s or 10m")
}

pub(crate) fn rate(text: &str) -> Result<u64, &'static str> {
    semel_model::input::size(text)
        .ok()
        .filter(|rate| *rate > 0)
        .ok_or("expected a size above 0, such as 20MB")
}
