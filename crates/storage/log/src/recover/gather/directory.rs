//! Reads a log's directory: names, sizes, the small files, and the first header of each segment.

use std::collections::{BTreeMap, BTreeSet, btree_map};

use semel_env::{Disk, Open};
use semel_model::{Offset, OffsetRange};

use crate::{
    corrupt::read_corrupt,
    error::{Doing as _, StorageError},
    files::{LogFiles, read_lossy},
    head_seal,
    names::{CLEANED, DELETED, LEADER_EPOCHS, LOG, SEAL, SNAPSHOT, TEMPORARY, parse_segment_file},
    recover::Known,
    scan::Headers,
    seal::Seal,
    snapshot_seal::{self, IntactSnapshot, ProducerSnapshots},
    truncation_note::{Truncated, read_truncated},
};

/// A log's directory as it was found.
#[derive(Debug, Default)]
pub(crate) struct Listing {
    /// Files that were about to be deleted, or were never finished.
    pub leftovers: Vec<String>,
    /// All other files.
    pub names: BTreeSet<String>,
    pub heads: Vec<HeadSeals>,
    /// The size of each segment; 0 for one that contradicts its head seal.
    pub sizes: BTreeMap<Offset, u32>,
    /// The segments with bytes, but without any seal.
    pub unsealed: Vec<Offset>,
    /// Where the segment ends that is sealed as the last. Read only if an unsealed one follows it below the recovery point.
    pub last_end: Option<Offset>,
    pub snapshots: FoundSnapshots,
    pub truncated: Option<Truncated>,
    /// The damage that earlier processes noted; `None` if their list is damaged itself.
    pub noted: Option<Vec<OffsetRange>>,
    /// The text of `leader-epoch-checkpoint`.
    pub epochs: Option<String>,
}

/// The head seals of one segment.
#[derive(Debug)]
pub(crate) enum HeadSeals {
    /// `is_foreign`: the segment begins with another intact batch.
    One { base_offset: Offset, crc: u32, is_foreign: bool },
    /// There are several, or there is no such segment.
    Void(Vec<(Offset, u32)>),
}

/// The producer snapshots of a directory. They may be large, so only the first and the latest intact one are looked for.
#[derive(Debug, Default)]
pub(crate) struct FoundSnapshots {
    /// Those that a start may use.
    pub trusted: ProducerSnapshots,
    /// Those without a seal that the log can do without.
    pub untrusted: Vec<Offset>,
    /// The intact one that precedes those, if it had to be read from its copy.
    pub damaged_first: Option<IntactSnapshot>,
    /// Likewise the latest intact one, if that is another.
    pub damaged_latest: Option<IntactSnapshot>,
    /// The first segment's base offset, if earlier ones are gone and no snapshot is intact.
    pub lost_below: Option<Offset>,
}

pub(crate) fn directory(files: &LogFiles<impl Disk>, known: Known) -> Result<Listing, StorageError> {
    let LogFiles { disk, dir, .. } = files;
    let (mut names, mut leftovers) = (BTreeSet::new(), Vec::new());
    for entry in disk.read_dir(dir).doing("list", dir)?.into_iter().filter(|entry| !entry.is_dir) {
        if [DELETED, CLEANED, TEMPORARY].iter().any(|end| entry.name.ends_with(end)) {
            leftovers.push(entry.name);
        } else {
            names.insert(entry.name);
        }
    }
    let heads = heads(files, &names);
    let mut sealed: BTreeSet<_> =
        names.iter().filter_map(|name| Some(Seal::parse(name)?.base_offset)).collect();
    let mut sizes = BTreeMap::new();
    for head in &heads {
        if let HeadSeals::One { base_offset, is_foreign, .. } = *head {
            sealed.insert(base_offset);
            sizes.extend(is_foreign.then_some((base_offset, 0)));
        }
    }
    for base_offset in offsets(&names, LOG) {
        if let btree_map::Entry::Vacant(unknown) = sizes.entry(base_offset) {
            let path = files.path(base_offset, LOG);
            let len = disk.file_len(&path).doing("look up the size of", &path)?;
            let size = u32::try_from(len).ok().filter(|size| *size <= i32::MAX as u32);
            unknown.insert(size.ok_or_else(|| StorageError::invalid("open", &path, "larger than 2 GiB"))?);
        }
    }
    let unsealed: Vec<_> =
        sizes.keys().copied().filter(|base| sizes[base] > 0 && !sealed.contains(base)).collect();
    let last = names.iter().filter_map(|name| head_seal::parse_last(name)).max();
    let last_end = last
        .filter(|last| unsealed.iter().any(|base| base > last && Some(*base) < known.recovery_point))
        .and_then(|last| sizes.range(..=last).next_back())
        .and_then(|(base, size)| end_of(files, *base, *size));
    Ok(Listing {
        snapshots: snapshots(files, &names),
        truncated: read_truncated(disk, dir),
        noted: read_corrupt(disk, dir)?,
        epochs: read_lossy(disk, &dir.join(LEADER_EPOCHS))?,
        leftovers,
        names,
        heads,
        sizes,
        unsealed,
        last_end,
    })
}

/// Compares each segment with its head seal among the directory's `names`.
pub(crate) fn heads(files: &LogFiles<impl Disk>, names: &BTreeSet<String>) -> Vec<HeadSeals> {
    let found: Vec<_> = names.iter().filter_map(|name| head_seal::parse(name)).collect();
    let segments = offsets(names, LOG);
    let check = |seals: &[(Offset, u32)]| match *seals {
        [(base_offset, crc)] if segments.contains(&base_offset) => {
            let file = files.disk.open(&files.path(base_offset, LOG), Open::Read);
            let is_foreign = file.is_ok_and(|file| head_seal::is_foreign(&file, crc));
            HeadSeals::One { base_offset, crc, is_foreign }
        }
        _ => HeadSeals::Void(seals.to_vec()),
    };
    found.chunk_by(|a, b| a.0 == b.0).map(check).collect()
}

fn snapshots(files: &LogFiles<impl Disk>, names: &BTreeSet<String>) -> FoundSnapshots {
    let segments = offsets(names, LOG);
    let first_base = segments.first().copied().unwrap_or(Offset::ZERO);
    let seals: Vec<_> = names.iter().filter_map(|name| snapshot_seal::parse(name)).collect();
    let copies: BTreeSet<_> = names.iter().filter_map(|name| snapshot_seal::parse_copy(name)).collect();
    let is_sealed = names.iter().any(|name| name.starts_with(SEAL));
    let mut all = ProducerSnapshots { offsets: offsets(names, SNAPSHOT), is_sealed, ..Default::default() };
    for of_snapshot in seals.chunk_by(|a, b| a.0 == b.0) {
        if let [(at, crc)] = *of_snapshot
            && (all.offsets.contains(&at) || copies.contains(&at))
        {
            all.checksums.insert(at, crc);
            all.offsets.insert(at);
        }
    }
    let is_unsealed = |at: &Offset| !all.checksums.contains_key(at) && !copies.contains(at);
    let mut untrusted: Vec<_> = all.offsets.iter().copied().filter(is_unsealed).collect();
    let (mut damaged_first, mut damaged_latest) = (None, None);
    // A log of one segment needs no snapshot. Any other can do without those that follow an intact sealed one.
    if !(is_sealed && segments.last() == Some(&Offset::ZERO)) {
        let mut earlier =
            all.checksums.range(first_base..).take_while(|(at, _)| Some(*at) < untrusted.last());
        let first = earlier.find_map(|(at, _)| all.find(files, *at));
        untrusted.retain(|at| first.as_ref().is_some_and(|first| first.offset < *at));
        damaged_first = first.filter(|first| first.is_copy);
    }
    all.offsets.retain(|at| untrusted.binary_search(at).is_err());
    if first_base > Offset::ZERO && !seals.is_empty() {
        let latest = all.offsets.iter().rev().find_map(|at| all.find(files, *at));
        all.are_lost = latest.is_none();
        damaged_latest = latest.filter(|latest| latest.is_copy && Some(latest) != damaged_first.as_ref());
    }
    let lost_below = all.are_lost.then_some(first_base);
    FoundSnapshots { trusted: all, untrusted, damaged_first, damaged_latest, lost_below }
}

fn offsets(names: &BTreeSet<String>, kind: &str) -> BTreeSet<Offset> {
    names.iter().filter_map(|name| parse_segment_file(name, kind)).collect()
}

fn end_of(files: &LogFiles<impl Disk>, base_offset: Offset, size: u32) -> Option<Offset> {
    let file = files.disk.open(&files.path(base_offset, LOG), Open::Read).ok()?;
    let mut headers = Headers::new(&file, 0, size);
    std::iter::from_fn(|| headers.next().ok()?).last().map(|(_, header)| header.next_offset())
}
