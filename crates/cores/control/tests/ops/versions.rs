//! `metadata.version` rises only when every node supports the level, and nothing of it is written before.

use semel_control::{
    Reply, Request,
    ops::{
        alter_configs::{ConfigOperation, ResourceRef},
        create_topics::NewTopic,
        update_features::{FeatureUpdate, UpdateFeatures},
        versions::NoteVersion,
    },
};
use semel_metadata::{
    NodeId, NodeVersion,
    feature::{METADATA_VERSION, SHARE_VERSION},
    version::{FIRST, IDEMPOTENCY_KEYS, LATEST, SCHEMA_VALIDATION},
};
use semel_model::BrokerId;

use super::{
    bench::{Bench, named, say},
    trash::delete,
};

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
    bench.force_metadata_version(FIRST);
    bench.topic_on("t", &[1]);
    delete(&mut bench, "t");
    assert_eq!(bench.image().trash().count(), 0);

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

    bench.topic_on("t", &[1]);
    delete(&mut bench, "t");
    assert_eq!(bench.image().trash().count(), 1);
    assert!(set_level(&mut bench, FIRST).contains("cannot be downgraded"));
}

#[test]
fn schema_validation_waits_for_its_level() {
    const VALIDATION: &str = "semel.value.schema.validation";
    let mut bench = Bench::with_brokers(1);
    bench.topic_on("t", &[1]);
    for (level, expected) in [(SCHEMA_VALIDATION - 1, "finish its upgrade"), (SCHEMA_VALIDATION, "ok")] {
        bench.force_metadata_version(level);
        bench.set("t", VALIDATION, "none");
        let on = [(VALIDATION, ConfigOperation::Set("ID".to_owned()))];
        let answer = bench.alter(ResourceRef::Topic("t".to_owned()), false, &on);
        assert!(answer.contains(expected), "at level {level}: {answer}");
    }
}

#[test]
fn idempotency_keys_wait_for_their_level() {
    const KEYS: &str = "semel.idempotency.keys";
    let mut bench = Bench::with_brokers(1);
    bench.topic_on("t", &[1]);
    for (level, expected) in [(IDEMPOTENCY_KEYS - 1, "finish its upgrade"), (IDEMPOTENCY_KEYS, "ok")] {
        bench.force_metadata_version(level);
        bench.set("t", KEYS, "false");
        let on = [(KEYS, ConfigOperation::Set("TRUE".to_owned()))];
        let keyed = NewTopic { configs: vec![(KEYS.to_owned(), "true".to_owned())], ..named("keyed") };
        for answer in [
            bench.create(vec![keyed]),
            bench.alter(ResourceRef::Topic("t".to_owned()), false, &on),
            bench.alter(ResourceRef::Broker(String::new()), false, &on),
        ] {
            assert!(answer.contains(expected), "at level {level}: {answer}");
        }
    }
}

#[test]
fn dead_letters_wait_for_their_feature_and_that_for_its_level() {
    let mut bench = Bench::with_brokers(1);
    assert_eq!(set_feature(&mut bench, SHARE_VERSION, 1), "ok");
    for (level, raised, named) in [(FIRST, "raise that first", "needs share.version 2"), (LATEST, "ok", "ok")]
    {
        bench.force_metadata_version(level);
        let topic = [("errors.deadletterqueue.topic.name", ConfigOperation::Set("dlq.t".to_owned()))];
        let answers = [
            set_feature(&mut bench, SHARE_VERSION, 2),
            bench.alter(ResourceRef::Group("g".to_owned()), false, &topic),
        ];
        assert!(answers[0].contains(raised) && answers[1].contains(named), "at level {level}: {answers:?}");
    }
}
