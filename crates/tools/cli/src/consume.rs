//! `semel consume`: records out, in kcat's manner, alone or as a member of a group.

mod pages;
mod printer;

use std::{collections::BTreeSet, str::FromStr as _, time::Duration};

use clap::{Args, ValueEnum as _};
use indicatif::ProgressBar;
use semel_client::{
    Cluster, Consumer, ConsumerConfig, ConsumerError, Isolation, ReadOptions, Record, Seek, v1,
};
use semel_model::{Offset, Timestamp};
use semel_record::RecordHeader;

use self::{pages::Pages, printer::Printer};
use crate::{
    failure::Failure,
    flags,
    flags::Spelled,
    format::Template,
    global::Global,
    interrupt::{Cleanup, stop_signal},
    output::{Io, many, progress_bar},
    part::Parts,
    position::Position,
    produce::Delimiter,
    registry_flags::{HEADING, RegistryArgs},
    topic::{IsolationArg, chosen},
};

/// Printed text gathered before it is written.
const WRITE_AT: usize = 128 << 10;

/// How often a member looks whether it has come to the end.
const LOOK: Duration = Duration::from_millis(50);

/// The arguments of `consume`.
#[derive(Args, Debug)]
pub struct ConsumeArgs {
    /// The topics
    #[arg(value_name = "TOPIC", required = true, value_delimiter = ',')]
    pub(crate) topics: Vec<String>,
    /// Only these partitions of each topic
    #[arg(short, long, value_name = "N", value_delimiter = ',')]
    partition: Vec<i32>,
    /// Where to start in each partition: earliest, latest, an offset, -N for the last N offsets, -1h for an hour ago, or @TIME
    #[arg(
        short = 'o',
        long,
        value_name = "POSITION",
        default_value = "beginning",
        allow_hyphen_values = true,
 value_parser = flags::spelled(Position::from_str))]
    from: Spelled<Position>,
    /// Where to stop in each partition, exclusive; the same forms as --from
    #[arg(long, value_name = "POSITION", allow_hyphen_values = true)]
    to: Option<Position>,
    /// Join this consumer group: resume from its committed offsets, and commit what is printed
    #[arg(short, long, value_name = "GROUP", conflicts_with_all = ["partition", "from", "to"])]
    group: Option<String>,
    /// Exit after this many records
    #[arg(short, long, value_name = "COUNT", value_parser = flags::integer::<u64>)]
    count: Option<u64>,
    /// Exit at the end of all partitions
    #[arg(short, long)]
    exit_at_end: bool,
    /// The output format: %t topic, %p partition, %o offset, %k key, %s or %v value, %K key length, %S value length (-1 for
    /// null), %R value length as 4 bytes, %T timestamp in ms, %h headers, %% percent sign; escapes: \n \r \t \xHH
    #[arg(short, long, value_name = "FORMAT", conflicts_with_all = ["json", "key_delimiter", "delimiter"], value_parser = flags::spelled(Template::parse))]
    format: Option<Spelled<Template>>,
    /// Print each record as a line of JSON, in the format that `produce --json` reads
    #[arg(long, conflicts_with_all = ["key_delimiter", "delimiter", "null"])]
    json: bool,
    /// Print the key and this delimiter before the value
    #[arg(short, long, value_name = "DELIMITER")]
    key_delimiter: Option<Delimiter>,
    /// Print this delimiter after each record
    #[arg(short = 'D', long, value_name = "DELIMITER", default_value = "\\n")]
    delimiter: Delimiter,
    /// Print this for a null key or value
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    null: String,
    /// The isolation level
    #[arg(long, value_enum, default_value_t)]
    isolation: IsolationArg,
    /// Do not print progress or a summary
    #[arg(short, long)]
    quiet: bool,
    /// Print Avro, Protobuf and JSON Schema keys and values as JSON; this is the default if a registry is given
    #[arg(long, value_name = "PART", value_enum, num_args = 0..=1, require_equals = true, default_missing_value = "all", help_heading = HEADING)]
    decode: Option<Parts>,
    #[command(flatten)]
    registry: RegistryArgs,
}

pub(crate) async fn run(mut args: ConsumeArgs, global: &Global, io: &mut Io) -> Result<(), Failure> {
    let mut seen = BTreeSet::new();
    args.topics.retain(|topic| seen.insert(topic.clone()));
    if args.decode.is_some()
        && let Some(word) = args.topics.iter().find(|word| Parts::from_str(word, true).is_ok())
    {
        io.tell_line(&format!(
            "warning: {word} is read as a topic; to choose what is decoded, write --decode={word}"
        ));
    }
    // rpk's spelling of --json.
    let format = args.format.as_ref().map(|format| &*format.text);
    args.json |= format == Some("json");
    if format.is_some_and(|text| Template::tokens(text).any(|(_, has_modifier)| has_modifier)) {
        io.tell_line(
            r"warning: --format prints braces as text and does not support rpk's modifiers; use --json for headers and binary data; to hide this warning, write { as \x7b",
        );
    }
    match &args.from.text {
        from if from.starts_with("e@") => {
            io.tell_line("warning: -o sets where to start; to stop at this time as kcat does, use --to")
        }
        from if from.starts_with('+') => {
            io.tell_line("warning: +N is the absolute offset N, not relative to the log start as in rpk")
        }
        _ => {}
    }
    let cluster = global.connect().await?;
    if let Some(group) = &args.group {
        return share(&args, global, io, &cluster, group).await;
    }
    args.from.value = args.from.value.for_reading(cluster.now(), io);
    args.to = args.to.map(|to| to.for_reading(cluster.now(), io));
    let (mut pages, bounded) = start(&cluster, &args).await?;
    let mut printer = Printer::new(&args, global, io)?;
    let expected = match (bounded, args.count) {
        (Some(bounded), Some(count)) => Some(bounded.min(count)),
        (bounded, count) => bounded.or(count),
    };
    let bar = progress(&args, expected, io);
    let limit = args.count.unwrap_or(u64::MAX);
    let mut printed = 0;
    let mut text = Vec::new();
    // One future for the whole command: a signal between two looks is not missed.
    let interrupted = stop_signal(Cleanup::Local)?;
    tokio::pin!(interrupted);
    while printed < limit {
        let next = tokio::select! {
            biased;
            // First, so that a steady flow of records cannot delay it.
            () = &mut interrupted => break,
            next = pages.next() => next,
            // Nothing is there just now, so nobody should wait for what already came.
            () = std::future::ready(()), if !text.is_empty() => {
                io.write(&text)?;
                io.flush()?;
                text.clear();
                continue;
            }
        };
        let (partition, fetched) = match next {
            None => break,
            Some(Ok(page)) => page,
            Some(Err(failure)) => {
                // What came before it is not withheld.
                io.write(&text)?;
                io.flush()?;
                return Err(failure);
            }
        };
        let records = &fetched[..fetched.len().min(usize::try_from(limit - printed).unwrap_or(usize::MAX))];
        printer.write(partition, records, &mut text, &mut interrupted, io).await?;
        printed += records.len() as u64;
        bar.inc(records.len() as u64);
    }
    io.write(&text)?;
    io.flush()?;
    bar.finish_and_clear();
    printer.finish(io);
    if io.watched && !args.quiet {
        let printed = i64::try_from(printed).unwrap_or(i64::MAX);
        io.tell(&format!("{} from {}\n", many(printed, "record"), args.topics.join(", ")));
    }
    Ok(())
}

/// Reads as a member of a group. A position is committed when its record was printed, and not before.
async fn share(
    args: &ConsumeArgs,
    global: &Global,
    io: &mut Io,
    cluster: &Cluster,
    group: &str,
) -> Result<(), Failure> {
    let mut printer = Printer::new(args, global, io)?;
    let config = ConsumerConfig { isolation: args.isolation.into(), ..ConsumerConfig::group(group) };
    let mut consumer = cluster.consumer(config).map_err(|error| Failure::other(error.to_string()))?;
    consumer.subscribe(args.topics.iter().map(String::as_str))?;
    let limit = args.count.unwrap_or(u64::MAX);
    let (mut printed, mut text) = (0, Vec::new());
    let interrupted = stop_signal(Cleanup::Remote)?;
    tokio::pin!(interrupted);
    while printed < limit {
        let records = tokio::select! {
            records = next(&mut consumer, args) => records,
            () = &mut interrupted => break,
        };
        let records = match records {
            // The offsets of a group can be reset only once its members have left.
            Err(stuck @ Failure::Consumer(ConsumerError::Gone { .. } | ConsumerError::Corrupt { .. })) => {
                let _ = consumer.close().await;
                return Err(stuck);
            }
            records => records?,
        };
        let Some(first) = records.first() else { break };
        let topic = args.topics.iter().position(|topic| **topic == *first.partition.topic);
        let topic = topic.ok_or_else(|| {
            Failure::other(format!("the group assigned {}, which was not requested", first.partition))
        })?;
        let partition = (topic, first.partition.partition.get());
        let of = first.partition.clone();
        let show = |one: Record| shown(one.offset, one.timestamp, [one.key, one.value], one.headers);
        let records: Vec<_> = records.into_iter().map(show).collect();
        if let Err(failure) = printer.write(partition, &records, &mut text, &mut interrupted, io).await {
            // Closing frees the partitions at once, but commits the position, so that goes back to the first unprinted record.
            if !matches!(failure, Failure::BrokenPipe | Failure::Write(_))
                && let Some(unprinted) = records.get(printer.appended)
                && consumer.seek(&of, Seek::Offset(Offset(unprinted.offset))).is_ok()
            {
                let _ = consumer.close().await;
            }
            return Err(failure);
        }
        printed += records.len() as u64;
        // Whoever asks for more says that these are done.
        io.write(&text)?;
        io.flush()?;
        text.clear();
    }
    printer.finish(io);
    consumer.close().await?;
    if io.watched && !args.quiet {
        let printed = i64::try_from(printed).unwrap_or(i64::MAX);
        io.tell(&format!("{} from {}\n", many(printed, "record"), args.topics.join(", ")));
    }
    Ok(())
}

/// The next records; none at the end, if that is where to stop.
async fn next(consumer: &mut Consumer, args: &ConsumeArgs) -> Result<Vec<Record>, Failure> {
    let handle = consumer.handle();
    let at_end = async {
        loop {
            tokio::time::sleep(LOOK).await;
            let (assigned, lags) = (handle.assignment(), handle.lags());
            if !assigned.is_empty() && lags.len() == assigned.len() && lags.values().all(|lag| *lag == 0) {
                return;
            }
        }
    };
    let next = async {
        match args.count {
            // No more than are printed.
            Some(_) => consumer.next().await.map(|record| record.into_iter().collect()),
            None => consumer.poll().await,
        }
    };
    tokio::select! {
        biased;
        records = next => Ok(records?),
        () = at_end, if args.exit_at_end => Ok(Vec::new()),
    }
}

fn shown(
    offset: Offset,
    timestamp: Timestamp,
    [key, value]: [Option<bytes::Bytes>; 2],
    headers: Vec<RecordHeader>,
) -> v1::Record {
    let header =
        |RecordHeader { key, value }| v1::Header { key: String::from_utf8_lossy(&key).into_owned(), value };
    let headers = headers.into_iter().map(header).collect();
    v1::Record { key, value, headers, timestamp_ms: Some(timestamp.get()), offset: offset.get() }
}

/// A topic's index among the consumed topics, and a partition of that topic.
type PartitionKey = (usize, i32);

/// A reader for each partition that has something to read, and how many offsets lie ahead if that is known.
async fn start(cluster: &Cluster, args: &ConsumeArgs) -> Result<(Pages, Option<u64>), Failure> {
    let isolation = Isolation::from(args.isolation);
    let ends = args.exit_at_end || args.to.is_some();
    let mut reads = Vec::new();
    let mut ahead = 0_u64;
    let mut partitions = Vec::new();
    for (index, topic) in args.topics.iter().enumerate() {
        let chosen = chosen(cluster, topic, &args.partition).await?;
        partitions.extend(chosen.into_iter().map(|partition| (index, topic, partition)));
    }
    for (index, topic, partition) in partitions {
        let resolve = async |position: Position| -> Result<Offset, Failure> {
            Ok(position.resolve(cluster, topic, partition, isolation).await?)
        };
        let from = resolve(args.from.value).await?;
        let until = match args.to {
            None => None,
            Some(to) => Some(resolve(to).await?),
        };
        if ends {
            let end = match until {
                Some(until) => until,
                None => resolve(Position::End).await?,
            };
            ahead = ahead.saturating_add(u64::try_from(end.since(from)).unwrap_or(0));
        }
        let options = ReadOptions {
            begins_with_what_is_left: !matches!(args.from.value, Position::End | Position::Offset(_)),
            until,
            stop_at_end: args.exit_at_end,
            isolation,
            ..ReadOptions::new(topic, partition, from)
        };
        reads.push(((index, partition.get()), options));
    }
    // Only now: records that nobody takes yet would fill the connection's window, and hold up the lookups.
    Ok((Pages::new(cluster, reads), ends.then_some(ahead)))
}

fn progress(args: &ConsumeArgs, expected: Option<u64>, io: &Io) -> ProgressBar {
    // On a terminal the records themselves are the progress.
    let Some(expected) = expected.filter(|_| io.watched && !io.shown && !args.quiet) else {
        return ProgressBar::hidden();
    };
    progress_bar(Some(expected), "{bar:40} {human_pos}/{human_len} {per_sec} {eta}")
}
