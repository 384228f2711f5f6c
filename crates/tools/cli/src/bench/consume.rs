//! `semel bench consume`.

use std::time::Duration;

use clap::Args;
use semel_client::{ConsumerConfig, ConsumerHandle, Seek, SeekAt, TopicPartition};
use tokio::time::Instant;

use super::report::{Meter, latencies};
use crate::{
    failure::Failure,
    flags,
    global::Global,
    output::Io,
    topic::{IsolationArg, chosen},
};

/// After so long without a record it is looked whether there are more.
const LOOK: Duration = Duration::from_millis(50);

/// What `bench consume` takes.
#[derive(Args, Debug)]
pub struct BenchConsumeArgs {
    /// The topic
    pub(crate) topic: String,
    /// The number of records to read; by default all existing records, or all that arrive within --seconds
    #[arg(short = 'n', long, value_name = "N", value_parser = flags::integer::<u64>)]
    records: Option<u64>,
    /// Consume for this long, including new records; a bare number is seconds
    #[arg(long, value_name = "DURATION", value_parser = flags::any_seconds)]
    seconds: Option<u64>,
    /// Start at the latest offset; run it alongside `bench produce` to measure end-to-end latency
    #[arg(long, requires = "seconds")]
    new: bool,
    /// The maximum number of records per poll, like max.poll.records
    #[arg(long, value_name = "N", default_value_t = 500, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    at_once: u32,
    /// The isolation level
    #[arg(long, value_enum, default_value_t)]
    isolation: IsolationArg,
}

pub(super) async fn run(args: BenchConsumeArgs, global: &Global, io: &mut Io) -> Result<(), Failure> {
    let cluster = global.connect().await?;
    let partitions = chosen(&cluster, &args.topic, &[]).await?;
    let partitions: Vec<_> =
        partitions.into_iter().map(|partition| TopicPartition::new(&*args.topic, partition.get())).collect();
    let config = ConsumerConfig {
        isolation: args.isolation.into(),
        max_poll_records: args.at_once as usize,
        ..ConsumerConfig::default()
    };
    let mut consumer = cluster.consumer(config).map_err(|error| Failure::chain(&error))?;
    consumer.assign(partitions.iter().cloned())?;
    if args.new {
        for partition in &partitions {
            consumer.seek(partition, Seek::To(SeekAt::End))?;
        }
    }
    let handle = consumer.handle();
    let (mut records, mut bytes, mut latency) = (0, 0, latencies()?);
    let began = cluster.now();
    let limit = args.records.unwrap_or(u64::MAX);
    let end = args.seconds.map(|seconds| Instant::now() + Duration::from_secs(seconds));
    let mut meter = Meter::start();
    while records < limit {
        let until = end.map_or_else(|| Instant::now() + LOOK, |end| end.min(Instant::now() + LOOK));
        let Ok(polled) = tokio::time::timeout_at(until, consumer.poll()).await else {
            let is_over = end.map_or_else(|| is_at_end(&handle), |end| Instant::now() >= end);
            if is_over {
                break;
            }
            continue;
        };
        let now = cluster.now();
        for record in polled? {
            records += 1;
            bytes += length(&record.key) + length(&record.value);
            // Its time is when it was sent, or appended where the topic stamps records; one of before tells only how old it is.
            if record.timestamp >= began {
                let took = now.get().saturating_sub(record.timestamp.get()).max(0);
                latency.saturating_record(took.unsigned_abs().saturating_mul(1000));
            }
        }
        meter.lap();
        if end.is_some_and(|end| Instant::now() >= end) {
            break;
        }
    }
    consumer.close().await?;
    meter.report(records, 0, bytes, latency).print(io)
}

fn length(part: &Option<bytes::Bytes>) -> u64 {
    part.as_ref().map_or(0, |bytes| bytes.len() as u64)
}

fn is_at_end(handle: &ConsumerHandle) -> bool {
    let (assigned, lags) = (handle.assignment(), handle.lags());
    lags.len() == assigned.len() && lags.values().all(|lag| *lag == 0)
}
