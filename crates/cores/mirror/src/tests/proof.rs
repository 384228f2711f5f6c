//! Each condition of a move, broken alone.

use std::sync::Arc;

use semel_metadata::{
    ClusterImage, Partition, Record,
    mirror::Phase,
    testing::{in_sync, mirror_of, topic_created},
};
use semel_model::{BrokerId, MetadataIndex, TopicPartition};

use super::*;
use crate::proof::{Observation, SourceEnd, alarm, compare_starts, force, prove};

const ID: TopicPartition = TopicPartition { topic: TopicId::from_bytes([7; 16]), partition: INDEX };
const ELAPSED: Duration = Duration::from_secs(2);

fn image(pair: &Pair, phase: Phase) -> ClusterImage {
    let state = Partition { leader_epoch: LeaderEpoch(pair.here.leader_epoch), ..in_sync(&[BrokerId(1)], 0) };
    let mut image = ClusterImage::new();
    for record in [
        Record::Mirror("m".into(), Some(Arc::new(mirror_of("source", phase)))),
        topic_created("t", ID.topic),
        Record::PartitionState(state.to_state(ID)),
        Record::MirroredTopic(ID.topic, Arc::new(pair.topic.clone())),
    ] {
        image.apply(MetadataIndex(1), &record);
    }
    image
}

fn observe(pair: &Pair) -> Observation {
    let bounds = pair.source.local().bounds;
    let source = SourceEnd {
        stable: bounds.stable,
        replicated: bounds.end,
        end: bounds.end,
        leader_epoch: LeaderEpoch(pair.source.leader_epoch),
    };
    Observation { source: [(ID, source)].into(), reports: [(ID, pair.report())].into() }
}

/// The verdict if `meanwhile` happens between the two observations.
fn verdict(pair: &mut Pair, meanwhile: impl FnOnce(&mut Pair)) -> String {
    let first = observe(pair);
    meanwhile(pair);
    let phase = if pair.topic.cut_offsets.is_empty() { Phase::Copying } else { Phase::CopyingBack };
    match prove(&image(pair, phase), "m", &first, &observe(pair), ELAPSED) {
        Ok(positions) => format!("moves at {}", positions[0].end),
        Err(obstacles) => obstacles.lines().concat(),
    }
}

#[test]
fn a_cutover_needs_every_condition() {
    let pair = &mut Pair::new(false, "a=1");
    assert_eq!(verdict(pair, |pair| pair.source.write("1:b=2")), "writers to stop: t-0");
    assert_eq!(verdict(pair, Pair::round), "open transactions to end: t-0");
    pair.source.write("1+");
    assert_eq!(verdict(pair, |_| {}), "the copy to catch up: t-0");
    assert_eq!(verdict(pair, Pair::copy), "the comparison to finish: t-0");
    assert_eq!(verdict(pair, Pair::round), "moves at 3");
    assert_eq!(verdict(pair, |pair| pair.source.leader_epoch += 1), "a steady leader in the source: t-0");
    assert_eq!(verdict(pair, |pair| pair.now.monotonic += ELAPSED), "a fresh look at the source: t-0");
    assert_eq!(verdict(pair, |pair| pair.here.leader_epoch += 1), "a steady leader in this cluster: t-0");
}

#[test]
fn records_above_the_sources_high_watermark_hold_a_cutover_up() {
    let pair = Pair::copied(false, "a=1");
    let mut seen = observe(&pair);
    seen.source.get_mut(&ID).unwrap().end = Offset(2);
    let obstacles = prove(&image(&pair, Phase::Copying), "m", &seen, &seen, ELAPSED).unwrap_err();
    assert_eq!(obstacles.lines(), ["the source to replicate records that it has acknowledged: t-0"]);
}

#[test]
fn another_writer_raises_the_alarm_while_copying_back() {
    let mut pair = Pair::copied(false, "a=1");
    pair.promote();
    pair.here.write("b=2");
    pair.assert_converges();
    let alarm = |pair: &Pair| alarm(&image(pair, Phase::CopyingBack), "m", &observe(pair).source);
    assert_eq!(alarm(&pair), None);
    pair.source.write("c=3");
    pair.topic.stopped = pair.settle().err();
    assert!(alarm(&pair).unwrap().starts_with("topic t, partition 0: the source was written to"));
}

#[test]
fn a_rollback_watches_this_clusters_writers() {
    let pair = &mut Pair::copied(false, "a=1");
    pair.promote();
    assert_eq!(verdict(pair, |pair| pair.here.write("1:b=2")), "writers to stop: t-0");
    assert_eq!(verdict(pair, Pair::round), "open transactions to end: t-0");
    pair.here.write("1+");
    assert_eq!(verdict(pair, |_| {}), "the copy to catch up: t-0");
    assert_eq!(verdict(pair, Pair::change_leader), "a steady leader in this cluster: t-0");
    assert_eq!(verdict(pair, Pair::assert_converges), "moves at 3");
}

#[test]
fn nothing_moves_before_it_is_replicated() {
    let pair = Pair::copied(false, "a=1");
    let (image, mut seen) = (image(&pair, Phase::Promoting), observe(&pair));
    let bounds = &mut seen.reports.get_mut(&ID).unwrap().local.bounds;
    (bounds.stable, bounds.end) = (Offset::ZERO, Offset::ZERO);
    for result in [prove(&image, "m", &seen, &seen, ELAPSED), force(&image, "m", &seen, false)] {
        assert_eq!(result.unwrap_err().lines(), ["replication in this cluster: t-0"]);
    }
}

#[test]
fn a_forced_cutover_aborts_what_is_open() {
    let mut pair = Pair::copied(false, "1:a=1 2:b=2 c=3");
    let image = image(&pair, Phase::Forcing);
    assert!(force(&image, "m", &observe(&pair), false).is_ok());
    assert!(force(&image, "m", &observe(&pair), true).is_err());
    pair.here.local().abort_markers(Timestamp(0)).into_iter().for_each(|marker| pair.here.append(marker));
    assert_eq!(force(&image, "m", &observe(&pair), true).unwrap()[0].end, Offset(5));
    assert_eq!(pair.here.committed().len(), 1);
}

#[test]
fn a_source_that_grows_after_the_cutover_raises_the_alarm() {
    let mut pair = Pair::copied(false, "a=1");
    pair.promote();
    let image = image(&pair, Phase::Promoted);
    assert_eq!(alarm(&image, "m", &observe(&pair).source), None);
    pair.source.write("b=2");
    assert!(alarm(&image, "m", &observe(&pair).source).unwrap().ends_with("t-0 from offset 1"));
}

#[test]
fn a_rollback_waits_if_a_deletion_here_would_leave_stale_values() {
    for is_compacted in [false, true] {
        let mut pair = Pair::copied(is_compacted, "a=1");
        pair.promote();
        pair.here.write("a= b=2");
        pair.here.delete_before(2);
        pair.assert_converges();
        pair.change_leader();
        let verdict = |start| {
            compare_starts(&image(&pair, Phase::CopyingBack), &observe(&pair), &[(ID, Offset(start))].into())
        };
        assert_eq!(verdict(0).ok().map(|warnings| warnings.len()), (!is_compacted).then_some(1));
        assert_eq!(verdict(2), Ok(Vec::new()));
        assert_eq!(
            verdict(3).unwrap(),
            ["The source has deleted records that are still here: t-0 below offset 3."]
        );
    }
}
