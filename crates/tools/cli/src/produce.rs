//! `semel produce`: lines, files or JSON in, records out.

mod conditional;
mod encode;
mod keys;

use std::{
    collections::BTreeMap,
    fs::File,
    io::Read,
    path::PathBuf,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use clap::Args;
use indicatif::ProgressBar;
use semel_client::{
    Acks, Codec, Confirmation, Header, NewRecord, Offset, Producer, ProducerConfig, ProducerRecord, Receipt,
    Refusal, v1::describe_configs_response::Source,
};
use semel_model::PartitionIndex;
use serde_json::{Value, json};
use tokio::{sync::mpsc, time::Instant};

use self::{
    encode::{EncodeArgs, Encoding},
    keys::KeyArgs,
};
use crate::{
    failure::Failure,
    flags,
    format::{TemplateError, unescape},
    global::Global,
    input::find,
    interrupt::{Cleanup, stop_signal},
    json::{self, Encode, Form},
    lines::{RecordReader, UTF8_MARK},
    lookup::readable_settings,
    output::{Io, count, many, progress_bar, size},
    topic::pair,
};

/// Receipts waited for at once; the producer's buffer is the tighter bound unless records are tiny.
const RECEIPTS_MAX: usize = 1 << 16;

/// The arguments of `produce`.
#[derive(Args, Debug)]
pub struct ProduceArgs {
    /// The topic
    pub(crate) topic: String,
    /// The partition; by default it is chosen by the key's hash, and records without a key move to the next partition after each batch
    #[arg(short, long, value_name = "N", value_parser = clap::value_parser!(i32).range(0..))]
    partition: Option<i32>,
    /// Split each line into key and value at this delimiter (escapes such as \t and \x00 work); a line without it has no key. For
    /// a fixed key, use --key
    #[arg(short, long, value_name = "DELIMITER", conflicts_with_all = ["key", "json"])]
    key_delimiter: Option<Delimiter>,
    /// The key of every record
    #[arg(long, conflicts_with = "json")]
    key: Option<String>,
    /// Add this header to every record; may be repeated
    #[arg(short = 'H', long, value_name = "NAME=VALUE", value_parser = pair)]
    header: Vec<(String, String)>,
    /// Compression: none, gzip, snappy, lz4, zstd
    #[arg(short = 'z', long, default_value = "none", value_parser = codec)]
    codec: Codec,
    /// The compression level, for gzip and zstd
    #[arg(long, value_name = "N", allow_hyphen_values = true)]
    level: Option<i32>,
    /// Which replicas must acknowledge a record
    #[arg(long, value_enum, default_value_t, allow_negative_numbers = true)]
    acks: AcksArg,
    /// Read this file instead of standard input (`-`); may be repeated
    #[arg(short = 'l', long, value_name = "PATH")]
    file: Vec<PathBuf>,
    /// Produce each file as one record
    #[arg(long, requires = "file", conflicts_with_all = ["key_delimiter", "json", "delimiter"])]
    whole: bool,
    /// The delimiter between records
    #[arg(short = 'D', long, value_name = "DELIMITER", default_value = "\\n")]
    delimiter: Delimiter,
    /// Each line is {"key","value","headers","partition","timestamp","idempotency_key"}; null is null, {"base64":…} is binary
    #[arg(long)]
    json: bool,
    /// A key or value of exactly this text is null; a null value is a tombstone
    #[arg(long, value_name = "TEXT", conflicts_with = "json")]
    null: Option<String>,
    /// Take the input byte for byte: keep a byte order mark, UTF-16, the CR of CRLF and blank lines
    #[arg(long, conflicts_with = "json")]
    raw: bool,
    /// Produce no record for a blank line; this is the default with --key-delimiter and --json
    #[arg(long, conflicts_with = "whole")]
    skip_blank: bool,
    /// The size of a batch before compression: 16384, 1MB, 256KiB
    #[arg(long, value_name = "SIZE", default_value_t = 256 << 10, value_parser = flags::bytes(u32::MAX))]
    batch_bytes: u32,
    /// How long a batch waits for more records; a bare number is milliseconds
    #[arg(long, value_name = "DURATION", default_value_t = 5, value_parser = flags::millis(0..=60_000))]
    linger_ms: u64,
    #[command(flatten)]
    keys: KeyArgs,
    /// Store the whole input as one batch at this offset; store nothing if the partition's end offset differs
    #[arg(
        long,
        value_name = "OFFSET",
        value_parser = clap::value_parser!(i64).range(0..),
        conflicts_with_all = ["acks", "codec", "level", "batch_bytes", "linger_ms"]
    )]
    expect_offset: Option<i64>,
    /// Do not print progress or a summary
    #[arg(short, long)]
    quiet: bool,
    #[command(flatten)]
    encoding: EncodeArgs,
}

/// When a record counts as written.
#[derive(clap::ValueEnum, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum AcksArg {
    /// When all in-sync replicas have it; acks=all, idempotent.
    #[default]
    #[value(alias = "-1")]
    All,
    /// When the leader has it; acks=1, and a retry may duplicate it.
    #[value(alias = "1")]
    Leader,
}

/// Bytes between things, written with escapes; not empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Delimiter(pub(crate) Vec<u8>);

impl std::str::FromStr for Delimiter {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match unescape(text).map_err(|error: TemplateError| error.to_string())? {
            bytes if bytes.is_empty() => Err("it is empty".to_owned()),
            bytes => Ok(Self(bytes)),
        }
    }
}

pub(crate) fn codec(name: &str) -> Result<Codec, String> {
    Codec::from_name(&name.trim().to_ascii_lowercase())
        .ok_or_else(|| "expected none, gzip, snappy, lz4 or zstd".to_owned())
}

/// Records as they were read.
struct Chunk {
    records: Vec<Bytes>,
    /// How many bytes that took.
    bytes: u64,
    warning: Option<String>,
}

/// Counts of input that may not have been meant as it was read.
#[derive(Default)]
struct Oddities {
    skipped_lines: i64,
    empty_records: i64,
    /// Lines that end in CRLF in an input whose first line does not.
    kept_crs: i64,
    inferred_timestamps: i64,
    inferred_unit: &'static str,
}

impl Oddities {
    fn tell(&self, io: &mut Io) {
        let unit = self.inferred_unit;
        for (number, what, note) in [
            (self.skipped_lines, "blank line", "skipped; --raw makes a record of each"),
            (self.empty_records, "blank line", "produced with an empty value; --skip-blank skips them"),
            (
                self.kept_crs,
                "line",
                "kept a CR at the end, because the first line has none; convert the input to one kind of line end",
            ),
            (
                self.inferred_timestamps,
                "timestamp",
                &format!("read as {unit} since 1970; for milliseconds write \"123ms\""),
            ),
        ] {
            if number > 0 {
                io.tell_line(&format!("note: {} {note}", many(number, what)));
            }
        }
    }
}

/// `has_long_key_delimiter`: whether `--key-delimiter` was spelled out. Its short form, `-k`, is the key in rpk and kcat.
pub(crate) async fn run(
    args: ProduceArgs,
    has_long_key_delimiter: bool,
    global: &Global,
    io: &mut Io,
) -> Result<(), Failure> {
    if let Some(Delimiter(delimiter)) = args.key_delimiter.as_ref().filter(|_| !has_long_key_delimiter)
        && let Ok(text) = str::from_utf8(delimiter)
        && text.contains(char::is_alphanumeric)
    {
        io.tell_line(&format!(
            "warning: each line is split at {text:?}, because -k is the key delimiter in Semel; to set the key as in rpk and kcat, use --key {text:?}; to hide this warning, write --key-delimiter"
        ));
    }
    for (name, _) in args.header.iter().filter(|(name, _)| name.contains(':')) {
        io.tell_line(&format!(
            "warning: the header's name is {name:?}, because --header expects NAME=VALUE, not rpk's NAME:VALUE"
        ));
    }
    let cluster = global.connect().await?;
    // A topic that isn't there should not cost a read of the input.
    cluster.topic(&args.topic).await?;
    // The producer would retry until its timeout without a word, in case a cutover follows.
    crate::mirror::note_read_only(&cluster, &[&args.topic], io).await;
    // A topic may allow larger records than a producer takes by default. If it can't be asked, the default is right for nearly all.
    let settings = readable_settings(&cluster, &args.topic).await;
    let allowed =
        settings.iter().find(|one| one.name == "max.message.bytes").and_then(|one| one.value.parse().ok());
    // Elsewhere a header of the input is data, as in an export of another topic.
    let setting = settings.iter().find(|one| one.name == "semel.idempotency.keys");
    let checks_keys = match setting.filter(|one| one.source() != Source::Default) {
        Some(one) => matches!(args.acks, AcksArg::All) && one.value.eq_ignore_ascii_case("true"),
        None => keys::is_among(&args.header),
    };
    let default = ProducerConfig::default();
    let record_bytes_max = default.request_bytes_max.max(allowed.unwrap_or(0));
    let config = ProducerConfig {
        request_bytes_max: record_bytes_max,
        buffer_bytes: default.buffer_bytes.max(record_bytes_max),
        acks: match args.acks {
            AcksArg::All => Acks::All,
            AcksArg::Leader => Acks::Leader,
        },
        codec: args.codec,
        level: args.level,
        batch_bytes: args.batch_bytes as usize,
        linger: Duration::from_millis(args.linger_ms),
        delivery_timeout: global.timeout(),
        ..default
    };
    let encoding = Encoding::new(&args, global, io).await?;
    let mut input = Input::open(&args, encoding, io)?;
    let started = Instant::now();
    let ended = match args.expect_offset.map(Offset) {
        Some(expected) => {
            let appended = conditional::append(&cluster, &mut input, expected, record_bytes_max, global, io);
            appended.await.map(|tally| (tally, Ok(())))
        }
        None => stream(&cluster, &cluster.producer(config).await?, &mut input, checks_keys, io).await,
    };
    input.bar.finish_and_clear();
    let (tally, reading) = ended?;
    input.oddities.tell(io);
    finish(&args, tally, reading, started.elapsed(), io)
}

/// Sends records as they are read. Also returns why the reading ended early, if it did.
async fn stream(
    cluster: &semel_client::Cluster,
    producer: &Producer,
    input: &mut Input<'_>,
    checks_keys: bool,
    io: &mut Io,
) -> Result<(Tally, Result<(), Failure>), Failure> {
    let (receipts, inbox) = mpsc::channel(RECEIPTS_MAX);
    let stop = Arc::new(AtomicBool::new(false));
    let tally = tokio::spawn(gather(inbox, Arc::clone(&stop)));
    let reading = async {
        while !stop.load(Ordering::Relaxed)
            && let Some(Line { number, partition, mut record, idempotency_key }) = input.next(io).await?
        {
            // Only `send_once` also looks in the partitions that a key had before more were added.
            let idempotency_key =
                idempotency_key.or_else(|| checks_keys.then(|| keys::take_header(&mut record))?);
            let size = payload_bytes(&record);
            let record = ProducerRecord { partition, ..record.to(&input.args.topic) };
            let receipt = match idempotency_key {
                Some(key) => producer.send_once(key, record).await?,
                None => producer.send(record).await?,
            };
            if receipts.send((receipt, size, number)).await.is_err() {
                break;
            }
        }
        Ok(())
    }
    .await;
    drop(receipts);
    tokio::select! {
        flushed = producer.flush() => flushed?,
        () = crate::mirror::note_refusals(cluster, &input.args.topic, io) => {}
        _ = stop_signal(Cleanup::Remote)? => {
            return Err(Failure::other("interrupted with records in flight"));
        }
    }
    let tally = tally.await.map_err(|cause| Failure::other(format!("the counting task failed: {cause}")))?;
    Ok((tally, reading))
}

fn payload_bytes(record: &NewRecord) -> usize {
    record.key.as_ref().map_or(0, Bytes::len) + record.value.as_ref().map_or(0, Bytes::len)
}

/// One record of the input.
struct Line {
    /// From 1.
    number: u64,
    partition: Option<PartitionIndex>,
    record: NewRecord,
    idempotency_key: Option<Bytes>,
}

/// The input, record by record.
struct Input<'a> {
    args: &'a ProduceArgs,
    encoding: Encoding<'a>,
    chunks: mpsc::Receiver<Result<Chunk, Failure>>,
    /// The rest of the last chunk.
    pending: std::vec::IntoIter<Bytes>,
    /// One future for the whole input: a signal between two chunks is not missed.
    interrupted: Pin<Box<dyn Future<Output = ()> + Send>>,
    bar: ProgressBar,
    /// The number of the last line that was read, from 1.
    line: u64,
    oddities: Oddities,
}

impl<'a> Input<'a> {
    fn open(args: &'a ProduceArgs, encoding: Encoding<'a>, io: &mut Io) -> Result<Self, Failure> {
        let sources = Sources::open(args, io)?;
        Ok(Self {
            args,
            encoding,
            bar: progress(args, sources.bytes, io),
            chunks: sources.start(),
            pending: Vec::new().into_iter(),
            interrupted: Box::pin(stop_signal(Cleanup::Remote)?),
            line: 0,
            oddities: Oddities::default(),
        })
    }

    /// The next record. It must not be called after an error.
    async fn next(&mut self, io: &mut Io) -> Result<Option<Line>, Failure> {
        let line = self.read(io).await?;
        // Before the first is sent: it would take the key.
        if self.args.keys.is_single() && self.read(io).await?.is_some() {
            return Err(Failure::advised(
                "--idempotency-key applies to a single record, but the input has several",
                "give each record its own key: --idempotency-key-field FIELD or --idempotency-key-prefix PREFIX",
            ));
        }
        Ok(line)
    }

    async fn read(&mut self, io: &mut Io) -> Result<Option<Line>, Failure> {
        loop {
            for bytes in self.pending.by_ref() {
                self.line += 1;
                if let Some((mut line, forms)) =
                    self.args.record(bytes, self.line, self.encoding.when, &mut self.oddities)?
                {
                    self.encoding.warn_if_plain(&line.record, &forms[1], io);
                    if forms != [Form::Stored, Form::Stored] {
                        self.encoding.apply(&mut line, forms, io).await?;
                    }
                    return Ok(Some(line));
                }
            }
            let chunk = tokio::select! {
                chunk = self.chunks.recv() => chunk,
                _ = &mut self.interrupted => return Err(Failure::other("interrupted")),
            };
            let Some(Chunk { records, bytes, warning }) = chunk.transpose()? else { return Ok(None) };
            self.bar.inc(bytes);
            if let Some(warning) = warning {
                self.bar.suspend(|| io.tell_line(&warning));
            }
            self.pending = records.into_iter();
        }
    }
}

fn finish(
    args: &ProduceArgs,
    tally: Tally,
    reading: Result<(), Failure>,
    took: Duration,
    io: &mut Io,
) -> Result<(), Failure> {
    let seconds = took.as_secs_f64().max(1e-6);
    if io.is_json {
        io.json(&tally.json(&args.topic, seconds))?;
    } else if !args.quiet {
        io.tell_line(&tally.summary(&args.topic, seconds));
        tally.tell(&args.topic, io);
    }
    let acknowledged = many(tally.records, "record");
    match (tally.error, reading) {
        (None, Ok(())) => Ok(()),
        (None, Err(cause)) => {
            let done = format!("not all of the input was produced ({acknowledged} acknowledged)");
            Err(Failure::Partly { done, cause: Box::new(cause) })
        }
        (Some((line, error)), _) => {
            let mut done = format!("{} failed ({acknowledged} acknowledged)", many(tally.failed, "record"));
            // The broker knows only the record's place in its batch.
            if error.refusal() == Some(Refusal::KeyReused) {
                done = format!("{done}: line {line} of the input reuses an idempotency key");
            }
            Err(Failure::Partly { done, cause: Box::new(error.into()) })
        }
    }
}

/// What became of the records.
#[derive(Default)]
struct Tally {
    records: i64,
    bytes: i64,
    failed: i64,
    /// Of `records`, those that were stored before.
    duplicates: i64,
    /// Where the first of those is stored.
    first_duplicate: Option<(PartitionIndex, Offset)>,
    /// Where a conditional append ended.
    end_offset: Option<Offset>,
    /// The first, with its record's line.
    error: Option<(u64, semel_client::Error)>,
    /// By partition: records, first and last offset.
    partitions: BTreeMap<i32, (i64, Option<i64>, Option<i64>)>,
}

impl Tally {
    fn add(&mut self, partition: PartitionIndex, offset: Option<Offset>, is_duplicate: bool, bytes: usize) {
        if is_duplicate {
            self.duplicates += 1;
            self.first_duplicate = self.first_duplicate.or(offset.map(|offset| (partition, offset)));
        }
        self.records += 1;
        self.bytes = self.bytes.saturating_add(i64::try_from(bytes).unwrap_or(i64::MAX));
        let (records, first, last) = self.partitions.entry(partition.get()).or_default();
        *records += 1;
        if let Some(offset) = offset {
            *first = Some(first.map_or(offset.get(), |first| first.min(offset.get())));
            *last = Some(last.map_or(offset.get(), |last| last.max(offset.get())));
        }
    }

    fn summary(&self, topic: &str, seconds: f64) -> String {
        if self.duplicates > 0 && self.duplicates == self.records {
            return format!("no new record in {topic}");
        }
        let rate = |amount: i64| (amount as f64 / seconds) as i64;
        format!(
            "{} ({}) to {topic} in {seconds:.1} s: {} records/s, {}/s",
            many(self.records, "record"),
            size(self.bytes),
            count(rate(self.records)),
            size(rate(self.bytes)),
        )
    }

    fn tell(&self, topic: &str, io: &mut Io) {
        if self.duplicates > 0 {
            let first = if self.duplicates == 1 { "it" } else { "the first" };
            let place =
                |(partition, offset)| format!(": {first} is at offset {offset} of {topic}-{partition}");
            let place = self.first_duplicate.map(place).unwrap_or_default();
            io.tell_line(&format!("{} not stored again{place}", many(self.duplicates, "duplicate")));
        }
        if let Some(end) = self.end_offset {
            io.tell_line(&format!("the next append: --expect-offset {end}"));
        }
    }

    fn json(&self, topic: &str, seconds: f64) -> Value {
        let partition = |(partition, (records, first, last)): (&i32, &(i64, Option<i64>, Option<i64>))| json!({"partition": partition, "records": records, "first_offset": first, "last_offset": last});
        json!({
            "topic": topic,
            "records": self.records,
            "bytes": self.bytes,
            "failed": self.failed,
            "duplicates": self.duplicates,
            "end_offset": self.end_offset.map(Offset::get),
            "seconds": seconds,
            "partitions": self.partitions.iter().map(partition).collect::<Value>(),
        })
    }
}

/// Waits for each receipt; the first failure stops the reading of more input.
async fn gather(mut receipts: mpsc::Receiver<(Receipt, usize, u64)>, stop: Arc<AtomicBool>) -> Tally {
    let mut tally = Tally::default();
    while let Some((receipt, bytes, line)) = receipts.recv().await {
        match receipt.confirmation().await {
            Ok(Confirmation { appended, is_duplicate, .. }) => {
                tally.add(appended.partition, appended.offset, is_duplicate, bytes);
            }
            Err(error) => {
                stop.store(true, Ordering::Relaxed);
                tally.failed += 1;
                tally.error.get_or_insert((line, error));
            }
        }
    }
    tally
}

impl ProduceArgs {
    /// The record that some bytes of input are; `None` for a blank line that is skipped. `line` counts from 1.
    fn record(
        &self,
        bytes: Bytes,
        line: u64,
        encode: [Encode; 2],
        oddities: &mut Oddities,
    ) -> Result<Option<(Line, [Form; 2])>, Failure> {
        let mut forms =
            encode.map(|when| if when == Encode::Always { Form::Json(None) } else { Form::Stored });
        let mut own_key = None;
        let mut partition = self.partition.map(PartitionIndex);
        let mut record = if self.json {
            // Files that were joined have a byte order mark each.
            let bytes = bytes.strip_prefix(UTF8_MARK).unwrap_or(&bytes);
            if bytes.iter().all(u8::is_ascii_whitespace) {
                return Ok(None);
            }
            let read = json::read(bytes, encode).map_err(|error| {
                Failure::advised(
                    format!("line {line}: {error}"),
                    r#"a line looks like {"key":"k","value":"v","headers":[{"key":"h","value":"x"}]}"#,
                )
            })?;
            partition = read.partition.or(partition);
            own_key = read.idempotency_key;
            forms = read.forms;
            if let Some(unit) = read.inferred_unit {
                oddities.inferred_timestamps += 1;
                oddities.inferred_unit = unit;
            }
            read.record
        } else {
            // A blank line is not JSON, but it may stand for null.
            let is_json = encode[1] == Encode::Always || self.keys.reads_value();
            let skips_blank = is_json && !self.whole && self.null.as_deref() != Some("");
            if (skips_blank && bytes.trim_ascii().is_empty()) || self.skips(&bytes, oddities) {
                return Ok(None);
            }
            let null = |bytes: Bytes| match &self.null {
                Some(null) if bytes == null.as_bytes() => None,
                _ => Some(bytes),
            };
            let split = self.key_delimiter.as_ref().and_then(|delimiter| {
                // A key that is JSON may contain the delimiter.
                let start = if encode[0] == Encode::Always { json::leading_value_bytes(&bytes) } else { 0 };
                let at = start + find(&bytes[start..], &delimiter.0)?;
                Some((bytes.slice(..at), bytes.slice(at + delimiter.0.len()..)))
            });
            let (key, value) = match split {
                Some((key, value)) => (null(key), null(value)),
                None => (self.key.clone().map(Bytes::from), null(bytes)),
            };
            NewRecord { key, value, ..NewRecord::default() }
        };
        for (key, value) in &self.header {
            record.headers.push(Header { key: key.clone().into(), value: Some(value.clone().into()) });
        }
        let idempotency_key = self.keys.key(own_key, record.value.as_deref(), line);
        let idempotency_key =
            idempotency_key.map_err(|error| Failure::other(format!("line {line}: {error}")))?;
        Ok(Some((Line { number: line, partition, record, idempotency_key }, forms)))
    }

    /// Whether a line that is not JSON makes no record.
    fn skips(&self, line: &[u8], oddities: &mut Oddities) -> bool {
        let is_text = !self.raw && !self.whole && self.delimiter.0 == b"\n";
        oddities.kept_crs += i64::from(is_text && line.ends_with(b"\r") && str::from_utf8(line).is_ok());
        // Spaces alone are a value, unless lines have keys or the user says that blank ones are none.
        let is_spaces = !self.raw
            && line.trim_ascii().is_empty()
            && self
                .key_delimiter
                .as_ref()
                .map_or(self.skip_blank, |delimiter| find(line, &delimiter.0).is_none());
        if !line.is_empty() && !is_spaces {
            return false;
        }
        // With `--null ''` a blank line is meant: it is a null value.
        if self.skip_blank || !is_text || self.null.as_deref() == Some("") {
            return self.skip_blank;
        }
        // Among lines of KEY:VALUE it is none of them. Among lines of text it is one.
        let is_skipped = self.key_delimiter.is_some();
        *if is_skipped { &mut oddities.skipped_lines } else { &mut oddities.empty_records } += 1;
        is_skipped
    }
}

/// Where the records are read from.
struct Sources {
    readers: Vec<(String, Box<dyn Read + Send>)>,
    /// `None`: each is one record.
    delimiter: Option<Vec<u8>>,
    raw: bool,
    /// If all are files.
    bytes: Option<u64>,
}

impl Sources {
    fn open(args: &ProduceArgs, io: &mut Io) -> Result<Self, Failure> {
        let mut readers: Vec<(String, Box<dyn Read + Send>)> = Vec::new();
        let mut bytes = (!args.file.is_empty()).then_some(0_u64);
        let mut stdin = || {
            let reader =
                io.stdin.take().ok_or_else(|| Failure::other("standard input can be read once only"))?;
            Ok::<_, Failure>(("standard input".to_owned(), reader))
        };
        if args.file.is_empty() {
            readers.push(stdin()?);
        }
        for path in &args.file {
            if path.as_os_str() == "-" {
                readers.push(stdin()?);
                bytes = None;
                continue;
            }
            let name = path.display().to_string();
            let opened = File::open(path).and_then(|file| Ok((file.metadata()?, file)));
            let (metadata, file) = opened.map_err(|cause| Failure::Read { name: name.clone(), cause })?;
            // A pipe has no length.
            bytes = bytes.filter(|_| metadata.is_file()).map(|sum| sum + metadata.len());
            readers.push((name, Box::new(file)));
        }
        let delimiter = (!args.whole).then(|| args.delimiter.0.clone());
        Ok(Self { readers, delimiter, raw: args.raw, bytes })
    }

    /// Reads on a thread of its own, because a terminal or a pipe may block for ever.
    fn start(self) -> mpsc::Receiver<Result<Chunk, Failure>> {
        let (to, chunks) = mpsc::channel(4);
        let read = move || {
            for (name, mut reader) in self.readers {
                let failed = |cause| Failure::Read { name: name.clone(), cause };
                let Some(delimiter) = &self.delimiter else {
                    let mut whole = Vec::new();
                    let result = reader.read_to_end(&mut whole).map_err(failed);
                    let chunk = result.map(|read| Chunk {
                        records: vec![Bytes::from(whole)],
                        bytes: read as u64,
                        warning: None,
                    });
                    if to.blocking_send(chunk).is_err() {
                        return;
                    }
                    continue;
                };
                let mut input = match RecordReader::new(reader, delimiter, self.raw) {
                    Ok(input) => input,
                    Err(cause) => return drop(to.blocking_send(Err(failed(cause)))),
                };
                loop {
                    let chunk = match input.next() {
                        Ok(Some((records, bytes))) => {
                            let warning =
                                input.warning.take().map(|warning| format!("warning: {name} {warning}"));
                            Ok(Chunk { records, bytes, warning })
                        }
                        Ok(None) => break,
                        Err(cause) => Err(failed(cause)),
                    };
                    let last = chunk.is_err();
                    if to.blocking_send(chunk).is_err() || last {
                        return;
                    }
                }
            }
        };
        // Without a thread the channel closes at once, and that is told as an empty input.
        if let Err(cause) = std::thread::Builder::new().name("input".to_owned()).spawn(read) {
            let (to, chunks) = mpsc::channel(1);
            let name = "the input, because its reader thread did not start".to_owned();
            let _ = to.try_send(Err(Failure::Read { name, cause }));
            return chunks;
        }
        chunks
    }
}

fn progress(args: &ProduceArgs, bytes: Option<u64>, io: &Io) -> ProgressBar {
    if args.quiet || !io.watched {
        return ProgressBar::hidden();
    }
    match bytes {
        Some(_) => progress_bar(bytes, "{bar:40} {bytes}/{total_bytes} {bytes_per_sec} {eta}"),
        None => progress_bar(None, "{spinner} {bytes} {bytes_per_sec}"),
    }
}
