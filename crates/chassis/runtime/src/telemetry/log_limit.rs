//! A bound on repeated log lines: ten thousand partitions with one trouble must not fill the disk, or hide the next line.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::{Level, Metadata};
use tracing_subscriber::fmt::{MakeWriter, writer::MakeWriterExt as _};

/// Lines that one place in the code may log in a [`PERIOD`].
const LINES: u64 = 100;
const PERIOD: Duration = Duration::from_secs(10);

/// Leaves out the lines of INFO and above that are too many, and says how many at the end of their period.
#[derive(Clone, Default)]
pub(crate) struct LogLimit(Arc<Mutex<BTreeMap<&'static str, Period>>>);

struct Period {
    began: Instant,
    lines: u64,
    /// Since they were last reported.
    omitted: u64,
}

/// What becomes of a line.
#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    Logged,
    /// The first one to be left out, so long before the period ends.
    FirstOmitted(Duration),
    Omitted,
}

impl LogLimit {
    fn count(&self, source: &'static str, now: Instant) -> Verdict {
        let mut periods = self.0.lock();
        let period = periods.entry(source).or_insert(Period { began: now, lines: 0, omitted: 0 });
        if now >= period.began + PERIOD {
            (period.began, period.lines) = (now, 0);
        }
        period.lines += 1;
        if period.lines <= LINES {
            return Verdict::Logged;
        }
        period.omitted += 1;
        if period.omitted == 1 {
            Verdict::FirstOmitted(period.began + PERIOD - now)
        } else {
            Verdict::Omitted
        }
    }

    /// On a thread of its own: nothing can be logged while a line is being filtered.
    fn report_later(&self, source: &'static str, wait: Duration) {
        let limit = self.clone();
        let report = move || {
            std::thread::sleep(wait);
            let lines = limit.take_omitted(source);
            tracing::warn!(
                lines,
                source = source.trim_start_matches("event "),
                "repeated log lines were suppressed"
            );
        };
        if std::thread::Builder::new().name("log-limit".to_owned()).spawn(report).is_err() {
            self.take_omitted(source);
        }
    }

    fn take_omitted(&self, source: &str) -> u64 {
        self.0.lock().get_mut(source).map_or(0, |period| std::mem::take(&mut period.omitted))
    }

    /// A writer that takes only the lines within the limit.
    ///
    /// Not a layer's filter: tracing-subscriber 0.3.23 panics in debug builds when one refuses in `event_enabled`.
    pub(crate) fn before<W>(writer: W) -> impl for<'a> MakeWriter<'a> + Send + Sync + 'static
    where
        W: for<'a> MakeWriter<'a> + Send + Sync + 'static,
    {
        let limit = Self::default();
        writer.with_filter(move |metadata: &Metadata<'_>| limit.admits(metadata))
    }

    fn admits(&self, metadata: &Metadata<'_>) -> bool {
        // Whoever asks for more than INFO wants all of it. No change or denial may be hidden in a flood of others.
        if *metadata.level() > Level::INFO
            || [crate::audit::CHANGES, crate::audit::DENIALS].contains(&metadata.target())
        {
            return true;
        }
        let verdict = self.count(metadata.name(), Instant::now());
        if let Verdict::FirstOmitted(wait) = verdict {
            self.report_later(metadata.name(), wait);
        }
        verdict == Verdict::Logged
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_is_cut_and_the_next_line_is_written() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let subscriber =
            tracing_subscriber::fmt().with_writer(LogLimit::before(file.reopen().unwrap())).finish();
        tracing::subscriber::with_default(subscriber, || {
            (0..2 * LINES).for_each(|_| tracing::warn!("flood"));
            tracing::warn!("next");
            (0..2 * LINES).for_each(|_| tracing::info!(target: crate::audit::CHANGES, "granted"));
        });
        let text = std::fs::read_to_string(file.path()).unwrap();
        assert_eq!((text.matches("flood").count() as u64, text.matches("next").count()), (LINES, 1));
        assert_eq!(text.matches("granted").count() as u64, 2 * LINES);
    }

    #[test]
    fn each_source_has_its_lines_in_each_period() {
        let (limit, start) = (LogLimit::default(), Instant::now());
        assert!((0..LINES).all(|_| limit.count("a", start) == Verdict::Logged));
        let later = start + Duration::from_secs(4);
        assert_eq!(limit.count("a", later), Verdict::FirstOmitted(Duration::from_secs(6)));
        assert_eq!((limit.count("a", later), limit.count("b", later)), (Verdict::Omitted, Verdict::Logged));
        assert_eq!(limit.count("a", start + PERIOD), Verdict::Logged);
        assert_eq!((limit.take_omitted("a"), limit.take_omitted("b")), (2, 0));
    }
}
