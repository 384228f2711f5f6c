mod history;

use std::time::Duration;

use semel_model::{LeaderEpoch, Millis, Offset, PartitionIndex, Timestamp, TopicPartition};
use semel_object_storage::cut::{OWN_BYTES_MIN, copy::LeaderLog};

use crate::backup::{sweep::*, *};

fn partition() -> TopicPartition {
    TopicPartition { topic: semel_proto::metadata::topic_id(&[7; 16]).unwrap(), partition: PartitionIndex(3) }
}

fn name(number: u64, parent: u64) -> CutName {
    CutName { number, time: Timestamp(number as i64 * 100), id: number, parent, is_complete: true }
}

fn cut(name: CutName, copy: PartitionCopy) -> CutManifest {
    CutManifest {
        name,
        cluster_id: "cluster".to_owned(),
        image: Vec::new(),
        partitions: [(partition(), copy)].into(),
    }
}

fn log(start: i64, end: i64) -> LeaderLog {
    LeaderLog {
        start: Offset(start),
        local_start: Offset(start),
        high_watermark: Offset(end),
        leader_epoch: LeaderEpoch(1),
        epoch_at_copy_end: LeaderEpoch(1),
        cleaned_to: Offset::ZERO,
        bytes: (end - start) as u64,
    }
}

/// Copies up to `end` at one byte an offset, and returns how much that was.
fn extend(copy: &mut PartitionCopy, cut: u64, end: i64) -> u64 {
    let bytes = (end - copy.end.0) as u64;
    let (_, extent) = DataObject::single(ObjectId { cut, id: 0 }, Vec::new(), copy.end.0..end);
    copy.push(Extent { bytes, is_shared: !copy.takes_lasting(bytes, OWN_BYTES_MIN), ..extent });
    copy.last_epoch = LeaderEpoch(1);
    bytes
}

/// Of the offsets 10..50 and 50..100.
fn copied(from: &LeaderLog) -> PartitionCopy {
    let mut copy = PartitionCopy::default();
    copy.follow(from);
    extend(&mut copy, 1, 50);
    extend(&mut copy, 2, 100);
    copy
}

#[test]
fn a_copy_is_kept_only_as_far_as_the_log_continues_it() {
    let kept = |next: LeaderLog| {
        let mut copy = copied(&log(10, 100));
        copy.follow(&next);
        (copy.local_start.0, copy.end.0, copy.log.len())
    };
    assert_eq!(kept(log(10, 120)), (10, 100, 2));
    assert_eq!(kept(log(60, 120)), (60, 100, 1));
    assert_eq!(kept(log(110, 120)), (110, 110, 0));
    assert_eq!(kept(log(0, 120)), (10, 100, 2), "deleted records stay deleted");
    assert_eq!(kept(log(10, 90)), (10, 10, 0), "truncated");
    assert_eq!(
        kept(LeaderLog { epoch_at_copy_end: LeaderEpoch(2), ..log(10, 120) }),
        (10, 10, 0),
        "rewritten"
    );
    assert_eq!(kept(LeaderLog { local_start: Offset(5), ..log(0, 120) }), (5, 5, 0), "an older tier pointer");
    assert_eq!(kept(LeaderLog { cleaned_to: Offset(100), ..log(10, 120) }), (10, 100, 2));
    assert_eq!(kept(LeaderLog { cleaned_to: Offset(101), ..log(10, 120) }), (10, 10, 0));
    assert_eq!(kept(LeaderLog { cleaned_to: Offset(100), bytes: 30, ..log(10, 120) }), (10, 10, 0));
}

#[test]
fn a_partial_copy_of_a_compacted_log_goes_on_until_the_next_compaction_or_leader() {
    let first = LeaderLog { cleaned_to: Offset(500), ..log(10, 900) };
    let (cleaned, moved) =
        (LeaderLog { cleaned_to: Offset(600), ..first }, LeaderLog { leader_epoch: LeaderEpoch(2), ..first });
    for (next, end) in [(first, 100), (cleaned, 10), (moved, 10)] {
        let mut copy = copied(&first);
        copy.follow(&next);
        assert_eq!(copy.end, Offset(end));
    }
}

#[test]
fn a_trickle_keeps_a_short_list_and_no_old_shared_object() {
    for step in [100, 10_000, 1_000_000] {
        let (mut copy, mut uploaded) = (PartitionCopy::default(), 0);
        let cuts = (10_000_000 / step).min(10_000);
        for number in 1..=cuts {
            let log = log(0, (number * step) as i64);
            copy.follow(&log);
            copy.repack(&log, step, 0, OWN_BYTES_MIN);
            uploaded += extend(&mut copy, number, log.high_watermark.0);
            assert!(copy.log.iter().filter(|extent| extent.is_shared).count() <= 16);
        }
        let factor = if step >= OWN_BYTES_MIN { 1 } else { 6 };
        assert!(uploaded <= factor * cuts * step, "{uploaded} bytes in steps of {step}");
        copy.repack(&log(0, copy.end.0), 0, cuts + 1, OWN_BYTES_MIN);
        assert!(copy.log.iter().all(|extent| !extent.is_shared));
    }
}

#[test]
fn a_list_ends_before_an_object_that_was_not_written() {
    let mut copy = copied(&log(10, 100));
    copy.drop_unwritten(&[ObjectId { cut: 2, id: 0 }]);
    assert_eq!((copy.end, copy.log.len()), (Offset(50), 1));
}

#[test]
fn every_change_to_a_cut_is_noticed() {
    let mut cut = cut(name(2, 1), copied(&log(10, 100)));
    let bytes = encode_cut(&cut).unwrap();
    assert_eq!(decode_cut(CutName::parse(&cut.name.key()).unwrap(), &bytes).unwrap(), cut);
    assert!(decode_cut(name(3, 1), &bytes).unwrap_err().is_damage());
    for at in 0..bytes.len() {
        let mut changed = bytes.to_vec();
        changed[at] ^= 0x81;
        assert!(decode_cut(cut.name, &changed).unwrap_err().is_damage());
        assert!(decode_cut(cut.name, &bytes[..at]).unwrap_err().is_damage());
    }
    let copy = cut.partitions.get_mut(&partition()).unwrap();
    copy.key_files.push(copy.key_file("../1.keys".to_owned(), 0, 0, 0));
    assert!(encode_cut(&cut).is_err());
}

#[test]
fn cuts_expire_in_order_whatever_their_times() {
    let count = |times: &[i64], is_on| {
        // Odd times are those of partial cuts.
        let cuts: Vec<_> = times
            .iter()
            .map(|time| CutName { time: Timestamp(*time), is_complete: time % 2 == 0, ..name(1, 0) })
            .collect();
        expired(&cuts, Timestamp(1000), Millis(100), is_on)
    };
    assert_eq!([count(&[10, 20, 950], true), count(&[10, 20, 950], false)], [1, 2]);
    assert_eq!([count(&[10, 20, 31], true), count(&[10, 20, 31], false)], [1, 3]);
    assert_eq!(count(&[950, 10, 20], true), 0);
    assert_eq!(count(&[5000, 10, 950], true), 1);
    assert_eq!(count(&[5000, 5010], false), 0);
}

#[test]
fn a_jump_of_the_clock_counts_after_one_retention_period() {
    let mut clock = RetentionClock::default();
    let mut now = |wall, ms| clock.now(Timestamp(wall), Duration::from_millis(ms), Millis(1000)).0;
    assert_eq!(
        [now(5000, 0), now(900_500, 500), now(901_001, 1001), now(10, 1002)],
        [5000, 5500, 901_001, 10]
    );
}

#[test]
fn an_old_copy_of_a_log_that_was_compacted_since_begins_again() {
    let end = |from: LeaderLog, repack_below| {
        let mut copy = PartitionCopy::default();
        copy.follow(&from);
        extend(&mut copy, 1, 1 << 20);
        copy.repack(
            &LeaderLog { cleaned_to: Offset(50), ..log(10, 1 << 20) },
            0,
            repack_below,
            OWN_BYTES_MIN,
        );
        copy.end.0
    };
    let compacted = LeaderLog { cleaned_to: Offset(50), ..log(10, 100) };
    assert_eq!([end(log(10, 100), 1), end(log(10, 100), 2), end(compacted, 2)], [1 << 20, 10, 1 << 20]);
}
