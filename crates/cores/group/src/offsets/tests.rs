//! Committed offsets as their clients see them. Where a case of Kafka's behaviour is meant, the comment names it.

use expect_test::{Expect, expect};
use semel_metadata::ClusterImage;
use semel_model::Millis;
use semel_rsm::Entry;

use crate::{
    Config, Request,
    testing::{World, script_of},
};

fn check(expected: Expect) {
    let config = Config {
        offsets_retention: Millis::from_secs(60),
        idle_offsets_max: None,
        offsets_retention_check_interval: Millis::from_secs(1),
        ..Config::default()
    };
    expected.assert_eq(&World::new(config).run(&script_of(&expected)));
}

#[test]
fn who_may_commit() {
    check(expect![[r#"
        topics t u
        commit t-0=5 u-1=7
          admin: ok ok
        fetch
          fetch: [t-0=5 u-1=7]
        a join
          a: MEMBER_ID_REQUIRED
        a join
        wait 3000
          a: generation 1 range, leader a [a]
        a commit t-0=6
          a: REBALANCE_IN_PROGRESS
        a sync a=0
          a: assigned [0]
        a commit t-0=6
          a: ok
        a commit t-0=4 gen=0
          a: ILLEGAL_GENERATION
        commit t-0=4
          admin: UNKNOWN_MEMBER_ID
        nobody commit t-0=4
          nobody: UNKNOWN_MEMBER_ID
        forget t-0 u-1
          forget: GROUP_SUBSCRIBED_TO_TOPIC ok
        fetch
          fetch: [t-0=6]
        delete
          delete: NON_EMPTY_GROUP
        a leave
          a: ok
        commit t-0=9
          admin: ok
        delete
          delete: ok
        fetch
          fetch: []
        list
          list: []
        delete
          delete: GROUP_ID_NOT_FOUND
    "#]]);
}

// Case 12.
#[test]
fn offsets_of_a_transaction_are_its_members_alone() {
    check(expect![[r#"
        topics t
        a join i=1
        wait 3000
          a: generation 1 range, leader 1 [1]
        a sync a=0
          a: assigned [0]
        txn 7 e=0 a t-0=5
          txn: ok
        txn 7 e=0 a t-0=5 gen=0
          txn: ILLEGAL_GENERATION
        txn 7 e=0 a t-0=5 gen=2
          txn: ILLEGAL_GENERATION
        txn 7 e=0 - t-0=5 gen=1 id=x
          txn: UNKNOWN_MEMBER_ID
        txn 7 e=0 - t-0=5 gen=1 id=x i=1
          txn: FENCED_INSTANCE_ID
        txn 7 e=0 - t-0=5
          txn: ok
        fetch
          fetch: []
        fetch stable
          fetch: []
        abort-txn 7 e=0
          abort-txn: ok
        fetch
          fetch: []
    "#]]);
}

#[test]
fn a_transactions_offsets_count_from_its_marker_on() {
    check(expect![[r#"
        topics t u
        commit t-0=1
          admin: ok
        txn 7 e=0 - t-0=5 t-1=5
          txn: ok ok
        txn 8 e=0 - t-1=6
          txn: ok
        fetch stable
          fetch: [t-0 UNSTABLE_OFFSET_COMMIT]
        fail over
        fetch stable
          fetch: [t-0 UNSTABLE_OFFSET_COMMIT]
        commit t-0=2
          admin: ok
        commit-txn 8 e=0
          commit-txn: ok
        commit-txn 7 e=0
          commit-txn: ok
        fetch stable
          fetch: [t-0=2 t-1=6]
        commit-txn 7 e=0
          commit-txn: ok
        txn 7 e=0 - t-0=9 late
          abort-txn: ok
          txn: INVALID_TXN_STATE
        txn 7 e=1 - t-0=9
          txn: ok
        txn 7 e=0 - t-0=9
          txn: INVALID_PRODUCER_EPOCH
        abort-txn 7 e=0
          abort-txn: INVALID_PRODUCER_EPOCH
        commit-txn 7 e=1 v2
          commit-txn: INVALID_PRODUCER_EPOCH
        commit-txn 7 e=2 v2 c=3
          commit-txn: ok
        abort-txn 7 e=2 v2 c=2
          abort-txn: TRANSACTION_COORDINATOR_FENCED
        fetch stable
          fetch: [t-0=9 t-1=6]
        txn 9 e=2 - t-0=10
          txn: ok
        txn 9 e=3 - t-0=11 early
          commit-txn: ok
          txn: ok
        txn 9 e=4 - t-0=12 early
          commit-txn: ok
          txn: ok
        fetch
          fetch: [t-0=11 t-1=6]
    "#]]);
}

// Case 19.
#[test]
fn offsets_expire_when_nobody_reads_any_more() {
    check(expect![[r#"
        topics t u
        commit t-0=5
          admin: ok
        commit u-0=5 keep=10000
          admin: ok
        wait 50000
        fetch
          fetch: [t-0=5]
        wait 11000
        fetch
          fetch: []
        list
          list: []
        a join session=30000
          a: MEMBER_ID_REQUIRED
        a join
        wait 3000
          a: generation 1 range, leader a [a]
        a sync a=0
          a: assigned [0]
        a commit t-0=5 u-0=5
          a: ok ok
        wait 29000
        a beat
          a: ok
        wait 29000
        a beat
          a: ok
        wait 29000
        fetch
          fetch: [t-0=5]
        a leave
          a: ok
        wait 59000
        fetch
          fetch: [t-0=5]
        wait 3000
        fetch
          fetch: []
        list
          list: []
    "#]]);
}

// Case 20.
#[test]
fn offsets_go_with_their_topic() {
    check(expect![[r#"
        topics t u
        commit t-0=3 u-0=4
          admin: ok ok
        txn 7 e=0 - t-0=5 u-0=5
          txn: ok ok
        topics u
        fetch
          fetch: [u-0=4]
        topics t u
        fetch
          fetch: [u-0=4]
        commit t-0=1
          admin: ok
        fail over
        topics u
        commit-txn 7 e=0
          commit-txn: ok
        fetch
          fetch: [u-0=5]
        wait 20000
        fetch
          fetch: [u-0=5]
    "#]]);
}

#[test]
fn a_node_that_knows_no_topics_yet_forgets_nothing() {
    let mut world = World::new(Config::default());
    world.run("topics t\n commit t-0=3");
    for request in
        [Request::Metadata(ClusterImage::new().into()), Request::Activated(ClusterImage::new().into())]
    {
        world.ask("", request);
        world.wait(60_000);
    }
    expect!["fetch\n  fetch: [t-0=3]\n"].assert_eq(&world.run("fetch"));
}

#[test]
fn a_mirrors_copy_lowers_only_another_copy() {
    check(expect![[r#"
        topics t
        commit t-0=4 t-1=4
          admin: ok ok
        commit t-2=4 copy
          admin: ok
        commit t-0=2 t-1=6 t-2=2 copy
          admin: ok ok ok
        fetch
          fetch: [t-0=4 t-1=6 t-2=2]
    "#]]);
}

/// An owner that lost the shard without knowing it has nothing open, and must not say that all is done: the log decides.
#[test]
fn every_marker_goes_to_the_log() {
    let mut world = World::new(Config::default());
    world.run("commit-txn 7 e=3");
    assert!(matches!(world.log[..], [Entry::Marker { committed: true, .. }]), "{:?}", world.log);
}

#[test]
fn what_expires_together_goes_in_batches_that_the_log_takes() {
    let config =
        Config { offsets_retention: Millis::from_secs(60), idle_offsets_max: None, ..Config::default() };
    let interval = config.offsets_retention_check_interval;
    let mut world = World::new(config);
    world.run("topics t");
    let offsets: Vec<String> = (0..2500).map(|partition| format!("t-{partition}=1")).collect();
    world.run(&format!("commit {}", offsets.join(" ")));
    let before = world.log.len();
    // One look is enough for all of them.
    world.wait(interval.0 + 1000);
    assert_eq!(world.log.len() - before, 2500);
    expect!["list\n  list: []\n"].assert_eq(&world.run("list"));
}

#[test]
fn a_late_marker_does_not_end_an_older_clients_next_transaction() {
    check(expect![[r#"
        topics t
        txn 7 e=0 - t-0=5
          txn: ok
        commit-txn 7 e=0 began=100
          commit-txn: ok
        txn 7 e=0 - t-0=9
          txn: ok
        commit-txn 7 e=0 began=100
          commit-txn: ok
        fetch stable
          fetch: [t-0 UNSTABLE_OFFSET_COMMIT]
        abort-txn 7 e=0 began=101
          abort-txn: ok
        fetch stable
          fetch: [t-0=5]
    "#]]);
}

/// The topic was made while the shard was being loaded: a broker knows it, and this image does not yet.
#[test]
fn a_topic_that_is_newer_than_the_image_keeps_its_offsets() {
    let mut world = World::new(Config::default());
    world.run("commit new-0=3");
    world.wait(60_000);
    expect!["fetch\n  fetch: [new-0=3]\n"].assert_eq(&world.run("fetch"));
}

#[test]
fn late_offsets_do_not_enter_an_older_clients_next_transaction() {
    // 1.1 is held up, and repeated through another connection. 2.3 is held up, and its transaction aborted.
    check(expect![[r#"
        topics t
        txn 7 e=0 - t-0=5 sent=2.1
          txn: ok
        commit-txn 7 e=0
          commit-txn: ok
        txn 7 e=0 - t-0=9 sent=2.2
          txn: ok
        txn 7 e=0 - t-0=5 sent=1.1
          txn: COORDINATOR_LOAD_IN_PROGRESS
        txn 7 e=0 - t-0=5 sent=2.1
          txn: COORDINATOR_LOAD_IN_PROGRESS
        commit-txn 7 e=0
          commit-txn: ok
        abort-txn 7 e=0
          abort-txn: ok
        txn 7 e=0 - t-0=12 sent=2.3
          txn: COORDINATOR_LOAD_IN_PROGRESS
        txn 7 e=0 - t-1=1 sent=3.1
          txn: COORDINATOR_LOAD_IN_PROGRESS
        txn 7 e=0 - t-1=1 sent=3.2
          txn: ok
        commit-txn 7 e=0
          commit-txn: ok
        fail over
        txn 7 e=0 - t-0=5 sent=1.1
          txn: COORDINATOR_LOAD_IN_PROGRESS
        txn 7 e=1 - t-1=2 sent=4.1
          txn: ok
        commit-txn 7 e=1
          commit-txn: ok
        fetch stable
          fetch: [t-0=9 t-1=2]
    "#]]);
}

#[test]
fn a_commit_that_only_goes_forward_undoes_no_later_one() {
    check(expect![[r#"
        topics t
        commit t-0=9 t-1=1
          admin: ok ok
        fail over
        commit t-0=5 t-1=2 forward
          admin: ok ok
        fetch
          fetch: [t-0=9 t-1=2]
        commit t-0=5
          admin: ok
        fetch
          fetch: [t-0=5 t-1=2]
    "#]]);
}

#[test]
fn other_producers_cannot_evict_the_guards_against_late_requests() {
    use semel_model::{ProducerEpoch, ProducerId};

    use super::{
        commit::Committer,
        transaction::{TxnOffsetCommit, Verification},
    };

    let mut world = World::new(Config::default());
    world.run(
        "topics t
        txn 7 e=0 - t-0=9 sent=2.2
        commit-txn 7 e=0
        commit-txn 8 e=0 began=100
        txn 8 e=0 - t-1=1",
    );
    (1000..1250).for_each(|other| world.line(&format!("abort-txn {other} e=0")));
    let mut restored = crate::Group::new(Config::default().into());
    for record in world.driver.committed_state().offsets.snapshot() {
        semel_rsm::StateMachine::apply(&mut restored, &record);
    }
    assert!(restored.offsets.producers.may_have_forgotten(ProducerId(7)));

    let verified_before = TxnOffsetCommit {
        group_id: "g".into(),
        producer_id: ProducerId(7),
        producer_epoch: ProducerEpoch(0),
        verification: Some(Verification(1)),
        sent: None,
        committer: Committer { member_id: "".into(), instance_id: None, epoch: -1 },
        offsets: Vec::new(),
    };
    world.ask("txn", Request::TxnCommit(verified_before));
    assert!(world.out.trim_end().ends_with("COORDINATOR_LOAD_IN_PROGRESS"));
    world.line("commit-txn 8 e=0 began=100");
    for (line, expected) in [
        ("txn 7 e=0 - t-0=5 sent=1.2", "COORDINATOR_LOAD_IN_PROGRESS"),
        ("txn 7 e=0 - t-0=12 sent=2.3", "COORDINATOR_LOAD_IN_PROGRESS"),
        ("txn 7 e=0 - t-0=12 sent=2.4", "ok"),
        ("commit-txn 7 e=0", "ok"),
        ("txn 2000 e=0 - t-0=1 sent=3.2", "ok"),
        ("fetch", "[t-0=12]"),
    ] {
        world.out.clear();
        world.line(line);
        assert!(world.out.contains(expected), "{line}: {}", world.out);
    }
}

#[test]
fn other_producers_cannot_make_a_late_marker_end_the_next_transaction() {
    let mut world = World::new(Config::default());
    world.run("topics t\ntxn 7 e=0 - t-0=1\ncommit-txn 7 e=0 began=100");
    (1000..1250).for_each(|other| world.line(&format!("abort-txn {other} e=0 began=200")));
    // Not by `run`, which compares with the log: that does not have when transactions began.
    for line in ["txn 7 e=0 - t-0=2", "commit-txn 7 e=0 began=100", "abort-txn 7 e=0 began=300"] {
        world.line(line);
    }
    world.out.clear();
    world.line("fetch");
    assert!(world.out.contains("[t-0=1]"), "{}", world.out);

    (2000..2250).for_each(|other| world.line(&format!("abort-txn {other} e=0 began=9000000")));
    assert!(world.driver.committed_state().offsets.producers.get(semel_model::ProducerId(7)).is_none());
}

#[test]
fn unless_a_retention_is_set_offsets_stay_until_there_are_too_many_idle_ones() {
    use crate::{
        offsets::commit::Committer,
        testing::{new_offsets, offset_commit},
    };
    let config = Config { idle_offsets_max: Some(2), ..Config::default() };
    let (retention, interval) = (config.offsets_retention.0, config.offsets_retention_check_interval.0);
    let mut world = World::new(config);
    world.run("topics t");
    for group in ["oldest", "older", "old"] {
        let committer = Committer { member_id: "".into(), instance_id: None, epoch: -1 };
        world.ask("admin", Request::Commit(offset_commit(group, committer, new_offsets(&["t-0=1"]))));
        world.wait(interval);
    }
    world.wait(retention + 3 * interval);
    let listed = world.run("list");
    assert!(
        !listed.contains("oldest") && listed.contains("older") && listed.matches("old").count() == 2,
        "{listed}"
    );
}
