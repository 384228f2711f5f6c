//! Whole numbers, durations and sizes.

use std::time::Duration;

/// Text that is not the quantity that was expected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum QuantityError {
    /// Not a whole number.
    #[error("expected a whole number, such as 1000 or 1_000")]
    Integer,
    /// Not a duration.
    #[error("expected a duration, such as 500ms, 30s, 20m, 12h or 7d")]
    Duration,
    /// A duration in `M`.
    #[error("M could mean minutes or months: write min or months")]
    MinutesOrMonths,
    /// Not a size.
    #[error("expected a size, such as 4096, 50MB (powers of 1000) or 1GiB (powers of 1024)")]
    Size,
    /// Beyond 63 bits.
    #[error("the number is too large")]
    TooLarge,
}

/// A whole number, with or without `_` between its digits.
pub fn integer(text: &str) -> Result<i64, QuantityError> {
    use std::num::IntErrorKind::{NegOverflow, PosOverflow};
    ungrouped(text).parse::<i64>().map_err(|error| match error.kind() {
        PosOverflow | NegOverflow => QuantityError::TooLarge,
        _ => QuantityError::Integer,
    })
}

/// A duration such as `90s`, `1.5h` or `1d 12h`, in any letter case. A bare number counts in `unit`.
pub fn duration(text: &str, unit: Duration) -> Result<Duration, QuantityError> {
    match integer(text) {
        Ok(count) => {
            let count = u128::try_from(count).map_err(|_| QuantityError::Duration)?;
            let nanos = unit.as_nanos().checked_mul(count).filter(|nanos| *nanos <= Duration::MAX.as_nanos());
            return nanos.map(Duration::from_nanos_u128).ok_or(QuantityError::TooLarge);
        }
        Err(QuantityError::Integer) => {}
        Err(error) => return Err(error),
    }
    let text = ungrouped(text);
    if text.split(|c: char| !c.is_alphabetic()).any(|unit| unit == "M") {
        return Err(QuantityError::MinutesOrMonths);
    }
    // humantime reads "1 2s" as 12 seconds.
    let words: Vec<&str> = text.split_whitespace().collect();
    let is_digit = |c: char| c.is_ascii_digit();
    if words.windows(2).any(|pair| pair[0].ends_with(is_digit) && pair[1].starts_with(is_digit)) {
        return Err(QuantityError::Duration);
    }
    humantime::parse_duration(&text.to_lowercase()).map_err(|_| QuantityError::Duration)
}

/// Bytes, at most `i64::MAX`: `4096`, `50MB` or `50M` (powers of 1000), `1.5GiB` or `1Gi` (powers of 1024), in any letter case.
pub fn size(text: &str) -> Result<u64, QuantityError> {
    let bytes = ungrouped(text).parse::<bytesize::ByteSize>().map_err(|_| QuantityError::Size)?.as_u64();
    // bytesize saturates.
    if i64::try_from(bytes).is_ok() { Ok(bytes) } else { Err(QuantityError::TooLarge) }
}

/// Trimmed, and without the underscores that stand between two digits.
fn ungrouped(text: &str) -> String {
    let text = text.trim();
    let is_digit = |at: usize| text.as_bytes().get(at).is_some_and(u8::is_ascii_digit);
    let groups = |at: usize, c: char| c == '_' && at > 0 && is_digit(at - 1) && is_digit(at + 1);
    text.char_indices().filter(|(at, c)| !groups(*at, *c)).map(|(_, c)| c).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn integers() {
        assert_eq!(integer(" 2_592_000_000 "), Ok(2_592_000_000));
        assert_eq!(integer("-1"), Ok(-1));
        assert_eq!(integer("9223372036854775808"), Err(QuantityError::TooLarge));
        for wrong in ["", "_1", "1_", "1__0", "1,000", "1.0", "1e3"] {
            assert_eq!(integer(wrong), Err(QuantityError::Integer), "{wrong}");
        }
    }

    #[test]
    fn durations() {
        let millis = |text| duration(text, Duration::from_secs(1)).map(|span| span.as_millis());
        for (text, expected) in [
            ("30d", 2_592_000_000),
            ("30D", 2_592_000_000),
            ("30 days", 2_592_000_000),
            ("20m", 1_200_000),
            ("1.5h", 5_400_000),
            ("1h 30min", 5_400_000),
            ("1_500ms", 1500),
            ("250MS", 250),
            ("7", 7000),
            ("0", 0),
        ] {
            assert_eq!(millis(text), Ok(expected), "{text}");
        }
        assert_eq!(millis("3M"), Err(QuantityError::MinutesOrMonths));
        for wrong in ["", "-1", "-1h", "1 2s", "week", "1.5", "1GB"] {
            assert_eq!(millis(wrong), Err(QuantityError::Duration), "{wrong}");
        }
        assert_eq!(duration("9223372036854775807", Duration::from_secs(60)), Err(QuantityError::TooLarge));
    }

    #[test]
    fn sizes() {
        for (text, expected) in [
            ("4096", 4096),
            ("50MB", 50_000_000),
            ("50 mb", 50_000_000),
            ("20m", 20_000_000),
            ("1.5GiB", 1_610_612_736),
            ("1Gi", 1 << 30),
            ("1_000kB", 1_000_000),
        ] {
            assert_eq!(size(text), Ok(expected), "{text}");
        }
        assert_eq!(size("100000PB"), Err(QuantityError::TooLarge));
        for wrong in ["", "-1", "MB", "1,5GB", "7d"] {
            assert_eq!(size(wrong), Err(QuantityError::Size), "{wrong}");
        }
    }
}
