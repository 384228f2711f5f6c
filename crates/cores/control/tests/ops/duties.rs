//! What belongs to the cluster as a whole: its brokers, its features, and the coordinators' topics.

use expect_test::expect;
use semel_control::{
    Error, Reply, Request,
    ops::{
        unregister_broker::UnregisterBroker,
        update_features::{FeatureUpdate, UpdateFeatures},
    },
};
use semel_model::BrokerId;

use super::bench::{Bench, check, say};

#[test]
fn a_stopped_broker_is_forgotten() {
    let mut bench = Bench::with_brokers(2);
    bench.topic_on("t", &[1, 2]);
    let forget = |bench: &mut Bench, id| {
        bench
            .ask(Request::UnregisterBroker(UnregisterBroker { broker: BrokerId(id) }))
            .map_or_else(|error| say(&error), |_| "ok".to_owned())
    };
    let mut told = vec![forget(&mut bench, 3), forget(&mut bench, 2)];
    bench.fence(2);
    told.push(forget(&mut bench, 2));
    told.push(forget(&mut bench, 2));
    told.push(bench.whole_state("t"));
    check(
        &told.join("\n"),
        &expect![[r#"
        BrokerIdNotRegistered: there is no broker 3
        InvalidRequest: broker 2 is running: stop it first
        ok
        BrokerIdNotRegistered: there is no broker 2
        1 0 [1] of [1, 2]"#]],
    );
    assert!(bench.image().broker(BrokerId(2)).is_none());
}

#[test]
fn features_change_together_or_not_at_all() {
    let mut bench = Bench::with_brokers(3);
    bench.topic_on("t", &[1, 2, 3]);
    bench.set("t", "min.insync.replicas", "3");
    bench.fence(3);
    let levels = |bench: &Bench| {
        bench.image().features().map(|(name, level)| format!("{name}={level}")).collect::<Vec<_>>().join(" ")
    };
    let mut told = vec![levels(&bench)];
    let mut ask = |bench: &mut Bench, updates: &[(&str, i32, bool)]| {
        let features = updates.iter().map(|(name, level, allow_downgrade)| FeatureUpdate {
            name: (*name).to_owned(),
            level: *level,
            allow_downgrade: *allow_downgrade,
        });
        let request = UpdateFeatures { features: features.collect(), validate_only: false };
        let Ok(Reply::UpdatedFeatures(updated)) = bench.ask(Request::UpdateFeatures(request)) else {
            panic!()
        };
        let line = |(name, result): &(String, Result<(), Error>)| {
            format!("{name}: {}", result.as_ref().map_or_else(say, |()| "ok".to_owned()))
        };
        told.extend(updated.results.iter().map(line));
    };
    ask(&mut bench, &[("group.version", 0, false), ("transaction.version", 1, true), ("x", 1, false)]);
    ask(&mut bench, &[("metadata.version", 0, true), ("transaction.version", 3, true)]);
    ask(&mut bench, &[("group.version", 1, false), ("group.version", 1, false)]);
    assert_eq!(bench.whole_state("t"), "1 0 [1, 2] elr [3] of [1, 2, 3]");
    ask(&mut bench, &[("eligible.leader.replicas.version", 0, true), ("transaction.version", 1, true)]);
    // Nobody may rely on what is not kept up any more.
    assert_eq!(bench.whole_state("t"), "1 0 [1, 2] of [1, 2, 3]");
    told.push(levels(&bench));
    check(
        &told.join("\n"),
        &expect![[r#"
            eligible.leader.replicas.version=1 group.version=1 metadata.version=32 semel.auto.reassign=1 semel.closed.listeners=1 semel.explicit.topics=1 share.version=2 streams.version=1 transaction.version=2
            group.version: InvalidUpdateVersion: feature group.version is at level 1: a downgrade to 0 must be requested explicitly
            transaction.version: FeatureUpdateFailed: another feature of the request was refused: none was changed
            x: InvalidUpdateVersion: there is no feature x
            metadata.version: InvalidUpdateVersion: feature metadata.version has levels 31 to 32, not 0
            transaction.version: InvalidUpdateVersion: feature transaction.version has levels 0 to 2, not 3
            group.version: InvalidRequest: feature group.version is in the request twice
            group.version: InvalidRequest: feature group.version is in the request twice
            eligible.leader.replicas.version: ok
            transaction.version: ok
            group.version=1 metadata.version=32 semel.auto.reassign=1 semel.closed.listeners=1 semel.explicit.topics=1 share.version=2 streams.version=1 transaction.version=1"#]],
    );
}
