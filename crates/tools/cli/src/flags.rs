//! Value parsers for flags: durations, sizes and whole numbers, with or without units.

use std::{fmt, ops::RangeInclusive, time::Duration};

use crate::output::size;

/// A day in seconds: the most that a timeout may be.
pub(crate) const DAY_SECONDS: u64 = 86_400;
/// A century in seconds: no limit in practice, and safe to add to any clock.
pub(crate) const CENTURY_SECONDS: u64 = 36_500 * DAY_SECONDS;

/// The section of each help that has the flags of all commands.
pub(crate) const GLOBAL_HEADING: &str = "Global options";

/// A value with the text that it was read from, for warnings about other tools' syntax.
#[derive(Clone)]
pub(crate) struct Spelled<T> {
    pub(crate) text: String,
    pub(crate) value: T,
}

impl<T: fmt::Debug> fmt::Debug for Spelled<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.value.fmt(f)
    }
}

/// Keeps the text beside what `parse` makes of it.
pub(crate) fn spelled<T, E>(
    parse: fn(&str) -> Result<T, E>,
) -> impl Fn(&str) -> Result<Spelled<T>, E> + Clone {
    move |text| Ok(Spelled { text: text.to_owned(), value: parse(text)? })
}

/// A duration as whole seconds; a bare number is seconds.
pub fn seconds(range: RangeInclusive<u64>) -> impl Fn(&str) -> Result<u64, String> + Clone {
    move |text| whole_units(text, Duration::from_secs(1), "seconds", &range)
}

/// A duration as whole milliseconds; a bare number is milliseconds.
pub(crate) fn millis(range: RangeInclusive<u64>) -> impl Fn(&str) -> Result<u64, String> + Clone {
    move |text| whole_units(text, Duration::from_millis(1), "milliseconds", &range)
}

/// A duration of any length as whole seconds. A longer one than [`CENTURY_SECONDS`] is that.
pub(crate) fn any_seconds(text: &str) -> Result<u64, String> {
    let seconds = text.parse().or_else(|_| seconds(0..=u64::MAX)(text))?;
    Ok(seconds.min(CENTURY_SECONDS))
}

/// A size of 1 to `max` bytes.
pub(crate) fn bytes(max: u32) -> impl Fn(&str) -> Result<u32, String> + Clone {
    move |text| {
        let bytes = semel_model::input::size(text).map_err(|error| error.to_string())?;
        let bytes = u32::try_from(bytes).ok().filter(|bytes| (1..=max).contains(bytes));
        bytes.ok_or_else(|| format!("expected 1 B to {}", size(max.into())))
    }
}

/// Bytes per second: a size, with or without `/s`.
pub(crate) fn byte_rate(text: &str) -> Result<u64, String> {
    let text = text.trim();
    match semel_model::input::size(text.strip_suffix("/s").unwrap_or(text)) {
        Ok(0) => Err("the rate must be above 0; leave the flag out for no limit".to_owned()),
        read => read.map_err(|error| error.to_string()),
    }
}

/// A whole number, with or without `_` between its digits and spaces around it.
pub(crate) fn integer<T: TryFrom<i64> + std::str::FromStr>(text: &str) -> Result<T, String> {
    text.parse().or_else(|_| {
        let number = semel_model::input::integer(text).map_err(|error| error.to_string())?;
        T::try_from(number).map_err(|_| format!("{number} is out of range"))
    })
}

/// The number that a value of a topic setting stands for: milliseconds or bytes, as the setting's name says.
pub(crate) fn setting_number(name: &str, value: &str) -> Option<i64> {
    semel_model::input::integer(value).ok().or_else(|| match name.rsplit('.').next()? {
        "ms" => {
            semel_model::input::duration(value, Duration::from_millis(1)).ok()?.as_millis().try_into().ok()
        }
        "bytes" => semel_model::input::size(value).ok()?.try_into().ok(),
        _ => None,
    })
}

/// A partition and its brokers: `0=1,2`.
pub(crate) fn assignment(text: &str) -> Result<(i32, Vec<i32>), String> {
    let wrong = || "expected PARTITION=BROKER,BROKER, such as 0=1,2".to_owned();
    let (partition, brokers) = text.split_once('=').ok_or_else(wrong)?;
    let partition = integer(partition).ok().filter(|&partition: &i32| partition >= 0).ok_or_else(wrong)?;
    let brokers: Option<Vec<i32>> = semel_model::input::list(brokers).map(|one| one.parse().ok()).collect();
    let brokers = brokers.filter(|brokers| !brokers.is_empty()).ok_or_else(wrong)?;
    Ok((partition, brokers))
}

fn whole_units(text: &str, unit: Duration, name: &str, range: &RangeInclusive<u64>) -> Result<u64, String> {
    let nanos = semel_model::input::duration(text, unit).map_err(|error| error.to_string())?.as_nanos();
    if !nanos.is_multiple_of(unit.as_nanos()) {
        return Err(format!("expected a whole number of {name}"));
    }
    let count = u64::try_from(nanos / unit.as_nanos()).ok().filter(|count| range.contains(count));
    count.ok_or_else(|| format!("expected {} to {} {name}", range.start(), range.end()))
}
