//! Points in time: printed as RFC 3339 in UTC, read from ISO 8601 or as a count since the Unix epoch.

use jiff::{fmt::temporal::Pieces, tz::Offset};
use semel_model::Timestamp;

/// A time that was read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ParsedTime {
    pub(crate) time: Timestamp,
    /// The unit that a bare number was taken to have, if that is not milliseconds.
    pub(crate) inferred_unit: Option<&'static str>,
}

/// `2026-11-29T21:05:07.250Z`; beyond the year 9999, the milliseconds.
pub(crate) fn format(time: Timestamp) -> String {
    match jiff::Timestamp::from_millisecond(time.get()) {
        Ok(time) => format!("{time:.3}"),
        Err(_) => format!("{} ms", time.get()),
    }
}

/// Reads ISO 8601, which is UTC without an offset and midnight without a time of day, or a count since the Unix epoch.
///
/// A count is milliseconds, unless it has a unit or as many digits as the present has in seconds, microseconds or
/// nanoseconds: as milliseconds those would be early in 1970, or after the year 33000.
pub(crate) fn parse(text: &str) -> Option<ParsedTime> {
    let text = text.trim();
    let inferred = |ms, unit| Some(ParsedTime { time: Timestamp(ms), inferred_unit: Some(unit) });
    let exact = |ms| Some(ParsedTime { time: Timestamp(ms), inferred_unit: None });
    if let Ok(count) = semel_model::input::integer(text) {
        return match count.checked_ilog10() {
            Some(9) => inferred(count * 1000, "seconds"),
            Some(15) => inferred(count / 1000, "microseconds"),
            Some(18) if count < 5_000_000_000_000_000_000 => inferred(count / 1_000_000, "nanoseconds"),
            _ => exact(count),
        };
    }
    let is_digits = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    if let Some((whole, fraction)) = text.split_once('.')
        && is_digits(whole)
        && is_digits(fraction)
    {
        // As Python's `time.time()` and `date +%s.%N` print it, and milliseconds that went through a float.
        return match whole.len() {
            10 => inferred(format!("{whole}{fraction:0<3.3}").parse().ok()?, "seconds"),
            13 => exact(whole.parse().ok()?),
            _ => None,
        };
    }
    for (unit, length) in [("ms", 1), ("s", 1000)] {
        if let Some(count) = text.strip_suffix(unit).filter(|count| is_digits(count)) {
            return exact(count.parse::<i64>().ok()?.checked_mul(length)?);
        }
    }
    let text = padded(text.strip_suffix(" UTC").unwrap_or(text));
    let pieces = Pieces::parse(&text).ok()?;
    let offset = match (pieces.to_numeric_offset(), pieces.time_zone_annotation()) {
        (Some(offset), _) => offset,
        (None, None) => Offset::UTC,
        // There is no database of time zones here.
        (None, Some(_)) => return None,
    };
    let civil = pieces.date().to_datetime(pieces.time().unwrap_or_default());
    // Through the civil epoch, because jiff's timestamps end a day before 9999-12-31 does.
    let since_epoch = civil.duration_since(jiff::civil::date(1970, 1, 1).at(0, 0, 0, 0));
    let ms = i64::try_from(since_epoch.as_nanos().div_euclid(1_000_000)).ok()?;
    exact(ms - i64::from(offset.seconds()) * 1000)
}

/// Reads a time for a command of the binary.
#[must_use]
pub fn parse_time(text: &str) -> Option<Timestamp> {
    parse(text).map(|parsed| parsed.time)
}

/// With a leading zero for each field of one digit, which ISO 8601 demands and people leave out: `2026-1-5 9:00`.
fn padded(text: &str) -> String {
    let mut padded = String::with_capacity(text.len() + 4);
    let mut is_fraction = false;
    for field in text.split_inclusive(|c: char| !c.is_ascii_digit()) {
        if !is_fraction && field.bytes().filter(u8::is_ascii_digit).count() == 1 {
            padded.push('0');
        }
        padded.push_str(field);
        is_fraction = field.ends_with(['.', ',']);
    }
    padded
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_read_as_they_are_written() {
        for (ms, text) in [
            (0, "1970-01-01T00:00:00.000Z"),
            (1_700_000_000_123, "2023-11-14T22:13:20.123Z"),
            (951_782_400_000, "2000-02-29T00:00:00.000Z"),
            (4_107_542_399_999, "2100-02-28T23:59:59.999Z"),
            (-1, "1969-12-31T23:59:59.999Z"),
        ] {
            assert_eq!(format(Timestamp(ms)), text);
            assert_eq!(parse(text).unwrap().time, Timestamp(ms));
        }
        assert_eq!(format(Timestamp(i64::MAX)), "9223372036854775807 ms");
    }

    #[test]
    fn shorter_and_shifted_forms_are_read_and_nonsense_is_not() {
        for (text, ms) in [
            ("1700000000123", 1_700_000_000_123),
            ("1700000000123.0", 1_700_000_000_123),
            ("5", 5),
            ("1700000000ms", 1_700_000_000),
            ("1700000000s", 1_700_000_000_000),
            ("9223372036854775807", i64::MAX),
            ("2023-11-14", 1_699_920_000_000),
            ("2023-11-14T22:13", 1_699_999_980_000),
            ("2023-11-14 22:13:20", 1_700_000_000_000),
            ("2023-11-14 22:13:20 UTC", 1_700_000_000_000),
            ("2023-11-14t22:13:20z", 1_700_000_000_000),
            ("2023-11-14T23:13:20.1+01:00", 1_700_000_000_100),
            ("2023-11-14T23:13:20+0100", 1_700_000_000_000),
            ("2023-11-14T23:13:20+01:00[Europe/Berlin]", 1_700_000_000_000),
            ("2023-11-14T17:13:20.123456-05:00", 1_700_000_000_123),
            ("1970-1-2 1:00", 90_000_000),
            ("9999-12-31", 253_402_214_400_000),
        ] {
            assert_eq!(parse(text), Some(ParsedTime { time: Timestamp(ms), inferred_unit: None }), "{text}");
        }
        for bad in [
            "",
            "1.5",
            "01/02/2023",
            "2023-13-01",
            "2023-02-29",
            "2023-11-14T25:00",
            "2023-11-14T10:00:00.",
            "2023-11-14T10:00[Europe/Berlin]",
        ] {
            assert_eq!(parse(bad), None, "{bad}");
        }
    }

    #[test]
    fn the_unit_of_a_count_follows_from_its_digits() {
        for (text, ms, unit) in [
            ("1700000000", 1_700_000_000_000, "seconds"),
            ("1700000000.25", 1_700_000_000_250, "seconds"),
            ("1700000000.123456789", 1_700_000_000_123, "seconds"),
            ("1700000000123456", 1_700_000_000_123, "microseconds"),
            ("1700000000123456789", 1_700_000_000_123, "nanoseconds"),
        ] {
            assert_eq!(parse(text), Some(ParsedTime { time: Timestamp(ms), inferred_unit: Some(unit) }));
        }
    }
}
