//! The classic protocol as its clients see it. Where a case of Kafka's behaviour is meant, the comment names it.

use expect_test::{Expect, expect};

use crate::{
    Config,
    testing::{World, script_of},
};

fn check(expected: Expect) {
    expected.assert_eq(&World::new(Config::default()).run(&script_of(&expected)));
}

#[test]
fn members_join_within_the_first_delay_and_their_leader_assigns() {
    check(expect![[r#"
        a join
          a: MEMBER_ID_REQUIRED
        a join
        b join
          b: MEMBER_ID_REQUIRED
        b join
        wait 6000
          a: generation 1 range, leader a [a b]
          b: generation 1 range, leader a []
        b sync
        a sync a=0 b=1
          a: assigned [0]
          b: assigned [1]
    "#]]);
}

#[test]
fn a_member_that_leaves_or_falls_silent_has_the_others_join_again() {
    check(expect![[r#"
        a join
          a: MEMBER_ID_REQUIRED
        a join
        b join
          b: MEMBER_ID_REQUIRED
        b join
        wait 6000
          a: generation 1 range, leader a [a b]
          b: generation 1 range, leader a []
        b sync
        a sync a=0 b=1
          a: assigned [0]
          b: assigned [1]
        b leave
          b: ok
        a beat
          a: REBALANCE_IN_PROGRESS
        describe
          describe: PreparingRebalance "consumer" "" [a] because: left: b
        a join
          a: generation 2 range, leader a [a]
        a sync a=0,1
          a: assigned [0,1]
        wait 9999
        a beat
          a: ok
        wait 10000
        describe
          describe: Empty "consumer" "" [] because: a sent no heartbeat within its session timeout
        a beat
          a: UNKNOWN_MEMBER_ID
    "#]]);
}

// Case 15.
#[test]
fn a_leader_that_falls_silent_before_it_assigns_is_left_behind() {
    check(expect![[r#"
        a join session=60000
          a: MEMBER_ID_REQUIRED
        a join
        b join session=60000
          b: MEMBER_ID_REQUIRED
        b join
        wait 6000
          a: generation 1 range, leader a [a b]
          b: generation 1 range, leader a []
        b sync
        wait 3999
          b: REBALANCE_IN_PROGRESS
        wait 1
        b join
          b: generation 2 range, leader b [b]
        b sync b=0,1
          b: assigned [0,1]
        describe
          describe: Stable "consumer" "range" [b] because: no SyncGroup in time from a
    "#]]);
}

// Case 17.
#[test]
fn clients_that_ask_for_an_id_and_go_away_cost_nothing() {
    check(expect![[r#"
        a join
          a: MEMBER_ID_REQUIRED
        a join
        wait 3000
          a: generation 1 range, leader a [a]
        a sync a=0
          a: assigned [0]
        x join
          x: MEMBER_ID_REQUIRED
        y join
          y: MEMBER_ID_REQUIRED
        a beat
          a: ok
        nobody beat
          nobody: UNKNOWN_MEMBER_ID
        z join v3
        z hangs-up
          z: ok
          z: UNKNOWN_MEMBER_ID
        a beat
          a: REBALANCE_IN_PROGRESS
        a join
        wait 4000
          a: generation 2 range, leader a [a]
        a sync a=0
          a: assigned [0]
        wait 9000
        a beat
          a: ok
        describe
          describe: Stable "consumer" "range" [a] because: z joined
    "#]]);
}

// KIP-345.
#[test]
fn a_static_member_comes_back_without_a_rebalance() {
    check(expect![[r#"
        a join i=1
        b join i=2
        wait 6000
          a: generation 1 range, leader 1 [1 2]
          b: generation 1 range, leader 1 []
        a sync a=0 b=1
          a: assigned [0]
        b sync
          b: assigned [1]
        b forget
        b join i=2
          b: generation 1 range, leader 1 []
        b sync
          b: assigned [1]
        a beat
          a: ok
        a forget
        a join i=1 v9
          a: generation 1 range, leader 1 [1 2], keep the assignment
        a sync
          a: assigned [0]
        b beat
          b: ok
        b join i=1
          b: FENCED_INSTANCE_ID
        a beat
          a: ok
    "#]]);
}

#[test]
fn an_earlier_life_of_a_static_member_is_fenced() {
    check(expect![[r#"
        old join i=1
        wait 3000
          old: generation 1 range, leader 1 [1]
        old sync old=0
          old: assigned [0]
        new join i=1
          new: generation 1 range, leader 1 []
        old beat
          old: FENCED_INSTANCE_ID
        old commit t-0=1
          old: FENCED_INSTANCE_ID
        old sync
          old: FENCED_INSTANCE_ID
        old leave
          old: FENCED_INSTANCE_ID
        new commit t-0=2
          new: ok
        new leave
          new: ok
        describe
          describe: Empty "consumer" "" [] because: left: 1
    "#]]);
}

#[test]
fn the_protocol_is_one_that_all_speak() {
    check(expect![[r#"
        a join v3 speaks=range,roundrobin
        b join v3 speaks=roundrobin,range
        c join v3 speaks=roundrobin
        d join v3 speaks=sticky
          d: INCONSISTENT_GROUP_PROTOCOL
        wait 9000
          a: generation 1 roundrobin, leader a [a b c]
          b: generation 1 roundrobin, leader a []
          c: generation 1 roundrobin, leader a []
    "#]]);
}

#[test]
fn who_takes_over_goes_on_with_the_last_assignment() {
    check(expect![[r#"
        a join
          a: MEMBER_ID_REQUIRED
        a join
        b join
          b: MEMBER_ID_REQUIRED
        b join
        wait 6000
          a: generation 1 range, leader a [a b]
          b: generation 1 range, leader a []
        b sync
        a sync a=0 b=1
          a: assigned [0]
          b: assigned [1]
        fail over
        a beat
          a: ok
        b commit t-0=3
          b: ok
        b sync
          b: assigned [1]
        c join
          c: MEMBER_ID_REQUIRED
        c join
        a join
        fail over
          a: NotOwner
          c: NotOwner
        a join
        b beat
          b: REBALANCE_IN_PROGRESS
        b join
          a: generation 2 range, leader a [a b]
          b: generation 2 range, leader a []
        c join
          c: UNKNOWN_MEMBER_ID
        c join
          c: MEMBER_ID_REQUIRED
        b join
          b: generation 2 range, leader a []
    "#]]);
}

#[test]
fn a_full_group_takes_no_more() {
    let config = Config { max_size: 1, ..Config::default() };
    let script = "
        a join v3
        b join v3
        wait 6000
        b join v3
        a sync a=0
        b join v3
        a join
        ";
    expect![[r#"
        a join v3
        b join v3
          b: GROUP_MAX_SIZE_REACHED
        wait 6000
          a: generation 1 range, leader a [a]
        b join v3
          b: GROUP_MAX_SIZE_REACHED
        a sync a=0
          a: assigned [0]
        b join v3
          b: GROUP_MAX_SIZE_REACHED
        a join
          a: generation 2 range, leader a [a]
    "#]]
    .assert_eq(&World::new(config).run(script));
}

#[test]
fn a_static_member_is_not_fenced_by_its_own_earlier_life_when_the_shard_moves() {
    let story = World::new(Config::default()).run(
        "
        a join i=1
        b join i=2
        wait 6000
        a sync a=0 b=1
        b sync
        a join i=1
        b forget
        b join i=2
        fail over
        b sync
        ",
    );
    assert!(story.trim_end().ends_with("b: UNKNOWN_MEMBER_ID"), "{story}");
}
