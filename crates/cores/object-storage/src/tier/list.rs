//! A manifest or a page: a line with the format's version, and a line for each name.

use std::fmt::Write as _;

use bytes::Bytes;
use semel_metadata::tier::TierPointer;
use semel_model::{LeaderEpoch, Millis, Offset, ReaderHold, Timestamp, TopicPartition};

use crate::tier::{Entry, Kind, Stamp};

const HEADING: &str = "semel-tiered-list 1\n";
pub(crate) const PAGE_ENTRIES: usize = 512;

/// Objects in the order of their offsets. Each begins where the one before it ends.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct List(pub Vec<Entry>);

/// What `retention.ms` and `retention.bytes` ask for at one moment.
#[derive(Clone, Copy, Debug, Default)]
pub struct Retention {
    /// The time, and the age at which records expire.
    age: Option<(Timestamp, Millis)>,
    hold: ReaderHold,
    listed_bytes_min: Option<u64>,
}

/// A list that is ready to count.
#[derive(Debug)]
pub struct Sealed {
    /// To be uploaded in this order; the manifest is the last.
    pub uploads: Vec<(Entry, Bytes)>,
    /// The manifest.
    pub list: List,
    /// To be proposed after the uploads.
    pub pointer: TierPointer,
}

impl Retention {
    /// `local_bytes` are those that are not listed yet.
    #[must_use]
    pub fn new(now: Timestamp, age: Option<Millis>, bytes: Option<u64>, local_bytes: u64) -> Self {
        Self {
            age: age.map(|age| (now, age)),
            hold: ReaderHold::default(),
            listed_bytes_min: bytes.map(|bytes| bytes.saturating_sub(local_bytes)),
        }
    }

    /// The same, without what readers hold.
    #[must_use]
    pub const fn holding(self, hold: ReaderHold) -> Self {
        Self { hold, ..self }
    }
}

impl List {
    /// Errors: `bytes` are not the object of `entry`.
    pub fn decode(entry: &Entry, bytes: &[u8]) -> Result<Self, String> {
        entry.verify(bytes)?;
        let names = str::from_utf8(bytes).ok().and_then(|text| text.strip_prefix(HEADING));
        let parse = |name| Entry::parse(name).filter(|listed| listed.kind > entry.kind);
        let entries = names.and_then(|names| names.lines().map(parse).collect());
        entries.map(Self).ok_or_else(|| "its format is unknown".to_owned())
    }

    /// The entries from the one with `offset` on.
    #[must_use]
    pub fn from(&self, offset: Offset) -> &[Entry] {
        &self.0[self.0.partition_point(|entry| entry.end <= offset)..]
    }

    /// Drops the objects before `start` and those that have expired, and moves `start`. Returns a page that has to be
    /// [opened](Self::open) before the next call can go on.
    pub fn expire(&mut self, start: &mut Offset, retention: Retention) -> Option<Entry> {
        let mut left: u64 = self.0.iter().map(|entry| entry.bytes).sum();
        let (mut count, mut page) = (0, None);
        for entry in &self.0 {
            let can_spare = |bytes| retention.listed_bytes_min.is_some_and(|least| left - bytes >= least);
            // A page is opened for its first object.
            let end = if entry.kind == Kind::Page { entry.start.next() } else { entry.end };
            let is_old = retention.age.is_some_and(|(now, age)| {
                retention.hold.age_limit(end, Some(age)).is_some_and(|age| now.since(entry.aged_from) > age)
            });
            if !(entry.end <= *start || can_spare(entry.bytes) || is_old && entry.kind == Kind::Batches) {
                page = (entry.kind == Kind::Page && (is_old || can_spare(1) || entry.start < *start))
                    .then_some(*entry);
                break;
            }
            (count, left, *start) = (count + 1, left - entry.bytes, entry.end.max(*start));
        }
        self.0.drain(..count);
        page
    }

    /// Replaces the first entry by the `page` that it names.
    pub fn open(&mut self, page: &Self) {
        self.0.splice(..1, page.0.iter().copied());
    }

    /// Makes it the successor of `pointer`, whose start is already the new one.
    #[must_use]
    pub fn seal(self, pointer: &TierPointer, stamp: Stamp) -> Sealed {
        let (mut uploads, mut list) = (Vec::new(), Vec::new());
        for run in self.0.chunk_by(|a, b| a.kind == b.kind).flat_map(|run| run.chunks(PAGE_ENTRIES)) {
            if run[0].kind == Kind::Page || run.len() < PAGE_ENTRIES && run.last() == self.0.last() {
                list.extend(run);
            } else {
                let page = encode(Kind::Page, run, pointer, stamp);
                list.push(page.0);
                uploads.push(page);
            }
        }
        let (manifest, text) = encode(Kind::Manifest, &list, pointer, stamp);
        uploads.push((manifest, text));
        let Entry { start, end, last_epoch, bytes, max_timestamp, .. } = manifest;
        let (sequence, manifest) = (stamp.sequence, Some(manifest.to_string().into()));
        let pointer =
            TierPointer { sequence, start, end, last_epoch, bytes, max_timestamp, manifest, ..*pointer };
        Sealed { uploads, list: Self(list), pointer }
    }
}

fn encode(kind: Kind, entries: &[Entry], pointer: &TierPointer, stamp: Stamp) -> (Entry, Bytes) {
    let mut text = HEADING.to_owned();
    entries.iter().for_each(|entry| _ = writeln!(text, "{entry}"));
    let (first, last) = (entries.first(), entries.last());
    // A wrong epoch would make a leader set its log aside.
    let epoch_at_start = if pointer.start == pointer.end { pointer.last_epoch } else { LeaderEpoch::NONE };
    let entry = Entry {
        kind,
        start: first.map_or(pointer.start, |first| first.start.max(pointer.start)),
        end: last.map_or(pointer.start, |last| last.end),
        stamp,
        last_epoch: last.map_or(epoch_at_start, |last| last.last_epoch),
        max_timestamp: entries.iter().map(|entry| entry.max_timestamp).max().unwrap_or(Timestamp::NONE),
        aged_from: first.map_or(Timestamp::NONE, |first| first.aged_from),
        bytes: entries.iter().map(|entry| entry.bytes).sum(),
        size: text.len() as u32,
        checksum: crc32c::crc32c(text.as_bytes()),
    };
    (entry, text.into())
}

/// All objects that a pointer needs, with their keys; each list follows what it names. `get` fetches a key.
pub async fn keys<F: Future<Output = Result<Bytes, String>>>(
    id: TopicPartition,
    pointer: &TierPointer,
    get: impl Fn(String) -> F,
) -> Result<Vec<(String, Entry)>, String> {
    let (mut pending, mut found) = (Vec::from_iter(Entry::manifest_of(pointer)?), Vec::new());
    while let Some(entry) = pending.pop() {
        let key = entry.key(id);
        if entry.kind != Kind::Batches && !pointer.is_empty() {
            let fetch = get(key.clone());
            let list =
                List::decode(&entry, &fetch.await?).map_err(|why| format!("{key} is damaged: {why}"))?;
            pending.extend(list.from(pointer.start));
        }
        found.push((key, entry));
    }
    found.reverse();
    Ok(found)
}
