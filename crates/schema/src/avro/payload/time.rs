//! Dates, times and timestamps as ISO 8601 text.

use jiff::{SignedDuration, civil::DateTime, fmt::temporal::Pieces};

use crate::{
    avro::{bail, model::Kind},
    format::Error,
};

// `jiff::Timestamp` ends before 9999-12-31, which databases use for "never".
const EPOCH: DateTime = jiff::civil::datetime(1970, 1, 1, 0, 0, 0, 0);
const SECOND: i128 = 1_000_000_000;
const DAY: i128 = 86_400 * SECOND;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Temporal {
    form: Form,
    /// The decimal places of a second.
    places: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Form {
    Date,
    Time,
    Timestamp,
    LocalTimestamp,
}

impl Temporal {
    pub(super) fn of(kind: &Kind, logical_type: &str) -> Option<Self> {
        let (form, places) = match (kind, logical_type) {
            (Kind::Int, "date") => (Form::Date, 0),
            (Kind::Int, "time-millis") => (Form::Time, 3),
            (Kind::Long, "time-micros") => (Form::Time, 6),
            (Kind::Long, "timestamp-millis") => (Form::Timestamp, 3),
            (Kind::Long, "timestamp-micros") => (Form::Timestamp, 6),
            (Kind::Long, "timestamp-nanos") => (Form::Timestamp, 9),
            (Kind::Long, "local-timestamp-millis") => (Form::LocalTimestamp, 3),
            (Kind::Long, "local-timestamp-micros") => (Form::LocalTimestamp, 6),
            (Kind::Long, "local-timestamp-nanos") => (Form::LocalTimestamp, 9),
            _ => return None,
        };
        Some(Self { form, places })
    }

    /// `None` outside the years 0 to 9999, or for a time outside the day.
    pub(super) fn format(self, value: i64) -> Option<String> {
        let (nanos, places) = (i128::from(value) * self.unit_nanos(), usize::from(self.places));
        let since_epoch = SignedDuration::new((nanos / SECOND).try_into().ok()?, (nanos % SECOND) as i32);
        let at = EPOCH.checked_add(since_epoch).ok().filter(|at| at.year() >= 0)?;
        match self.form {
            Form::Date => Some(at.date().to_string()),
            Form::Time => (0..DAY).contains(&nanos).then(|| format!("{:.places$}", at.time())),
            Form::Timestamp => Some(format!("{at:.places$}Z")),
            Form::LocalTimestamp => Some(format!("{at:.places$}")),
        }
    }

    pub(super) fn parse(self, text: &str) -> Result<i128, Error> {
        let Some(nanos) = self.nanos(text) else {
            bail!(
                "expected a number or a string such as \"{}\", got \"{text:.80}\"",
                self.format(0).unwrap_or_default()
            );
        };
        if nanos % self.unit_nanos() != 0 {
            bail!("\"{text}\" has more than {} decimal places", self.places);
        }
        Ok(nanos / self.unit_nanos())
    }

    fn nanos(self, text: &str) -> Option<i128> {
        let text = format!("{}{text}", if self.form == Form::Time { "1970-01-01T" } else { "" });
        let pieces = Pieces::parse(&text).ok()?;
        let (time, offset) = (pieces.time(), pieces.to_numeric_offset());
        // The parser would drop a time zone's name, and turn a leap second into second 59.
        let exact = !text.contains('[') && !text.contains(":60");
        // It also takes ISO's compact forms, in which the quoted number "1500" is 15:00.
        let has_separators = text.get(4..5) == Some("-") && (time.is_none() || text.get(13..14) == Some(":"));
        let complete =
            time.is_none() == (self.form == Form::Date) && offset.is_some() == (self.form == Form::Timestamp);
        let local = pieces.date().to_datetime(time.unwrap_or(EPOCH.time())).duration_since(EPOCH).as_nanos();
        (exact && has_separators && complete)
            .then(|| local - offset.map_or(0, |offset| i128::from(offset.seconds()) * SECOND))
    }

    fn unit_nanos(self) -> i128 {
        if self.form == Form::Date { DAY } else { SECOND / 10_i128.pow(self.places.into()) }
    }
}
