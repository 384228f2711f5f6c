//! The failed deliveries of uncommitted records, and their form in an offset's metadata.
//!
//! ```text
//! semel.failures=GAP:RECORDS:COUNT:CAUSE[:RETRY_AT_MS],…
//! ```
//!
//! Each item is a run of consecutive offsets with equal failures. It begins `GAP` offsets after the previous run, or after 0. `CAUSE` is
//! `r`ejected, `t`imed out or `d`isconnected, in upper case if no other record can have caused it.

use std::{collections::BTreeMap, fmt::Write as _, ops::Range, time::Duration};

use semel_model::Offset;

use super::{Config, Outcome};

const PREFIX: &str = "semel.failures=";
/// Any member of the group can write the metadata, so a few bytes must not ask for much memory.
const RECORDS_MAX: usize = 1000;
/// Kept free for the last run, which stands for all delays that do not fit.
const SUMMARY_BYTES: usize = 48;

/// The failed deliveries of one record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Failures {
    pub(super) count: u32,
    /// Of the last one.
    pub(super) cause: Cause,
    pub(super) is_culprit: bool,
    pub(super) retry_at: Option<Duration>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(super) enum Cause {
    Rejected = b'r',
    TimedOut = b't',
    Disconnected = b'd',
}

impl Failures {
    /// Whether the record is delivered alone. A crash or a blocked pool fails every record in flight, and only that tells them apart.
    pub(super) fn is_suspect(self, config: &Config) -> bool {
        config.max_attempts.is_some_and(|max| match self.cause {
            Cause::Rejected => false,
            // Isolating a hanging record stalls the stream for a whole timeout, so it is done only once.
            Cause::TimedOut => self.count >= max - 1,
            Cause::Disconnected => self.count >= (max - 1).min(2),
        })
    }

    /// The outcome of a record whose last attempt went unanswered, if no other record can be the cause.
    pub(super) fn dead_letter<O>(self, config: &Config) -> Option<Outcome<O>> {
        let error = match self.cause {
            Cause::Rejected => return None,
            Cause::TimedOut => "the handler did not answer in time",
            Cause::Disconnected => "the stream ended while the handler had this record",
        };
        (self.is_culprit && self.count >= config.max_attempts?)
            .then(|| Outcome::DeadLetter { attempts: self.count, error: error.to_owned() })
    }
}

/// The failures from offset `from` on, as many as fit. The oldest matter most, because they hold up the others.
pub(super) fn encode(all: &BTreeMap<Offset, Failures>, from: Offset, bytes_max: usize) -> String {
    let (mut text, mut end) = (String::new(), 0);
    let mut push = |run: Range<i64>, failures: Failures, bytes_max: usize| {
        let cause = char::from(failures.cause as u8);
        let cause = if failures.is_culprit { cause.to_ascii_uppercase() } else { cause };
        let (lead, before) = (if text.is_empty() { PREFIX } else { "," }, text.len());
        let _ = write!(text, "{lead}{}:{}:{}:{cause}", run.start - end, run.end - run.start, failures.count);
        if let Some(due) = failures.retry_at {
            let _ = write!(text, ":{}", due.as_millis());
        }
        let fits = text.len() <= bytes_max;
        if fits {
            end = run.end
        } else {
            text.truncate(before)
        }
        fits
    };
    let rest = all.range(from..).filter(|(_, one)| one.count > 0 || one.retry_at.is_some());
    let mut rest = rest.take(RECORDS_MAX).map(|(offset, one)| (offset.get(), *one)).peekable();
    while let Some((start, failures)) = rest.next() {
        let mut end = start + 1;
        while rest.next_if_eq(&(end, failures)).is_some() {
            end += 1;
        }
        if !push(start..end, failures, bytes_max - SUMMARY_BYTES.min(bytes_max / 4)) {
            if let Some((run, failures)) = summary(all, Offset(start)) {
                push(run, failures, bytes_max);
            }
            break;
        }
    }
    text
}

/// One run for all delays from offset `from` on, which ends with the earliest of them.
///
/// Other records within it wait too, and get no count. Their outputs would have waited for the run's first record anyway.
fn summary(all: &BTreeMap<Offset, Failures>, from: Offset) -> Option<(Range<i64>, Failures)> {
    let delayed = all.range(from..).take(RECORDS_MAX).filter(|(_, one)| one.retry_at.is_some());
    let run = delayed.clone().next()?.0.get()..delayed.clone().last()?.0.get() + 1;
    let has_others = run.end - run.start > delayed.clone().count() as i64;
    let count = if has_others { 0 } else { delayed.clone().map(|(_, one)| one.count).min()? };
    let retry_at = delayed.filter_map(|(_, one)| one.retry_at).min();
    Some((run, Failures { count, cause: Cause::Rejected, is_culprit: false, retry_at }))
}

/// The failures in an offset's metadata, up to the first malformed item.
pub(super) fn decode(metadata: &str) -> BTreeMap<Offset, Failures> {
    let text = metadata.split(' ').find_map(|word| word.strip_prefix(PREFIX)).unwrap_or_default();
    let mut end = 0_i64;
    let runs = text.split(',').map_while(|item| {
        let mut fields = item.split(':');
        let start = end.checked_add_unsigned(fields.next()?.parse().ok()?)?;
        end = start.checked_add_unsigned(fields.next()?.parse().ok()?)?;
        let count = fields.next()?.parse().ok()?;
        let [letter] = fields.next()?.as_bytes() else { return None };
        let causes = [Cause::Rejected, Cause::TimedOut, Cause::Disconnected];
        let cause = causes.into_iter().find(|cause| *cause as u8 == letter.to_ascii_lowercase())?;
        let retry_at = fields.next().map(str::parse).transpose().ok()?.map(Duration::from_millis);
        let failures = Failures { count, cause, is_culprit: letter.is_ascii_uppercase(), retry_at };
        Some((start..end).map(move |offset| (Offset(offset), failures)))
    });
    runs.flatten().take(RECORDS_MAX).collect()
}
