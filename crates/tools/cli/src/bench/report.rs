//! What a load measures: throughput, latency, and the CPU time of this process.

use std::time::Duration;

use hdrhistogram::Histogram;
use rustix::time::{ClockId, clock_gettime};
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::{
    failure::Failure,
    output::{Io, count, many, size},
};

/// Latencies are kept up to this many microseconds.
const LATENCY_MAX: u64 = 3_600_000_000;

/// Measures from its making on.
pub(super) struct Meter {
    started: Instant,
    cpu: Duration,
    /// Time and CPU time of the last lap, if there are laps.
    lap: Option<(Instant, Duration)>,
}

/// What was measured.
#[derive(Debug)]
pub(super) struct Report {
    pub(super) records: u64,
    pub(super) failed: u64,
    /// Keys and values.
    pub(super) bytes: u64,
    /// In microseconds.
    pub(super) latency: Histogram<u64>,
    seconds: f64,
    cpu: f64,
}

/// User and system time of all threads of this process.
fn cpu() -> Duration {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    Duration::new(u64::try_from(time.tv_sec).unwrap_or(0), u32::try_from(time.tv_nsec).unwrap_or(0))
}

/// An empty histogram of latencies in microseconds, exact to three digits.
pub(super) fn latencies() -> Result<Histogram<u64>, Failure> {
    Histogram::new_with_max(LATENCY_MAX, 3).map_err(|cause| Failure::other(format!("no histogram: {cause}")))
}

impl Meter {
    pub(super) fn start() -> Self {
        Self { started: Instant::now(), cpu: cpu(), lap: None }
    }

    pub(super) fn elapsed(&self) -> Duration {
        self.started.elapsed()
    }

    /// What comes after the last lap is not measured: waiting for more, for instance.
    pub(super) fn lap(&mut self) {
        self.lap = Some((Instant::now(), cpu()));
    }

    pub(super) fn report(&self, records: u64, failed: u64, bytes: u64, latency: Histogram<u64>) -> Report {
        let (ended, cpu) = self.lap.unwrap_or_else(|| (Instant::now(), cpu()));
        let seconds = (ended - self.started).as_secs_f64().max(1e-6);
        Report { records, failed, bytes, latency, seconds, cpu: (cpu - self.cpu).as_secs_f64() }
    }
}

impl Report {
    fn rate(&self, amount: u64) -> f64 {
        amount as f64 / self.seconds
    }

    fn json(&self) -> Value {
        let known = |microseconds: u64| (!self.latency.is_empty()).then_some(microseconds as f64 / 1000.0);
        let milliseconds = |quantile| known(self.latency.value_at_quantile(quantile));
        let per =
            |amount: u64, unit: f64| if amount == 0 { None } else { Some(self.cpu * unit / amount as f64) };
        json!({
            "records": self.records,
            "failed": self.failed,
            "bytes": self.bytes,
            "seconds": self.seconds,
            "records_per_s": self.rate(self.records),
            "mb_per_s": self.rate(self.bytes) / 1e6,
            "latency_ms": {
                "p50": milliseconds(0.5),
                "p99": milliseconds(0.99),
                "p999": milliseconds(0.999),
                "max": known(self.latency.max()),
                "samples": self.latency.len(),
            },
            "cpu_s": self.cpu,
            "cpu_s_per_million": per(self.records, 1e6),
            "cpu_s_per_gb": per(self.bytes, 1e9),
        })
    }

    pub(super) fn print(&self, io: &mut Io) -> Result<(), Failure> {
        let json = self.json();
        if io.is_json {
            return io.json(&json);
        }
        let number = |name: &str| json[name].as_f64().unwrap_or(0.0);
        let latency = |name: &str| json["latency_ms"][name].as_f64().unwrap_or(0.0);
        let rounded = |rate: f64| rate as i64;
        let amount = |amount: u64| i64::try_from(amount).unwrap_or(i64::MAX);
        let latency = if self.latency.is_empty() {
            "not measured: no record was produced during the run".to_owned()
        } else {
            format!(
                "p50 {:.1} ms, p99 {:.1} ms, p99.9 {:.1} ms, max {:.1} ms",
                latency("p50"),
                latency("p99"),
                latency("p999"),
                latency("max"),
            )
        };
        io.print(&format!(
            "{} ({}) in {:.1} s, {} failed\n\
             throughput   {} records/s, {:.1} MB/s\n\
             latency      {latency}\n\
             client CPU   {:.2} s: {:.2} s per million records, {:.2} s per GB\n",
            many(amount(self.records), "record"),
            size(amount(self.bytes)),
            self.seconds,
            self.failed,
            count(rounded(self.rate(self.records))),
            self.rate(self.bytes) / 1e6,
            self.cpu,
            number("cpu_s_per_million"),
            number("cpu_s_per_gb"),
        ))
    }
}
