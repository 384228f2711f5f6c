//! Parses a position.

use std::time::Duration;

use semel_model::{Offset, Timestamp};

use crate::time::{self, ParsedTime};

/// A place in each partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Position {
    /// The log's start.
    Beginning,
    /// The high watermark, or the last stable offset.
    End,
    /// This offset.
    Offset(Offset),
    /// So many records before the end.
    Last(i64),
    /// The first record of this time or later.
    Time(Timestamp),
    /// The same, from a bare number that was taken to count in this unit instead of milliseconds.
    InferredTime(Timestamp, &'static str),
    /// The first record of so many milliseconds ago or later.
    Ago(i64),
}

/// A text that names no place.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "expected earliest, latest, an offset, -N for the last N records, a time ago such as -20m, -1h or -7d, or a time such as \
     2026-11-29T21:00:00Z or @1795986000000"
)]
pub struct PositionError;

impl std::str::FromStr for Position {
    type Err = PositionError;

    fn from_str(text: &str) -> Result<Self, PositionError> {
        let text = text.trim();
        match text.to_ascii_lowercase().as_str() {
            "beginning" | "earliest" | "start" | "oldest" => return Ok(Self::Beginning),
            "end" | "latest" | "newest" => return Ok(Self::End),
            _ => {}
        }
        // `s@` is kcat's way to write a start time, `e@` an end time.
        let marked = ["@", "s@", "e@"].iter().find_map(|prefix| text.strip_prefix(prefix));
        match (marked, semel_model::input::integer(text)) {
            (None, Ok(offset)) if !text.starts_with('-') => Ok(Self::Offset(Offset(offset))),
            (None, Ok(back)) => back.checked_neg().map(Self::Last).ok_or(PositionError),
            (Some(time), _) => Self::from_time(time).ok_or(PositionError),
            // Without `@`, `90s` would be more likely a forgotten minus than a time in 1970.
            (None, Err(_))
                if text.contains('-') || text.ends_with(" ago") || text.eq_ignore_ascii_case("now") =>
            {
                Self::from_time(text).ok_or(PositionError)
            }
            (None, Err(_)) => Err(PositionError),
        }
    }
}

impl Position {
    fn from_time(text: &str) -> Option<Self> {
        if text.eq_ignore_ascii_case("now") {
            return Some(Self::Ago(0));
        }
        if let Some(ago) = text.strip_prefix('-').or_else(|| text.strip_suffix(" ago"))
            && semel_model::input::integer(ago).is_err()
        {
            let ago = semel_model::input::duration(ago, Duration::from_millis(1)).ok()?;
            return i64::try_from(ago.as_millis()).ok().map(Self::Ago);
        }
        let ParsedTime { time, inferred_unit } = time::parse(text)?;
        Some(inferred_unit.map_or(Self::Time(time), |unit| Self::InferredTime(time, unit)))
    }
}
