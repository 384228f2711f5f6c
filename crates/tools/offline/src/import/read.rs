//! `semel log read`: the records of a partition's directory, without a broker and without changing it.
//!
//! The segments are read twice: first for the markers that end transactions, then for the records.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    io::{self, Write},
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, ensure};
use base64::{Engine as _, engine::general_purpose::STANDARD as BASE64};
use clap::{Args, ValueEnum};
use semel_env::RealDisk;
use semel_log::{PartitionName, short_segments, survey::has_journal};
use semel_model::{
    Offset, ProducerId,
    input::{escaped, escaped_json},
};
use semel_record::{Batch, ControlRecord, DecodeLimits, Outcome, Record};
use serde_json::{Value, json};

use crate::import::{
    batches::BATCH_BYTES_MAX,
    salvage::{Piece, Pieces},
};

const LIMITS: DecodeLimits = DecodeLimits { decompressed_bytes_max: BATCH_BYTES_MAX };

/// Options of `semel log read`.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  semel log read /var/lib/semel/orders-0
  semel log read /var/lib/semel/orders-0 --json --include undecided")]
pub struct Arguments {
    /// A partition's directory, also a *-truncated, *-stray or *-trashed one; or one segment
    #[arg(value_name = "DIR")]
    path: PathBuf,
    /// Print a line of JSON for each record, as `semel produce --json` reads it
    #[arg(long)]
    json: bool,
    /// Also print the records of transactions that were aborted, or whose outcome is not in these files
    #[arg(long, value_name = "OUTCOME,…", value_enum, value_delimiter = ',')]
    include: Vec<Transaction>,
}

/// The outcome of a record's transaction, as far as the files tell.
#[derive(ValueEnum, Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Transaction {
    #[value(skip)]
    Committed,
    Aborted,
    Undecided,
}

impl Transaction {
    const fn name(self) -> &'static str {
        match self {
            Self::Committed => "committed",
            Self::Aborted => "aborted",
            Self::Undecided => "undecided",
        }
    }
}

/// Prints the records to `out`, and gives `note` a line for each damaged part and for what was left out.
///
/// Errors: there is no segment; `out` fails; something was damaged, after all the rest was printed.
pub fn run(
    arguments: &Arguments,
    json: bool,
    out: &mut dyn Write,
    note: &mut dyn FnMut(String),
) -> Result<()> {
    let (segments, is_json) = (segments(&arguments.path)?, json || arguments.json);
    let partition = segments.keys().next().and_then(|first| partition_of(first));
    let markers = Markers::of(&segments);
    let (mut left_out, mut damaged, mut end) = (BTreeMap::<Transaction, i64>::new(), 0, None);
    if !is_json {
        writeln!(out, "OFFSET\tTIMESTAMP\tTRANSACTION\tKEY\tVALUE")?;
    }
    for (place, (path, piece)) in pieces(&segments).enumerate() {
        let batch = piece.and_then(|batch| {
            let records =
                batch.payload(&LIMITS).and_then(|payload| payload.check().map(|()| payload.records()));
            let offset = batch.header.base_offset;
            Ok((batch.header, records.map_err(|error| format!("the batch at offset {offset}: {error}"))?))
        });
        let (header, records) = match batch {
            Ok(batch) => batch,
            Err(what) => {
                let from = end.map(|end| format!(", from offset {end} on")).unwrap_or_default();
                note(format!("{}: skipped {what}{from}", path.display()));
                damaged += 1;
                continue;
            }
        };
        // No checksum covers a batch's base offset.
        if let Some(end) = end.replace(header.next_offset()).filter(|end| header.base_offset < *end) {
            note(format!(
                "{}: offsets go back from {end} to {}; one is wrong",
                path.display(),
                header.base_offset
            ));
            damaged += 1;
        }
        if header.attributes.is_control() {
            continue;
        }
        let transaction =
            header.attributes.is_transactional().then(|| markers.outcome(header.producer_id, place));
        if let Some(outcome) =
            transaction.filter(|one| *one != Transaction::Committed && !arguments.include.contains(one))
        {
            *left_out.entry(outcome).or_default() += i64::from(header.record_count);
            continue;
        }
        for record in records {
            let record = &match record {
                Ok(record) => record,
                Err(error) => {
                    note(format!("{}: skipped the rest of a batch: {error}", path.display()));
                    damaged += 1;
                    break;
                }
            };
            let line =
                Line { offset: header.base_offset.plus(record.offset_delta.into()), transaction, record };
            if is_json {
                writeln!(out, "{}", escaped_json(&line.json(partition.as_ref()).to_string()))
            } else {
                writeln!(out, "{}", line.text())
            }?;
        }
    }
    out.flush()?;
    for (outcome, count) in left_out {
        note(format!(
            "records of {0} transactions left out: {count}; to print them: --include {0}",
            outcome.name()
        ));
    }
    let directory = segments.keys().next().and_then(|first| first.parent()).filter(|dir| is_live(dir));
    if directory.and_then(Path::parent).is_some_and(|log_dir| has_journal(&RealDisk, log_dir)) {
        note(
            "the broker is running or has crashed: the latest records may be only in its journal".to_owned(),
        );
    }
    ensure!(damaged == 0, "the log is damaged; all intact batches were read");
    Ok(())
}

/// The name of a log that was set aside ends with the reason, and not with a partition's number.
fn is_live(directory: &Path) -> bool {
    directory.to_string_lossy().ends_with(|last: char| last.is_ascii_digit())
}

/// Each with whether it is missing or ends early. In order: their names are their base offsets, all of one length.
type Segments = BTreeMap<PathBuf, bool>;

fn segments(path: &Path) -> Result<Segments> {
    let path = &fs::canonicalize(path).with_context(|| format!("cannot read {}", path.display()))?;
    if !path.is_dir() {
        return Ok([(path.clone(), false)].into());
    }
    let sized = |entry: fs::DirEntry| {
        (
            entry.file_name().to_string_lossy().into_owned(),
            fs::metadata(entry.path()).map_or(0, |file| file.len()),
        )
    };
    let files = fs::read_dir(path)
        .and_then(|entries| entries.map(|entry| entry.map(sized)).collect::<io::Result<BTreeMap<_, _>>>());
    let files = files.with_context(|| format!("cannot list {}", path.display()))?;
    let mut segments: Segments = files.keys().map(|name| (path.join(name), false)).collect();
    segments.retain(|one, _| one.extension().is_some_and(|extension| extension == "log"));
    segments.extend(
        short_segments(&files).iter().map(|base| (path.join(format!("{:020}.log", base.get())), true)),
    );
    ensure!(
        !segments.is_empty(),
        "{} has no segments (*.log); specify the directory of one partition",
        path.display()
    );
    Ok(segments)
}

/// From the name of a segment's directory. That of a log which is set aside goes on with a dot and the topic's id in hex.
fn partition_of(segment: &Path) -> Option<PartitionName> {
    let name = segment.parent()?.file_name()?.to_str()?;
    let has_id_at = |dot: usize| {
        name.get(dot + 1..dot + 33).is_some_and(|id| id.bytes().all(|byte| byte.is_ascii_hexdigit()))
    };
    PartitionName::parse(name).or_else(|| {
        PartitionName::parse(&name[..name.rmatch_indices('.').find(|(dot, _)| has_id_at(*dot))?.0])
    })
}

/// Each intact batch, or what was passed over in its place.
fn pieces(segments: &Segments) -> impl Iterator<Item = (&Path, Result<Batch, String>)> {
    segments.iter().flat_map(|(path, is_short)| {
        let opened = Pieces::open(path);
        let unreadable = opened.as_ref().err().map(|error| Err(format!("the whole file: {error}")));
        let end = (*is_short && opened.is_ok()).then(|| Err("its end, which is missing".to_owned()));
        let pieces = opened.into_iter().flatten().map(|piece| match piece {
            Piece::Batch(batch) => Ok(batch),
            Piece::Damage(bytes) => {
                Err(format!("{} damaged bytes at position {}", bytes.end - bytes.start, bytes.start))
            }
        });
        unreadable.into_iter().chain(pieces).chain(end).map(|piece| (path.as_path(), piece))
    })
}

/// The ends of transactions, and the damaged parts, by their places among the [`pieces`].
#[derive(Default)]
struct Markers {
    outcomes: BTreeMap<(ProducerId, usize), Outcome>,
    damage: BTreeSet<usize>,
}

impl Markers {
    fn of(segments: &Segments) -> Self {
        let mut markers = Self::default();
        for (place, (_, piece)) in pieces(segments).enumerate() {
            let Ok(batch) = piece else {
                markers.damage.insert(place);
                continue;
            };
            if batch.header.attributes.is_control()
                && let Ok(Some(ControlRecord::EndTransaction(marker))) = ControlRecord::of(&batch, &LIMITS)
            {
                markers.outcomes.insert((batch.header.producer_id, place), marker.outcome);
            }
        }
        markers
    }

    /// A damaged part may have held the marker, and the next one then ends another transaction.
    fn outcome(&self, producer: ProducerId, place: usize) -> Transaction {
        let damage = self.damage.range(place..).next().copied().unwrap_or(usize::MAX);
        match self.outcomes.range((producer, place)..(producer, damage)).next() {
            Some((_, Outcome::Commit)) => Transaction::Committed,
            Some((_, Outcome::Abort)) => Transaction::Aborted,
            None => Transaction::Undecided,
        }
    }
}

/// One record as it is printed.
struct Line<'a> {
    offset: Offset,
    /// `None` outside a transaction.
    transaction: Option<Transaction>,
    record: &'a Record,
}

impl Line<'_> {
    fn text(&self) -> String {
        let Record { timestamp, key, value, .. } = self.record;
        let [key, value] = [key, value].map(|bytes| {
            bytes.as_ref().map_or_else(
                || "NULL".to_owned(),
                |bytes| escaped(&String::from_utf8_lossy(bytes)).into_owned(),
            )
        });
        let transaction = self.transaction.map_or("-", Transaction::name);
        format!("{}\t{}\t{transaction}\t{key}\t{value}", self.offset, timestamp.get())
    }

    /// As `semel consume --json` prints it, with `transaction`.
    fn json(&self, partition: Option<&PartitionName>) -> Value {
        let Record { timestamp, key, value, headers, .. } = self.record;
        let bytes = |bytes: Option<&[u8]>| {
            bytes.map(|bytes| {
                str::from_utf8(bytes).map_or_else(|_| json!({"base64": BASE64.encode(bytes)}), Value::from)
            })
        };
        let headers = headers.iter().map(
            |one| json!({"key": String::from_utf8_lossy(&one.key), "value": bytes(one.value.as_deref())}),
        );
        json!({
            "topic": partition.map(|name| name.topic.as_str()),
            "partition": partition.map(|name| name.partition.get()),
            "offset": self.offset.get(),
            "timestamp": Some(timestamp.get()).filter(|ms| *ms >= 0),
            "key": bytes(key.as_deref()),
            "value": bytes(value.as_deref()),
            "headers": headers.collect::<Value>(),
            "transaction": self.transaction.map(Transaction::name),
        })
    }
}

#[cfg(test)]
mod tests {
    use semel_model::{CoordinatorEpoch, LeaderEpoch, ProducerEpoch, Sequence, Timestamp};
    use semel_record::{BatchBuilder, EndTransactionMarker, control::end_txn_marker};

    use super::*;

    /// One batch for each letter: `p` is plain, `t` is in a transaction, which `C` commits and `A` aborts.
    fn batches(script: &str) -> Vec<Vec<u8>> {
        let (producer, epoch, now) = (ProducerId(7), ProducerEpoch(0), Timestamp(5));
        let batch = |(offset, letter)| {
            let marker = |outcome| {
                end_txn_marker(
                    EndTransactionMarker { outcome, coordinator_epoch: CoordinatorEpoch(0) },
                    producer,
                    epoch,
                    now,
                )
            };
            let with_record = |mut builder: BatchBuilder| {
                builder.push(now, None, Some(&[0xff, 2, 2, 2]), &[]);
                builder.build().unwrap()
            };
            let batch = match letter {
                'C' => marker(Outcome::Commit),
                'A' => marker(Outcome::Abort),
                't' => {
                    with_record(BatchBuilder::new().producer(producer, epoch, Sequence(0)).transactional())
                }
                _ => with_record(BatchBuilder::new()),
            };
            batch.stamped(Offset(offset), LeaderEpoch(0)).bytes.to_vec()
        };
        (0..).zip(script.chars()).map(batch).collect()
    }

    /// Each printed record's offset with the first letter of its outcome, the notes, and whether the log was intact.
    fn read(batches: &[Vec<u8>], include: &[Transaction]) -> (String, Vec<String>, bool) {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join(format!("a.b-3.{}.17-truncated", "0f".repeat(16)));
        fs::create_dir(&path).unwrap();
        fs::write(path.join("00000000000000000000.log"), batches[..2].concat()).unwrap();
        fs::write(path.join("00000000000000000002.log"), batches[2..].concat()).unwrap();
        let (mut out, mut notes) = (Vec::new(), Vec::new());
        let arguments = Arguments { path, json: true, include: include.to_vec() };
        let is_intact = run(&arguments, false, &mut out, &mut |note| notes.push(note)).is_ok();
        let printed = String::from_utf8(out).unwrap();
        let printed = printed.lines().map(|line| {
            let line: Value = serde_json::from_str(line).unwrap();
            assert_eq!(
                json!([line["topic"], line["partition"], line["value"]]),
                json!(["a.b", 3, {"base64": "/wICAg=="}])
            );
            format!("{}{}", line["offset"], line["transaction"].as_str().map_or("", |outcome| &outcome[..1]))
        });
        (printed.collect::<Vec<_>>().join(" "), notes, is_intact)
    }

    const ALL: [Transaction; 2] = [Transaction::Aborted, Transaction::Undecided];

    #[test]
    fn only_committed_records_are_printed_unless_others_are_asked_for() {
        let mut log = batches("ptCtpAt");
        log.push(vec![0; 10_000]);
        let (printed, notes, is_intact) = read(&log, &[]);
        assert_eq!((printed.as_str(), is_intact), ("0 1c 4", true));
        assert_eq!(notes[0], "records of aborted transactions left out: 1; to print them: --include aborted");
        assert_eq!(read(&log, &ALL), ("0 1c 3a 4 6u".to_owned(), Vec::new(), true));
    }

    #[test]
    fn a_missing_or_emptied_segment_may_have_held_the_marker() {
        let log = batches("tAtC");
        let first = format!("semel-seal-0-1-{}-none-0-1", log[0].len());
        for empty_files in [
            &[first.as_str()][..],
            &["semel-seal-1-2-78-none-0"],
            &["semel-seal-1-2-0-none-0", "00000000000000000001.log"],
        ] {
            let folder = tempfile::tempdir().unwrap();
            fs::write(folder.path().join("00000000000000000000.log"), &log[0]).unwrap();
            fs::write(folder.path().join("00000000000000000002.log"), log[2..].concat()).unwrap();
            empty_files.iter().for_each(|name| fs::write(folder.path().join(name), "").unwrap());
            let (arguments, mut out) =
                (Arguments { path: folder.path().into(), json: true, include: Vec::new() }, Vec::new());
            assert!(run(&arguments, false, &mut out, &mut drop).is_err());
            assert_eq!(serde_json::from_slice::<Value>(&out).unwrap()["offset"], 2);
        }
    }

    #[test]
    fn damage_costs_its_batch_and_a_lost_marker_commits_nothing() {
        let log = batches("ptAtCp");
        // All but the base offset and the leader epoch, which no checksum covers.
        for at in (8..12).chain(16..log[2].len()) {
            let mut damaged = log.clone();
            damaged[2][at] ^= 16;
            let (printed, notes, is_intact) = read(&damaged, &ALL);
            assert_eq!((printed.as_str(), is_intact), ("0 1u 3c 5", false), "{at}");
            assert!(notes[0].ends_with("damaged bytes at position 0, from offset 2 on"), "{notes:?}");
        }
        let mut zeroed = log.clone();
        zeroed.insert(3, vec![0; 9000]);
        zeroed[6].pop();
        let (printed, notes, _) = read(&zeroed, &ALL);
        assert_eq!((printed.as_str(), notes.len()), ("0 1a 3c", 2));
    }
}
