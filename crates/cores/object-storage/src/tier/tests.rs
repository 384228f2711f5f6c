//! Names, objects and lists case by case. `model` has whole histories.

mod model;

use bytes::Bytes;
use semel_metadata::{ClusterImage, Record, tier::TierPointer};
use semel_model::{
    LeaderEpoch, MetadataIndex, Offset, OffsetRange, PartitionIndex, ProducerId, Timestamp, TopicId,
    TopicName, TopicPartition,
};
use semel_record::{Batch, BatchBuilder};

use crate::tier::{
    Entry, Kind, List, LocalLog, Stamp, adopt, garbage, is_deleted,
    object::{self, Aborted, Index},
    plan_replay, rebuild,
};

const ID: TopicPartition =
    TopicPartition { topic: TopicId::from_bytes([7; 16]), partition: PartitionIndex(3) };
const EMPTY: TierPointer = TierPointer::empty(Offset::ZERO, MetadataIndex::ZERO);
const NOW: Timestamp = Timestamp(1000);

fn stamp(leader_epoch: i32, sequence: u64) -> Stamp {
    Stamp { leader_epoch: LeaderEpoch(leader_epoch), sequence }
}

fn range(start: i64, end: i64) -> OffsetRange {
    OffsetRange { start: Offset(start), end: Offset(end) }
}

fn local_log(start: Offset, last_epoch: i32) -> LocalLog {
    LocalLog { start, last_epoch: LeaderEpoch(last_epoch), forced_epoch: None }
}

/// Each record takes a byte and a millisecond.
fn entry(start: i64, end: i64, stamp: Stamp) -> Entry {
    Entry {
        kind: Kind::Batches,
        start: Offset(start),
        end: Offset(end),
        stamp,
        last_epoch: stamp.leader_epoch,
        max_timestamp: Timestamp(end),
        aged_from: Timestamp(end),
        bytes: end.abs_diff(start),
        size: 9,
        checksum: 0xabc,
    }
}

fn manifest(start: i64, end: i64, stamp: Stamp) -> Entry {
    Entry { kind: Kind::Manifest, ..entry(start, end, stamp) }
}

fn pointer_to(start: i64, last: &Entry) -> TierPointer {
    TierPointer {
        sequence: last.stamp.sequence,
        start: Offset(start),
        end: last.end,
        last_epoch: last.last_epoch,
        ..EMPTY
    }
}

fn batch(base: i64, records: usize, time: i64) -> Batch {
    let mut builder = BatchBuilder::new();
    for _ in 0..records {
        builder.push(Timestamp(time), None, Some(b"value"), &[]);
    }
    builder.build().unwrap().stamped(Offset(base), LeaderEpoch(2))
}

fn joined<'a>(batches: impl IntoIterator<Item = &'a Batch>) -> Bytes {
    batches.into_iter().flat_map(|batch| batch.bytes.clone()).collect()
}

fn encoded(range: OffsetRange, batches: &Bytes, aborted: &[Aborted]) -> Result<(Entry, Vec<u8>), String> {
    let (entry, trailer) = object::encode(stamp(2, 1), range, batches, aborted.iter().copied(), NOW)?;
    Ok((entry, [batches.clone(), trailer].concat()))
}

fn aborted(first: i64, last: i64) -> Aborted {
    Aborted {
        producer_id: ProducerId(i64::MAX - first),
        first_offset: Offset(first),
        last_offset: Offset(last),
        last_stable_offset: Offset(last + 1),
    }
}

#[test]
fn the_stored_formats_do_not_change() {
    let (one, name) = (entry(5, 12, stamp(2, 4)), "00000000000000000005_12_2_4_2_12_12_7_9_00000abc.batches");
    assert_eq!(one.key(ID), format!("tiered/BwcHBwcHBwcHBwcHBwcHBw/3/{name}"));
    assert_eq!(
        List(vec![one]).seal(&EMPTY, one.stamp).uploads[0].1,
        format!("semel-tiered-list 1\n{name}\n")
    );
    let batches = batch(0, 1, 1).bytes;
    let row = [i64::MAX, 0, 4, 5].map(i64::to_be_bytes).concat();
    assert_eq!(
        encoded(range(0, 1), &batches, &[aborted(0, 4)]).unwrap().1,
        [&batches[..], b"SEMELTS1", &row].concat()
    );
}

#[test]
fn an_object_has_exactly_one_name() {
    let extreme = Entry {
        max_timestamp: Timestamp::NONE,
        size: u32::MAX,
        checksum: u32::MAX,
        ..manifest(0, i64::MAX, stamp(-1, u64::MAX))
    };
    assert_eq!(Entry::parse(&extreme.key(ID)), Some(extreme));
    let name = entry(5, 12, stamp(2, 4)).to_string();
    for (from, to) in [
        ("abc", "ABC"),
        ("_12", "_+12"),
        ("05", "5"),
        (".", "_1."),
        ("ches", "ches#1"),
        ("_9", "_4294967296"),
    ] {
        assert_eq!(Entry::parse(&name.replace(from, to)), None, "{to}");
    }
    assert!((0..name.len()).all(|length| Entry::parse(&name[..length]).is_none()));
}

#[test]
fn every_flipped_bit_and_truncation_is_noticed() {
    let (entry, bytes) = encoded(range(0, 2), &batch(0, 2, 1).bytes, &[aborted(0, 4)]).unwrap();
    let (manifest, text) = List(vec![entry]).seal(&EMPTY, entry.stamp).uploads.remove(0);
    let check = |intact: &[u8], decodes: &dyn Fn(&[u8]) -> bool| {
        assert!(decodes(intact));
        for bit in 0..intact.len() * 8 {
            let mut damaged = intact.to_vec();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert!(!decodes(&damaged) && !decodes(&intact[..bit / 8]), "bit {bit}");
        }
    };
    check(&bytes, &|bytes| Index::decode(&entry, bytes).is_ok());
    check(&text, &|text| List::decode(&manifest, text).is_ok());
    for renamed in
        [Entry { end: Offset(3), ..entry }, Entry { bytes: u64::MAX, ..entry }, Entry { bytes: 0, ..entry }]
    {
        assert!(Index::decode(&renamed, &bytes).is_err(), "{renamed}");
    }
}

#[test]
fn only_intact_batches_in_order_are_uploaded() {
    let (first, second, far) = (batch(4, 2, 1), batch(6, 2, 1), batch(1 << 33, 1, 1));
    let both = joined([&first, &second]);
    let mut flipped = both.to_vec();
    *flipped.last_mut().unwrap() ^= 1;
    for (case, range, batches) in [
        ("none", range(4, 8), Bytes::new()),
        ("torn", range(4, 8), both.slice(..both.len() - 1)),
        ("flipped", range(4, 8), flipped.into()),
        ("repeated", range(4, 8), joined([&first, &first])),
        ("beyond the end", range(4, 7), both.clone()),
        ("before the start", range(8, 9), both.clone()),
        ("too wide", range(4, 1 << 34), joined([&first, &far])),
    ] {
        assert!(encoded(range, &batches, &[]).is_err(), "{case}");
    }
    // Before a gap, and inside a batch.
    for start in [0, 5] {
        let entry = encoded(range(start, 20), &both, &[]).unwrap().0;
        assert_eq!((entry.start.0, entry.end.0, entry.last_epoch.0), (start, 8, 2));
    }
}

#[test]
fn implausible_times_age_from_the_upload() {
    let ages =
        [7, -1, 1001].map(|time| encoded(range(0, 1), &batch(0, 1, time).bytes, &[]).unwrap().0.aged_from);
    assert_eq!(ages, [Timestamp(7), NOW, NOW]);
}

#[test]
fn every_read_of_an_object_agrees_with_a_scan() {
    let batches = [batch(2, 3, 1), batch(5, 1, 1), batch(9, 2, 1), batch(11, 1, 1)];
    let transactions = [aborted(0, 5), aborted(9, 11), aborted(10, 40)];
    let (entry, bytes) = encoded(range(0, 12), &joined(&batches), &transactions).unwrap();
    let (index, size) = (Index::decode(&entry, &bytes).unwrap(), joined(&batches[..2]).len() as u32);
    for wanted in (0..14).flat_map(|start| (0..14).map(move |end| range(start, end))) {
        for (max_bytes, at_least_one) in
            [(0, false), (0, true), (size - 1, true), (size, false), (u32::MAX, false)]
        {
            let is_wanted =
                |batch: &&Batch| (wanted.start.next()..=wanted.end).contains(&batch.header.next_offset());
            let mut expected: Vec<_> = batches.iter().filter(is_wanted).collect();
            while expected.len() > usize::from(at_least_one)
                && joined(expected.clone()).len() > max_bytes as usize
            {
                expected.pop();
            }
            let found = index.locate(wanted, max_bytes, at_least_one);
            assert_eq!(
                found.as_ref().map(|found| found.0.end),
                expected.last().map(|last| last.header.next_offset())
            );
            let Some((offsets, at)) = found else { continue };
            assert_eq!(joined(expected), bytes[at.start as usize..at.end as usize]);
            let overlaps = |one: &&Aborted| {
                (offsets.start.0..offsets.end.0)
                    .any(|at| (one.first_offset.0..=one.last_offset.0).contains(&at))
            };
            assert!(index.aborted(offsets).eq(transactions.iter().filter(overlaps)), "{offsets:?}");
        }
    }
}

#[test]
fn an_emptied_list_keeps_an_epoch_only_with_its_offset() {
    let pointer =
        |start| TierPointer { start: Offset(start), end: Offset(10), last_epoch: LeaderEpoch(1), ..EMPTY };
    let ends = [10, 15]
        .map(|start| List::default().seal(&pointer(start), stamp(2, 2)).pointer)
        .map(|one| (one.end.0, one.last_epoch.0));
    assert_eq!(ends, [(10, 1), (15, -1)]);
}

#[test]
fn a_rebuilt_list_has_nothing_that_never_counted() {
    let counted = [entry(0, 10, stamp(1, 1)), entry(10, 20, stamp(2, 2)), entry(20, 25, stamp(2, 3))];
    let orphans = [entry(10, 20, stamp(1, 2)), entry(20, 30, stamp(2, 3)), manifest(0, 20, stamp(2, 2))];
    let mut found = [counted, orphans].concat();
    assert_eq!(rebuild(&found, &pointer_to(3, &counted[2])).unwrap().0, counted);
    found.remove(1);
    assert!(rebuild(&found, &pointer_to(3, &counted[2])).unwrap_err().contains("offset 19 is missing"));
    assert_eq!(rebuild(&found, &pointer_to(20, &counted[2])).unwrap().0, counted[2..]);
}

#[test]
fn a_replay_passes_over_no_missing_object_that_may_be_needed() {
    let all =
        [1, 2, 3, 4].map(|number: i64| entry(number * 10 - 10, number * 10, stamp(1, number.unsigned_abs())));
    // Objects are named by their ends.
    for (missing, start, last_old, last_shared, expected) in [
        (0, 0, 0, 0, Some((4, false))),
        (0, 0, 20, 20, Some((2, true))),
        (0, 0, 30, 10, Some((1, false))),
        (10, 0, 0, 20, Some((2, true))),
        (10, 0, 20, 0, Some((2, false))),
        (20, 20, 0, 0, Some((2, false))),
        (20, 19, 0, 0, None),
        (20, 0, 10, 10, None),
        (40, 0, 0, 30, None),
    ] {
        let found: Vec<_> = all.into_iter().filter(|one| one.end.0 != missing).collect();
        let plan = plan_replay(
            &found,
            &pointer_to(start, &all[3]),
            |one| one.end.0 <= last_old,
            |_, end| end.0 <= last_shared,
        );
        let plan = plan.ok().map(|plan| (plan.objects.len(), plan.continues));
        assert_eq!(plan, expected, "{missing} {start} {last_old} {last_shared}");
    }
}

#[test]
fn the_last_upload_overrules_only_older_logs() {
    let found = [entry(0, 10, stamp(1, 2)), entry(10, 20, stamp(2, 3)), manifest(5, 20, stamp(2, 3))];
    let offsets = |found, deleted, epoch| {
        crate::tier::last_upload(found, &EMPTY.starting_at(Offset(deleted)), LeaderEpoch(epoch))
            .map(|one| one.start.0..one.end.0)
    };
    assert_eq!(offsets(&found[..], 0, 2), Some(5..20));
    assert_eq!(offsets(&found[..2], 0, -1), Some(0..20));
    assert_eq!(offsets(&found[..], 12, 1), Some(12..20));
    assert_eq!(offsets(&found[..], 0, 3), None);
}

#[test]
fn adoption_takes_all_that_the_log_confirms_and_gives_up_nothing() {
    let found = [entry(0, 10, stamp(1, 1)), entry(10, 20, stamp(1, 2)), manifest(0, 20, stamp(1, 2))];
    let stale = TierPointer { sequence: 1, end: Offset(10), ..EMPTY };
    let end = |found: &[Entry], local: OffsetRange| {
        let has_batch = |_, end| local.start < end && end <= local.end;
        adopt(
            found,
            Some(&stale),
            (LeaderEpoch(9), MetadataIndex(5)),
            local_log(local.start, 1),
            true,
            has_batch,
        )
        .map(|adopted| adopted.list.0.last().unwrap().end.0)
    };
    assert_eq!(end(&found, range(5, 30)), Ok(20));
    assert_eq!(end(&[found[0], found[2]], range(5, 30)), Ok(10));
    assert_eq!(end(&found[..2], range(20, 30)), Ok(20));
    assert!(end(&found, range(5, 15)).unwrap_err().contains("has lost"));
    assert!(end(&found[1..], range(20, 30)).unwrap_err().contains("offset 9 is missing"));
    assert!(end(&[], range(20, 30)).unwrap_err().contains("offset 19 is missing"));
}

#[test]
fn adoption_passes_over_uploads_whose_offsets_a_later_leader_has_used() {
    let found = [
        entry(0, 5, stamp(1, 1)),
        manifest(0, 5, stamp(1, 1)),
        entry(5, 15, stamp(1, 2)),
        manifest(0, 15, stamp(1, 2)),
    ];
    for (forced_epoch, swept) in [(Some(LeaderEpoch(2)), 3), (None, 0)] {
        let log = LocalLog { forced_epoch, ..local_log(Offset(5), 2) };
        let adopted =
            adopt(&found, None, (LeaderEpoch(9), MetadataIndex(5)), log, true, |_, _| false).unwrap();
        assert_eq!(adopted.list.0, found[..1]);
        let pointer = adopted.list.seal(&adopted.pointer, stamp(9, 3)).pointer;
        assert_eq!(garbage(&found, &pointer, &pointer, &[found[0]].into()).count(), swept);
    }
}

#[test]
fn objects_that_adoption_did_not_see_are_never_garbage() {
    let of_empty_store = |was_tiered| {
        adopt(&[], None, (LeaderEpoch(9), MetadataIndex(5)), local_log(Offset(20), 1), was_tiered, |_, _| {
            true
        })
    };
    assert!(of_empty_store(true).unwrap_err().contains("no trace of the records before offset 20"));
    let adopted = of_empty_store(false).unwrap();
    let pointer = adopted.list.seal(&adopted.pointer, stamp(9, 7)).pointer;
    let found = [entry(0, 20, stamp(1, 1)), entry(20, 30, stamp(9, 7)), entry(20, 30, stamp(9, 8))];
    assert!(garbage(&found, &pointer, &pointer, &[].into()).eq(&found[1..2]));
}

#[test]
fn an_unknown_topic_is_not_a_deleted_one() {
    let mut image = ClusterImage::new();
    assert!(!is_deleted(&image, ID.topic));
    for (record, expected) in [
        (Record::Tier(ID, Some(EMPTY)), true),
        (Record::TopicCreated { name: TopicName::new("t").unwrap(), id: ID.topic }, false),
        (Record::TopicTrashed { id: ID.topic, deleted_at: NOW, until: NOW }, false),
    ] {
        image.apply(MetadataIndex(1), &record);
        assert_eq!(is_deleted(&image, ID.topic), expected, "{record:?}");
    }
}

#[test]
fn a_name_cannot_claim_more_bytes_than_its_object_can_have() {
    for (kind, bytes, is_valid) in [
        (Kind::Batches, u64::from(u32::MAX), true),
        (Kind::Batches, u64::MAX, false),
        (Kind::Page, 512 * u64::from(u32::MAX), true),
        (Kind::Page, u64::MAX, false),
    ] {
        let name = Entry { kind, bytes, ..entry(0, 4, stamp(1, 1)) }.to_string();
        assert_eq!(Entry::parse(&name).is_some(), is_valid, "{name}");
    }
}

#[test]
fn a_stray_name_does_not_use_up_the_sequence_numbers() {
    let found = [entry(0, 4, stamp(1, 1)), entry(4, 8, stamp(1, u64::MAX))];
    let adopted =
        adopt(&found, None, (LeaderEpoch(2), MetadataIndex(1)), local_log(Offset(4), 1), false, |_, _| true);
    assert_eq!(adopted.unwrap().pointer.sequence, 1);
}

#[test]
fn an_object_whose_batches_are_out_of_order_is_refused() {
    let [sorted, swapped] =
        [[0, 1, 2, 3], [0, 2, 1, 3]].map(|order| joined(&order.map(|at| batch(at, 1, 1))));
    let (entry, bytes) = encoded(range(0, 4), &sorted, &[]).unwrap();
    let bytes = [&swapped[..], &bytes[swapped.len()..]].concat();
    assert!(Index::decode(&Entry { checksum: crc32c::crc32c(&bytes), ..entry }, &bytes).is_err());
}
