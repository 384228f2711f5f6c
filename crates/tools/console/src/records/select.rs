//! From marked batches to the records that are shown. It decompresses, so it runs off the network's threads.

use std::{
    collections::VecDeque,
    ops::Range,
    sync::{Arc, OnceLock},
    time::Duration,
};

use semel_record::{BatchError, DecodeLimits, Outcome, RecordView};
use semel_schema::frame::{KEY_HEADER, VALUE_HEADER};
use tokio::time::Instant;

use super::{
    filter::Filter,
    outcomes::MarkedBatch,
    record::{Data, Header, LogRecord},
};
use crate::{
    auth::Session,
    error::{Failure, Result},
    schemas::decode::{Decoded, NotLoaded, Schemas},
};

/// One step ends when it has decoded this many bytes, or holds as many.
const STEP_BYTES: usize = 8 << 20;
/// It also ends after this long with schemas: a small payload may take long to fail, and a step cannot be cancelled.
const STEP_TIME: Duration = Duration::from_millis(500);
/// What a header counts for beside its bytes, so that empty ones are bounded too.
const HEADER_OVERHEAD: usize = 32;

/// Which records are wanted, and how much of each.
#[derive(Clone, Debug)]
pub(super) struct Selector {
    /// Who wants them.
    pub(super) principal: semel_runtime::budget::Principal,
    pub(super) filter: Arc<Filter>,
    /// Of a key, of a value, and of all headers together.
    bytes_max: usize,
    pub(super) schemas: Schemas,
    pub(super) undecoded: Arc<Undecoded>,
}

/// The records that the filter rejected without being able to decode them.
#[derive(Debug, Default)]
pub(super) struct Undecoded {
    /// The first one, with the cause.
    pub(super) first: OnceLock<String>,
    /// The first cause that lies in the access to the registry.
    pub(super) access_error: OnceLock<String>,
}

/// The result of one step.
#[derive(Debug, Default)]
pub(super) struct Selected {
    pub(super) records: Vec<LogRecord>,
    /// The first offset that was not looked at; `None` if the batches are used up.
    pub(super) next_offset: Option<i64>,
    /// After decompression.
    pub(super) bytes: usize,
    /// The JSON that schemas have produced, which may be far larger than the records.
    json_bytes: usize,
    began: Option<Instant>,
    /// The schema that the record at `next_offset` needs.
    pub(super) not_loaded: Option<NotLoaded>,
}

impl Selector {
    pub(super) fn new(session: &Session, schemas: Schemas, filter: Filter, bytes_max: usize) -> Self {
        Self {
            principal: session.into(),
            filter: Arc::new(filter),
            bytes_max,
            schemas,
            undecoded: Arc::default(),
        }
    }

    /// Takes up to `count` records within `offsets`, and drops the batches that it is done with.
    pub(super) fn step(
        &self,
        partition: i32,
        batches: &mut VecDeque<MarkedBatch>,
        offsets: &Range<i64>,
        count: usize,
    ) -> Result<Selected> {
        let mut selected = Selected::default();
        while let Some(marked) = batches.front().filter(|marked| marked.offset() < offsets.end) {
            if selected.records.len() >= count || selected.bytes >= STEP_BYTES {
                selected.next_offset = Some(marked.offset().max(offsets.start));
            } else if self.filter.takes_state(marked.state)
                && (marked.marker.is_none() || self.filter.takes_markers())
            {
                self.decode(partition, marked, offsets, count, &mut selected).map_err(|error| {
                    Failure::corrupt(format!(
                        "cannot read the batch at offset {} of partition {partition}: {error}",
                        marked.offset()
                    ))
                })?;
            } else {
                selected.bytes += marked.batch.size_in_bytes();
            }
            if selected.next_offset.is_some() {
                return Ok(selected);
            }
            batches.pop_front();
        }
        batches.clear();
        Ok(selected)
    }

    fn decode(
        &self,
        partition: i32,
        marked: &MarkedBatch,
        offsets: &Range<i64>,
        count: usize,
        selected: &mut Selected,
    ) -> Result<(), BatchError> {
        let payload = marked.batch.payload(&DecodeLimits::default())?;
        selected.bytes += payload.bytes().len();
        let (mut held, began) = (0, *selected.began.get_or_insert_with(Instant::now));
        for view in payload.views() {
            let view = view?;
            let offset = marked.offset() + i64::from(view.offset_delta);
            if !offsets.contains(&offset) {
                continue;
            }
            let is_late = offset > offsets.start && selected.json_bytes > 0 && began.elapsed() >= STEP_TIME;
            if selected.json_bytes >= STEP_BYTES || is_late {
                selected.next_offset = Some(offset);
                break;
            }
            let decoded = match marked.marker {
                Some(_) => Ok(Some([None, None])),
                None => self.matching(partition, offset, &view, &mut selected.json_bytes),
            };
            let decoded = match decoded {
                Ok(Some(decoded)) => decoded,
                Ok(None) => continue,
                Err(schema) => {
                    // The next step counts this batch.
                    selected.bytes -= payload.bytes().len();
                    (selected.next_offset, selected.not_loaded) = (Some(offset), Some(schema));
                    break;
                }
            };
            if selected.records.len() >= count || held >= STEP_BYTES {
                selected.next_offset = Some(offset);
                break;
            }
            held += view.raw.len().min(self.bytes_max);
            selected.records.push(self.record(partition, offset, marked, &view, decoded));
        }
        Ok(())
    }

    /// The decoded key and value, if the filter takes the record. What the filter does not read is decoded only then.
    fn matching(
        &self,
        partition: i32,
        offset: i64,
        view: &RecordView<'_>,
        json_bytes: &mut usize,
    ) -> Result<Option<[Option<Decoded>; 2]>, NotLoaded> {
        let mut decode = |is_wanted: bool, bytes: Option<&[u8]>, name: &str| -> Result<_, NotLoaded> {
            let Some(bytes) = bytes.filter(|_| is_wanted) else { return Ok(None) };
            let header = view.headers().filter(|(key, _)| *key == name.as_bytes()).last();
            let decoded = self.schemas.decode(bytes, header.and_then(|(_, value)| value))?;
            *json_bytes += decoded
                .as_ref()
                .and_then(|one| one.json.as_ref().or(one.error.as_ref()))
                .map_or(0, String::len);
            Ok(decoded)
        };
        let [reads_key, reads_value] = self.filter.reads();
        let read = [decode(reads_key, view.key, KEY_HEADER)?, decode(reads_value, view.value, VALUE_HEADER)?];
        if self.filter.takes(view, &read) {
            let [key, value] = read;
            let key = key.or(decode(!reads_key, view.key, KEY_HEADER)?);
            return Ok(Some([key, value.or(decode(!reads_value, view.value, VALUE_HEADER)?)]));
        }
        for part in read.iter().flatten() {
            let Some(error) = &part.error else { continue };
            self.undecoded.first.get_or_init(|| format!("offset {offset} of partition {partition}: {error}"));
            if part.lacks_access {
                self.undecoded.access_error.get_or_init(|| error.clone());
            }
        }
        Ok(None)
    }

    fn record(
        &self,
        partition: i32,
        offset: i64,
        marked: &MarkedBatch,
        view: &RecordView<'_>,
        [key, value]: [Option<Decoded>; 2],
    ) -> LogRecord {
        let header = &marked.batch.header;
        let data = |bytes: Option<&[u8]>, decoded| {
            bytes.filter(|_| marked.marker.is_none()).map(|it| Data::with_schema(it, decoded, self.bytes_max))
        };
        let (key, value, (headers, are_truncated)) =
            (data(view.key, key), data(view.value, value), self.headers(view));
        LogRecord {
            partition,
            offset,
            timestamp: view.timestamp.get(),
            marker: marked.marker.map(|outcome| if outcome == Outcome::Commit { "commit" } else { "abort" }),
            state: marked.state,
            transactional: header.attributes.is_transactional(),
            held: marked.is_held,
            producer_id: header.is_idempotent().then(|| header.producer_id.get().to_string()),
            producer_epoch: header.is_idempotent().then(|| header.producer_epoch.get()),
            truncated: are_truncated || key.iter().chain(&value).any(Data::is_truncated),
            key,
            value,
            headers,
        }
    }

    /// And whether some are shortened or left out.
    fn headers(&self, view: &RecordView<'_>) -> (Vec<Header>, bool) {
        let (mut headers, mut left) = (Vec::new(), self.bytes_max);
        for (key, value) in view.headers() {
            let Some(rest) = left.checked_sub(key.len() + HEADER_OVERHEAD) else { return (headers, true) };
            let value = value.map(|bytes| Data::new(bytes, rest));
            let is_truncated = value.as_ref().is_some_and(Data::is_truncated);
            left = rest - value.as_ref().map_or(0, Data::shown_bytes);
            headers.push(Header { key: String::from_utf8_lossy(key).into_owned(), value });
            if is_truncated {
                return (headers, true);
            }
        }
        (headers, false)
    }
}
