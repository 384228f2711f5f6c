//! `metadata.version` rises only when every node supports the level, and nothing of it is written before.

use semel_control::{
    Reply, Request,
    ops::{
        alter_configs::{ConfigOperation, ResourceRef},
        update_features::{FeatureUpdate, UpdateFeatures},
        versions::NoteVersion,
    },
};
use semel_metadata::{
    NodeId, NodeVersion,
    feature::{METADATA_VERSION, SHARE_VERSION},
    version::{LATEST, OLDEST},
};
use semel_model::BrokerId;

use super::bench::{Bench, say};

fn set_level(bench: &mut Bench, level: i16) -> String {
    set_feature(bench, METADATA_VERSION, level)
}

fn set_feature(bench: &mut Bench, name: &str, level: i16) -> String {
    let features = vec![FeatureUpdate { name: name.to_owned(), level: level.into(), allow_downgrade: true }];
    match bench.ask(Request::UpdateFeatures(UpdateFeatures { features, validate_only: false })) {
        Ok(Reply::UpdatedFeatures(updated)) => {
            updated.results[0].1.as_ref().map_or_else(say, |()| "ok".to_owned())
        }
        other => panic!("{other:?}"),
    }
}

fn upgrade(bench: &mut Bench, broker: i32) {
    let note = NoteVersion { node: NodeId::Broker(BrokerId(broker)), version: NodeVersion::own() };
    bench.ask(Request::NoteVersion(note)).unwrap();
}

#[test]
fn the_level_waits_for_every_node_and_never_falls() {
    let mut bench = Bench::with_brokers(2);
    bench.force_metadata_version(OLDEST);
    upgrade(&mut bench, 1);
    // One that is down would come back as it was.
    bench.fence(2);
    let refusal = set_level(&mut bench, LATEST);
    assert!(refusal.contains("broker 2") && !refusal.contains("broker 1"), "{refusal}");
    upgrade(&mut bench, 2);
    // Its next life may be of any build.
    bench.ask(Request::RegisterBroker(Bench::registration(2, 9))).unwrap();
    assert!(set_level(&mut bench, LATEST).contains("broker 2"));
    upgrade(&mut bench, 2);
    assert_eq!(set_level(&mut bench, LATEST), "ok");
    assert!(set_level(&mut bench, OLDEST).contains("cannot be downgraded"));
}

#[test]
fn dead_letters_wait_for_their_feature() {
    let mut bench = Bench::with_brokers(1);
    for (level, expected) in [(1, "needs share.version 2"), (2, "ok")] {
        assert_eq!(set_feature(&mut bench, SHARE_VERSION, level), "ok");
        let topic = [("errors.deadletterqueue.topic.name", ConfigOperation::Set("dlq.t".to_owned()))];
        let answer = bench.alter(ResourceRef::Group("g".to_owned()), false, &topic);
        assert!(answer.contains(expected), "at level {level}: {answer}");
    }
}

#[test]
fn a_leader_raises_an_outdated_level_to_the_oldest_and_no_further() {
    for (before, after) in [(25, OLDEST), (30, OLDEST), (OLDEST, OLDEST), (LATEST, LATEST)] {
        let mut bench = Bench::with_brokers(1);
        bench.force_metadata_version(before);
        let create = semel_control::ops::create_cluster::CreateCluster { cluster_id: None };
        bench.ask(Request::CreateCluster(create)).unwrap();
        assert_eq!(bench.image().metadata_version(), after);
    }
}
