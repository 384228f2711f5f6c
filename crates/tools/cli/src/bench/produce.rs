//! `semel bench produce`.

use std::{
    sync::{
        Arc, Mutex, OnceLock, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use clap::Args;
use hdrhistogram::Histogram;
use semel_client::{Acks, Codec, Delivery, Interceptor, ProducerConfig, ProducerRecord};
use tokio::time::Instant;

use super::report::{Meter, latencies};
use crate::{
    failure::Failure,
    flags,
    global::Global,
    output::Io,
    produce::{AcksArg, codec},
};

/// Different values, so that compression has something to do.
const VALUES: usize = 64;
/// With a rate, records are sent in bursts this far apart.
const BURST: Duration = Duration::from_millis(1);

/// What `bench produce` takes.
#[derive(Args, Debug)]
pub struct BenchProduceArgs {
    /// The topic, which must exist
    pub(crate) topic: String,
    /// The number of records to produce
    #[arg(short = 'n', long, value_name = "N", default_value_t = 1_000_000, value_parser = flags::integer::<u64>)]
    records: u64,
    /// Stop after this time even if records are left; a bare number is seconds
    #[arg(long, value_name = "DURATION", value_parser = flags::any_seconds)]
    seconds: Option<u64>,
    /// The size of each value: 100, 1KiB
    #[arg(short = 's', long, value_name = "SIZE", default_value_t = 100, value_parser = flags::bytes(1 << 26))]
    size: u32,
    /// Records per second; 0 is no limit
    #[arg(long, value_name = "N", default_value_t = 0, value_parser = flags::integer::<u64>)]
    rate: u64,
    /// Compression: none, gzip, snappy, lz4, zstd
    #[arg(short = 'z', long, default_value = "none", value_parser = codec)]
    codec: Codec,
    /// Which replicas must acknowledge a record
    #[arg(long, value_enum, default_value_t, allow_negative_numbers = true)]
    acks: AcksArg,
    /// The size of a batch before compression: 16384, 1MB, 256KiB
    #[arg(long, value_name = "SIZE", default_value_t = 256 << 10, value_parser = flags::bytes(u32::MAX))]
    batch_bytes: u32,
    /// How long a batch waits for more records; a bare number is milliseconds
    #[arg(long, value_name = "DURATION", default_value_t = 5, value_parser = flags::millis(0..=60_000))]
    linger_ms: u64,
    /// Measure the latency of every Nth record
    #[arg(long, value_name = "N", default_value_t = 97, value_parser = clap::value_parser!(u64).range(1..))]
    sample: u64,
    /// Give every record a unique idempotency key; the topic must have idempotency keys enabled
    #[arg(long)]
    idempotency_keys: bool,
}

/// Counts verdicts.
#[derive(Debug, Default)]
struct Tally {
    acknowledged: AtomicU64,
    failed: AtomicU64,
    first_error: OnceLock<semel_client::Error>,
}

impl Interceptor for Tally {
    fn on_delivery(&self, delivery: &Delivery<'_>) {
        let counter = if delivery.outcome.is_ok() { &self.acknowledged } else { &self.failed };
        counter.fetch_add(delivery.count.into(), Ordering::Relaxed);
        if let Err(error) = delivery.outcome {
            self.first_error.get_or_init(|| error.clone());
        }
    }
}

pub(super) async fn run(args: BenchProduceArgs, global: &Global, io: &mut Io) -> Result<(), Failure> {
    let cluster = global.connect().await?;
    cluster.topic(&args.topic).await?;
    let tally = Arc::new(Tally::default());
    let config = ProducerConfig {
        acks: match args.acks {
            AcksArg::All => Acks::All,
            AcksArg::Leader => Acks::Leader,
        },
        codec: args.codec,
        batch_bytes: args.batch_bytes as usize,
        linger: Duration::from_millis(args.linger_ms),
        delivery_timeout: global.timeout(),
        interceptors: vec![Arc::clone(&tally) as Arc<dyn Interceptor>],
        ..ProducerConfig::default()
    };
    let producer = cluster.producer(config).await?;
    let values = values(args.size as usize);
    let latency = Arc::new(Mutex::new(latencies()?));
    let end = args.seconds.map_or(Duration::MAX, Duration::from_secs);
    // Keys differ in their last bytes only: making them must not be what is measured.
    let mut key = format!("{:x}-{:x}-", cluster.now().get(), std::process::id()).into_bytes();
    let run_bytes = key.len();
    let meter = Meter::start();
    for number in 0..args.records {
        let record = ProducerRecord::to(&args.topic).value(&values[number as usize % VALUES]);
        let sent = number.is_multiple_of(args.sample).then(Instant::now);
        if sent.is_some() && meter.elapsed() >= end {
            break;
        }
        let receipt = if args.idempotency_keys {
            key.truncate(run_bytes);
            key.extend((0..16).rev().map(|digit| b"0123456789abcdef"[(number >> (4 * digit)) as usize & 15]));
            producer.send_once(&key, record).await?
        } else {
            producer.send(record).await?
        };
        if let Some(sent) = sent {
            let latency = Arc::clone(&latency);
            receipt.on_decided(move |outcome| {
                if outcome.is_ok() {
                    note(&latency, sent.elapsed());
                }
            });
        }
        if args.rate > 0 {
            let due = Duration::from_secs_f64((number + 1) as f64 / args.rate as f64);
            let ahead = due.saturating_sub(meter.elapsed());
            if ahead >= BURST {
                tokio::time::sleep(ahead).await;
            }
        }
    }
    producer.flush().await?;
    let acknowledged = tally.acknowledged.load(Ordering::Relaxed);
    let failed = tally.failed.load(Ordering::Relaxed);
    let latency =
        std::mem::replace(&mut *latency.lock().unwrap_or_else(PoisonError::into_inner), latencies()?);
    meter.report(acknowledged, failed, acknowledged * u64::from(args.size), latency).print(io)?;
    if let Some(error) = tally.first_error.get() {
        let done = format!("{failed} records were not delivered");
        return Err(Failure::Partly { done, cause: Box::new(error.clone().into()) });
    }
    Ok(())
}

fn note(latency: &Mutex<Histogram<u64>>, took: Duration) {
    let microseconds = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
    latency.lock().unwrap_or_else(PoisonError::into_inner).saturating_record(microseconds);
}

/// Half letters that repeat, half that don't: about what JSON compresses to.
fn values(size: usize) -> Vec<Vec<u8>> {
    let mut state = 0x9e37_79b9_7f4a_7c15_u64;
    let mut letter = |at: usize| {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        if at.is_multiple_of(2) { b'a' + (state % 26) as u8 } else { b'=' }
    };
    (0..VALUES).map(|_| (0..size).map(&mut letter).collect()).collect()
}
