//! The manifest: the sealed part of an index, and the one file that says which runs count.
//!
//! ```text
//!   version = 1 | sealed end | incomplete below | window | is missing keys | three tables | CRC-32C of all before (4)
//!   table     number of rows | rows
//!   run       id | salt | blocks | entries | start offset | end offset | resolved to | oldest | newest | window | is damaged
//!   open      producer id | first offset
//!   aborted   producer id | first offset | offset of the marker
//! ```
//!
//! Each field but the checksum is a big-endian number of 8 bytes.

use std::sync::Arc;

use semel_env::Disk;
use semel_model::{Millis, Offset, ProducerId, Timestamp};

use super::{format::Layout, run::RunFile, transactions::Transactions};

const VERSION: i64 = 1;
/// Of a run in a manifest that is believed; far beyond what a merge writes.
const ENTRIES_MAX: u64 = 1 << 32;

/// The offsets and times of a run's entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Span {
    /// Inclusive.
    pub start_offset: Offset,
    /// Exclusive. Entries from here on were truncated.
    pub end_offset: Offset,
    /// It has no entry of a transaction that was aborted below this offset.
    pub resolved_to: Offset,
    pub oldest: Timestamp,
    pub newest: Timestamp,
    /// The longest that was in force since it was written.
    pub window: Millis,
}

impl Span {
    pub(super) fn is_expired(&self, now: Timestamp) -> bool {
        self.newest.plus(self.window) <= now
    }
}

/// A run as the manifest has it.
#[derive(Clone, Debug)]
pub(super) struct Run<F> {
    pub file: F,
    pub span: Span,
}

/// A run's file as the manifest's bytes name it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Listed {
    pub id: u64,
    pub layout: Layout,
    pub is_damaged: bool,
}

pub(super) type OpenRun<D> = Run<Arc<RunFile<D>>>;
pub(super) type OpenManifest<D> = Manifest<Arc<RunFile<D>>>;

/// The index as it was at one offset of the log. `F` is a run's file: open, or only [`Listed`].
#[derive(Clone, Debug)]
pub(super) struct Manifest<F> {
    /// The keys of all records below are in the runs.
    pub sealed_end: Offset,
    /// The log's records below this offset may not tell the keys: compaction has been there, or keys were off.
    pub incomplete_below: Offset,
    /// For the records from `sealed_end` on.
    pub window: Millis,
    /// It lacks keys that a leader may have.
    pub is_missing: bool,
    /// In the order of their offsets, which do not overlap.
    pub runs: Vec<Run<F>>,
    pub transactions: Transactions,
}

impl<F> Manifest<F> {
    pub(super) fn empty(at: Offset, window: Millis) -> Self {
        Self {
            sealed_end: at,
            incomplete_below: at,
            window,
            is_missing: false,
            runs: Vec::new(),
            transactions: Transactions::default(),
        }
    }

    /// The same with other runs.
    pub(super) fn with_runs<G>(&self, runs: Vec<Run<G>>) -> Manifest<G> {
        Manifest {
            sealed_end: self.sealed_end,
            incomplete_below: self.incomplete_below,
            window: self.window,
            is_missing: self.is_missing,
            runs,
            transactions: self.transactions.clone(),
        }
    }

    /// Whether the index may have entries of the transaction from `first_offset` to its abort `marker`.
    pub(super) fn may_hold(&self, first_offset: Offset, marker: Offset) -> bool {
        let holds = |Span { start_offset, end_offset, resolved_to, .. }: Span| {
            resolved_to <= marker && start_offset < marker && first_offset < end_offset
        };
        marker >= self.sealed_end || self.runs.iter().any(|run| holds(run.span))
    }

    pub(super) fn truncate(&mut self, end: Offset) {
        self.sealed_end = self.sealed_end.min(end);
        self.incomplete_below = self.incomplete_below.min(end);
        self.transactions.truncate(end);
        self.runs.retain(|run| run.span.start_offset < end);
        for Run { span, .. } in &mut self.runs {
            (span.end_offset, span.resolved_to) = (span.end_offset.min(end), span.resolved_to.min(end));
        }
    }
}

impl<D: Disk> OpenManifest<D> {
    pub(super) fn to_bytes(&self) -> Vec<u8> {
        let Transactions { open, aborted } = &self.transactions;
        let mut fields =
            vec![VERSION, self.sealed_end.0, self.incomplete_below.0, self.window.0, self.is_missing.into()];
        fields.push(self.runs.len() as i64);
        for Run { file, span } in &self.runs {
            let Layout { salt, blocks, entries } = file.layout;
            fields.extend([file.id, salt, blocks, entries].map(u64::cast_signed));
            fields.extend([span.start_offset.0, span.end_offset.0, span.resolved_to.0]);
            fields.extend([span.oldest.0, span.newest.0, span.window.0, file.is_damaged().into()]);
        }
        fields.push(open.len() as i64);
        fields.extend(open.iter().flat_map(|(producer_id, first)| [producer_id.0, first.0]));
        fields.push(aborted.len() as i64);
        fields.extend(
            aborted.iter().flat_map(|((producer_id, first), marker)| [producer_id.0, first.0, marker.0]),
        );
        let mut bytes: Vec<u8> = fields.into_iter().flat_map(i64::to_be_bytes).collect();
        bytes.extend(crc32c::crc32c(&bytes).to_be_bytes());
        bytes
    }
}

impl Manifest<Listed> {
    /// `None`: the bytes are damaged, or of another version.
    pub(super) fn parse(bytes: &[u8]) -> Option<Self> {
        let (content, checksum) = bytes.split_last_chunk()?;
        let (words, rest) = content.as_chunks();
        if crc32c::crc32c(content).to_be_bytes() != *checksum || !rest.is_empty() {
            return None;
        }
        let mut fields = Fields(words);
        let [VERSION, sealed_end, incomplete_below, window, is_missing] = fields.row()? else { return None };
        let manifest = Self {
            sealed_end: Offset(sealed_end),
            incomplete_below: Offset(incomplete_below),
            window: Millis(window),
            is_missing: is_missing != 0,
            runs: fields.table(parse_run)?,
            transactions: Transactions {
                open: fields.table(|[producer_id, first]| Some((ProducerId(producer_id), Offset(first))))?,
                aborted: fields.table(|[producer_id, first, marker]| {
                    Some(((ProducerId(producer_id), Offset(first)), Offset(marker)))
                })?,
            },
        };
        fields.0.is_empty().then_some(manifest)
    }
}

fn parse_run(row: [i64; 11]) -> Option<Run<Listed>> {
    let [id, salt, blocks, entries, start, end, resolved_to, oldest, newest, window, is_damaged] = row;
    let [id, salt, blocks, entries] = [id, salt, blocks, entries].map(i64::cast_unsigned);
    let span = Span {
        start_offset: Offset(start),
        end_offset: Offset(end),
        resolved_to: Offset(resolved_to),
        oldest: Timestamp(oldest),
        newest: Timestamp(newest),
        window: Millis(window),
    };
    let file = Listed { id, layout: Layout { salt, blocks, entries }, is_damaged: is_damaged != 0 };
    ((1..=ENTRIES_MAX).contains(&blocks) && entries <= ENTRIES_MAX).then_some(Run { file, span })
}

struct Fields<'a>(&'a [[u8; 8]]);

impl Fields<'_> {
    fn row<const N: usize>(&mut self) -> Option<[i64; N]> {
        let (row, rest) = self.0.split_first_chunk::<N>()?;
        self.0 = rest;
        Some(row.map(i64::from_be_bytes))
    }

    fn table<const N: usize, T, C: FromIterator<T>>(
        &mut self,
        parse: impl Fn([i64; N]) -> Option<T>,
    ) -> Option<C> {
        let [rows] = self.row()?;
        (0..rows).map(|_| parse(self.row()?)).collect()
    }
}
