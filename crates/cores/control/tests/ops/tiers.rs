//! Which topics may be tiered, and which changes of a pointer count.

use semel_control::{
    Reply, Request,
    machine::Entry,
    ops::{
        alter_configs::{ConfigOperation, ResourceRef},
        create_topics::NewTopic,
        file_settings::RecordFile,
        trash::EmptyTrash,
    },
};
use semel_metadata::{
    Configs, Record,
    config::FileOwner,
    history::Restore,
    tier::{ChangeTiers, TierChange, TierPointer},
};
use semel_model::{
    BrokerId, ControllerEpoch, LeaderEpoch, MetadataIndex, Offset, ProducerId, Timestamp, TopicPartition,
};
use semel_rsm::StateMachine as _;

use super::{
    bench::{Bench, named},
    trash,
};

const ENABLE: &str = "remote.storage.enable";
/// Broker 1 in leader epoch 0.
const LEADER: (i32, i32) = (1, 0);

fn give_store(bench: &mut Bench, broker: i32) {
    let settings = Configs::unit("semel.object.store.url".into(), "s3://b".into());
    bench
        .ask(Request::RecordFile(RecordFile { owner: FileOwner::Broker(BrokerId(broker)), settings }))
        .unwrap();
}

/// The topic `t`, with offsets 0 to 9 uploaded.
fn tiered() -> (Bench, TopicPartition) {
    let mut bench = Bench::with_brokers(2);
    (1..=2).for_each(|broker| give_store(&mut bench, broker));
    bench.topic_on("t", &[1, 2]);
    bench.set("t", ENABLE, "true");
    let id = bench.first("t");
    assert!(accepts(&mut bench, id, LEADER, moved(0, 0, 10)));
    (bench, id)
}

fn pointer(sequence: u64, start: i64, end: i64) -> TierPointer {
    let (manifest, last_epoch) = ((start < end).then(|| "m".into()), LeaderEpoch(0));
    TierPointer {
        sequence,
        end: Offset(end),
        manifest,
        last_epoch,
        ..TierPointer::empty(Offset(start), MetadataIndex::ZERO)
    }
}

fn moved(from: u64, start: i64, end: i64) -> TierChange {
    TierChange::Move { from, to: pointer(from + 1, start, end) }
}

fn accepts(bench: &mut Bench, id: TopicPartition, (broker, epoch): (i32, i32), change: TierChange) -> bool {
    let before = bench.index;
    let request = ChangeTiers { broker: BrokerId(broker), changes: vec![(id, LeaderEpoch(epoch), change)] };
    let Ok(Reply::ChangedTiers(changed)) = bench.ask(Request::ChangeTiers(request)) else { panic!() };
    assert_eq!(changed.accepted, [bench.index > before]);
    changed.accepted[0]
}

fn create(bench: &mut Bench, name: &str, settings: &str) -> String {
    let pairs = settings.split(' ').filter_map(|pair| pair.split_once('='));
    bench.create(vec![NewTopic {
        configs: pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect(),
        ..named(name)
    }])
}

#[test]
fn only_the_leader_moves_the_pointer_and_only_from_the_last_one() {
    let (mut bench, id) = tiered();
    for change in [moved(0, 0, 10), moved(2, 0, 20), TierChange::Move { from: 1, to: pointer(1, 0, 20) }] {
        assert!(!accepts(&mut bench, id, LEADER, change));
    }
    bench.fence(1);
    for change in [moved(1, 0, 20), TierChange::DeleteBefore(Offset(3))] {
        let accepted = [LEADER, (1, 1), (2, 0), (2, 1)].map(|by| accepts(&mut bench, id, by, change.clone()));
        assert_eq!(accepted, [false, false, false, true]);
    }
    assert_eq!(bench.image().tier(id), Some(&pointer(2, 3, 20)));
}

#[test]
fn no_upload_brings_deleted_records_back() {
    let (mut bench, id) = tiered();
    for (change, expected) in [
        (TierChange::DeleteBefore(Offset(5)), (5, 10, 0)),
        (TierChange::DeleteBefore(Offset(2)), (5, 10, 0)),
        (moved(1, 0, 20), (5, 20, 0)),
        (TierChange::DeleteBefore(Offset(35)), (35, 35, -1)),
        (moved(2, 5, 30), (35, 35, -1)),
    ] {
        assert!(accepts(&mut bench, id, LEADER, change));
        assert_eq!(
            bench.image().tier(id).map(|now| (now.start.0, now.end.0, now.last_epoch.0)),
            Some(expected)
        );
    }
}

#[test]
fn a_move_that_the_settings_have_overtaken_is_refused() {
    let (mut bench, id) = tiered();
    assert!(!accepts(&mut bench, id, LEADER, moved(1, 8, 8)), "tiering is on again");
    bench.set("t", "remote.log.copy.disable", "true");
    assert!(!accepts(&mut bench, id, LEADER, moved(1, 0, 20)));
    assert!(accepts(&mut bench, id, LEADER, moved(1, 5, 10)), "retention goes on");
    let refusal = bench.alter(ResourceRef::Topic("t".to_owned()), true, &[]);
    assert!(refusal.contains("confirm with remote.log.delete.on.disable"), "{refusal}");
    bench.set("t", "remote.log.delete.on.disable", "true");
    bench.set("t", ENABLE, "false");
    assert!(accepts(&mut bench, id, LEADER, moved(2, 8, 8)));
}

#[test]
fn a_restored_pointer_is_stale_until_a_leader_has_looked() {
    let (mut bench, id) = tiered();
    let index = MetadataIndex(bench.index);
    let restore = Restore {
        index,
        first_epoch: 0,
        first_producer_id: ProducerId(0),
        brokers: [].into(),
        brokers_as_of: index,
        inventoried: [].into(),
        absent: [].into(),
        unregistered: [].into(),
    };
    bench.control.apply(&Entry {
        index,
        controller_epoch: ControllerEpoch(1),
        record: Some(Record::Restore(restore)),
    });
    assert!(!accepts(&mut bench, id, LEADER, moved(1, 0, 20)));
    assert!(accepts(&mut bench, id, LEADER, TierChange::DeleteBefore(Offset(3))));
    assert!(bench.image().is_tier_stale(id));
    let to = TierPointer { incarnation: index, ..pointer(9, 0, 20) };
    assert!(accepts(&mut bench, id, LEADER, TierChange::Move { from: 1, to }));
    assert!(!bench.image().is_tier_stale(id));
}

#[test]
fn a_pointer_is_forgotten_only_after_the_trash_is_emptied() {
    let (mut bench, id) = tiered();
    assert!(!accepts(&mut bench, id, LEADER, TierChange::Forget));
    trash::delete(&mut bench, "t");
    for change in [TierChange::Forget, TierChange::DeleteBefore(Offset(3)), moved(1, 0, 20)] {
        assert!(!accepts(&mut bench, id, LEADER, change));
    }
    bench.now = Timestamp(1000);
    bench.ask(Request::EmptyTrash(EmptyTrash)).unwrap();
    assert!(accepts(&mut bench, id, (2, -1), TierChange::Forget));
    assert_eq!(bench.image().tier(id), None);
}

#[test]
fn settings_that_conflict_with_tiering_are_refused() {
    let check = |bench: &mut Bench, name, settings, expected| {
        let result = create(bench, name, &format!("{ENABLE}=true {settings}"));
        assert!(result.contains(expected), "{settings}: {result}");
    };
    let (mut bench, _) = tiered();
    for (settings, expected) in [
        ("cleanup.policy=compact,delete", "cannot have both"),
        ("retention.ms=5 local.retention.ms=6", "must not keep more"),
        ("retention.bytes=5 local.retention.bytes=-1", "must not keep more"),
        ("local.retention.ms=5 remote.log.copy.disable=true", "must be -2"),
        ("local.retention.ms=5 remote.copy.lag.ms=6", "must not exceed"),
        ("retention.ms=-1 local.retention.ms=5 remote.copy.lag.ms=5 local.retention.bytes=0", "u: ok"),
    ] {
        check(&mut bench, "u", settings, expected);
    }
    check(&mut bench, "__consumer_offsets", "", "internal topics");
    let compact = [("cleanup.policy", ConfigOperation::Append("compact".to_owned()))];
    assert!(bench.alter(ResourceRef::Topic("t".to_owned()), false, &compact).contains("cannot have both"));
    let mut bench = Bench::with_brokers(1);
    check(&mut bench, "u", "", "broker 1 has no semel.object.store.url");
}

#[test]
fn the_default_applies_to_topics_that_can_be_tiered() {
    let (mut bench, _) = tiered();
    let on = [("semel.remote.storage.default", ConfigOperation::Set("true".to_owned()))];
    assert_eq!(bench.alter(ResourceRef::Broker(String::new()), false, &on), "ok");
    for (name, settings, expected) in [
        ("a", "", Some("true")),
        ("b", "cleanup.policy=compact", None),
        ("c", "remote.storage.enable=false", Some("false")),
    ] {
        assert_eq!(create(&mut bench, name, settings), format!("{name}: ok\n"));
        assert_eq!(bench.image().topic_configs(name).get(ENABLE).map(|value| &**value), expected);
    }
}
