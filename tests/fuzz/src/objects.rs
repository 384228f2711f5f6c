//! What an object store returns: tiered records, backups, claims, and their names.

#[allow(dead_code)]
#[path = "../../../crates/remote/bucket/src/location.rs"]
mod location;
#[allow(dead_code)]
#[path = "../../../crates/broker/broker-object-storage/src/bucket/claim/marker.rs"]
mod marker;

use bytes::Bytes;
use semel_bucket::backup::{
    CutManifest, CutName, Extent, KeyFile, ObjectId, PartitionCopy, decode_copies, decode_cut, encode_copies,
    encode_cut,
};
use semel_metadata::tier::TierPointer;
use semel_model::{
    LeaderEpoch, MetadataIndex, Millis, Offset, OffsetRange, PartitionIndex, Timestamp, TopicId,
    TopicPartition,
};
use semel_object_storage::tier::{
    Entry, List, LocalLog, Retention, Stamp,
    object::{self, Index},
};
use semel_record::{BatchHeaders, Codec};

use self::{location::Location, marker::Marker};
use crate::{
    Check,
    input::{fields, text, with_crc},
    record::reseal_all,
    seeds::sample,
};

pub(crate) const CHECKS: &[Check] =
    &[tier_object, tier_upload, tier_list, tier_listing, cut, copies, backup_name, claim, store_url];

const NOW: Timestamp = Timestamp(5000);
const STAMP: Stamp = Stamp { leader_epoch: LeaderEpoch(1), sequence: 9 };
const ALL: OffsetRange = OffsetRange { start: Offset::ZERO, end: Offset(i64::MAX) };
const CUT: CutName = CutName { number: 2, time: NOW, id: 7, parent: 6, is_complete: true };

/// A name and an object. The size and the checksum in the name are made to fit.
fn named(data: &[u8]) -> Option<(Entry, &[u8])> {
    let [name, bytes] = fields(data);
    Some((
        Entry { size: bytes.len() as u32, checksum: crc32c::crc32c(bytes), ..Entry::parse(text(name)?)? },
        bytes,
    ))
}

fn tier_object(data: &[u8]) -> Option<()> {
    let (entry, bytes) = named(data)?;
    read_object(&Index::decode(&entry, bytes).ok()?, &entry, bytes);
    Some(())
}

/// Batches of a segment: an object that was made of them must be readable.
fn tier_upload(data: &[u8]) -> Option<()> {
    let mut batches = data.to_vec();
    reseal_all(&mut batches);
    let batches = Bytes::from(batches);
    let (entry, trailer) = object::encode(STAMP, ALL, &batches, [], NOW).ok()?;
    assert_eq!(Entry::parse(&entry.to_string()), Some(entry));
    let bytes = [batches, trailer].concat();
    let index = Index::decode(&entry, &bytes).expect("an uploaded object can be read");
    assert_eq!(read_object(&index, &entry, &bytes), entry.end);
    Some(())
}

/// Reads as a consumer does, and returns the offset that it reaches.
fn read_object(index: &Index, entry: &Entry, bytes: &[u8]) -> Offset {
    let headers = BatchHeaders::new(&bytes[..entry.bytes as usize]).map_while(Result::ok);
    assert!(headers.is_sorted_by_key(|(_, header)| header.next_offset()), "a search would skip batches");
    let mut start = entry.start;
    while let Some((offsets, range)) = index.locate(OffsetRange { start, end: entry.end }, 200, true) {
        assert!(offsets.end > start, "reading stands still or goes back at {start}");
        assert!(u64::from(range.end) <= entry.bytes);
        assert!(
            BatchHeaders::new(&bytes[range.start as usize..range.end as usize]).all(|header| header.is_ok())
        );
        start = offsets.end;
    }
    start
}

fn tier_list(data: &[u8]) -> Option<()> {
    let (entry, bytes) = named(data)?;
    rewrite_list(List::decode(&entry, bytes).ok()?, &TierPointer::empty(entry.start, MetadataIndex(1)));
    Some(())
}

/// The names in a partition's directory, a line each, from which a lost list is rebuilt.
fn tier_listing(data: &[u8]) -> Option<()> {
    let found: Vec<_> = text(data)?.lines().filter_map(Entry::parse).collect();
    let stale = TierPointer::empty(Offset::ZERO, MetadataIndex(1));
    let log = LocalLog { start: Offset(4), last_epoch: LeaderEpoch(1), forced_epoch: None };
    if let Ok(adopted) = semel_object_storage::tier::adopt(
        &found,
        None,
        (LeaderEpoch(2), MetadataIndex(2)),
        log,
        true,
        |_, _| true,
    ) {
        assert!(adopted.pointer.sequence < u64::MAX, "no number is left for the next upload");
        rewrite_list(adopted.list, &adopted.pointer);
    }
    let pointer = semel_object_storage::tier::last_upload(&found, &stale, LeaderEpoch(0))?;
    let list = semel_object_storage::tier::rebuild(&found, &pointer).ok()?;
    assert!(list.0.windows(2).all(|pair| pair[0].end == pair[1].start), "a rebuilt list has a gap");
    rewrite_list(list, &pointer);
    Some(())
}

fn rewrite_list(list: List, pointer: &TierPointer) {
    let mut sealed = list.seal(pointer, STAMP);
    let (manifest, bytes) = sealed.uploads.last().expect("sealing writes a manifest");
    assert_eq!(Entry::manifest_of(&sealed.pointer), Ok(Some(*manifest)));
    assert_eq!(List::decode(manifest, bytes).expect("a written manifest can be read").0, sealed.list.0);
    let mut start = pointer.start;
    sealed.list.expire(&mut start, Retention::new(NOW, Some(Millis(3000)), Some(300), 100));
    assert!(start >= pointer.start);
}

/// A cut without its checksum.
fn cut(data: &[u8]) -> Option<()> {
    let cut = decode_cut(CUT, &with_crc(data)).ok()?;
    let _ = cut.bytes();
    assert_eq!(
        decode_cut(CUT, &encode_cut(&cut).expect("a cut that was read is consistent")).ok(),
        Some(cut)
    );
    Some(())
}

fn copies(data: &[u8]) -> Option<()> {
    let copies = decode_copies(data)?;
    assert_eq!(decode_copies(&encode_copies(&copies)), Some(copies));
    Some(())
}

fn backup_name(data: &[u8]) -> Option<()> {
    let key = text(data)?;
    let written = CutName::parse(key).map(|name| name.key()).or_else(|| Some(ObjectId::parse(key)?.key()))?;
    assert_eq!(written, key, "two keys name one object");
    Some(())
}

fn claim(data: &[u8]) -> Option<()> {
    let key = Marker::parse(text(data)?)?.key();
    assert_eq!(Marker::parse(&key).map(|marker| marker.key()), Some(key));
    Some(())
}

fn store_url(data: &[u8]) -> Option<()> {
    match Location::parse(text(data)?).ok()? {
        Location::Directory(path) => assert!(path.is_absolute()),
        Location::Cloud { prefix, .. } => assert!(location::is_key(&location::join(&prefix, &CUT.key()))),
    }
    Some(())
}

/// The seeds that are not text.
pub(crate) fn seeds() -> Vec<(&'static str, Vec<u8>)> {
    let stamped = [0, 4, 12].map(|offset| sample(Codec::None).stamped(Offset(offset), LeaderEpoch(1)).bytes);
    let batches = Bytes::from(stamped.concat());
    let (entry, trailer) = object::encode(STAMP, ALL, &batches, [], NOW).expect("the batches are in order");
    let object = ObjectId { cut: 2, id: 3 };
    let extent = Extent {
        object,
        position: 8,
        len: 9,
        crc: 1,
        start: 0,
        end: 9,
        depth: 0,
        bytes: 9,
        is_shared: false,
    };
    let keys = KeyFile { name: "1.keys".to_owned(), version: 1, size: 9, extents: vec![extent] };
    let copy = PartitionCopy {
        end: Offset(9),
        log: vec![extent],
        key_files: vec![keys],
        ..PartitionCopy::default()
    };
    let id = TopicPartition { topic: TopicId::from_bytes([1; 16]), partition: PartitionIndex(0) };
    let cut = CutManifest {
        name: CUT,
        cluster_id: "c1".to_owned(),
        image: vec![extent],
        partitions: [(id, copy)].into(),
    };
    let bytes = encode_cut(&cut).expect("the cut is consistent");
    vec![
        ("tier-object", [format!("a{entry}\x1e").as_bytes(), &batches, &trailer, &[0; 32]].concat()),
        ("tier-upload", [b"b", &batches[..]].concat()),
        ("cut", [b"e", &bytes[..bytes.len() - 4]].concat()),
        ("copies", [b"f", &encode_copies(&cut.partitions)[..]].concat()),
    ]
}
