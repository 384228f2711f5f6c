//! Partitions move to other brokers.

use expect_test::expect;
use semel_control::{
    Request,
    ops::{
        alter_reassignments::{AlterPartitionReassignments, Reassignment},
        create_partitions::{CreatePartitions, WiderTopic},
    },
};
use semel_model::{BrokerId, PartitionIndex, TopicId, TopicPartition};

use super::bench::{Bench, check};

fn moves(bench: &mut Bench, name: &str, target: &[i32], any_factor: bool) -> String {
    let replicas = target.iter().copied().map(BrokerId).collect();
    let partitions = vec![Reassignment { partition: bench.first(name), replicas }];
    bench.partitions(Request::AlterPartitionReassignments(AlterPartitionReassignments {
        partitions,
        allow_replication_factor_change: any_factor,
    }))
}

/// Each step with the state after it.
fn script(bench: &mut Bench, steps: &[(&str, &[i32])]) -> String {
    let mut told = vec![bench.whole_state("t")];
    for (step, brokers) in steps {
        let answer = match *step {
            "move" => moves(bench, "t", brokers, false),
            "resize" => moves(bench, "t", brokers, true),
            "isr" => bench.isr("t", brokers),
            "intact" | "damaged" => {
                bench.scrub(bench.first("t"), brokers[0], *step == "intact");
                "ok".to_owned()
            }
            "fence" => {
                brokers.iter().for_each(|id| bench.fence(*id));
                "ok".to_owned()
            }
            "live" => {
                brokers.iter().for_each(|id| drop(bench.heartbeat(*id, |_| {}).unwrap()));
                "ok".to_owned()
            }
            other => panic!("{other}"),
        };
        let answer = if answer == "ok" { String::new() } else { format!("{answer}\n    ") };
        told.push(format!("{step} {brokers:?}: {answer}{}", bench.whole_state("t")));
    }
    told.join("\n")
}

#[test]
fn a_partition_moves_when_its_new_replicas_are_in_sync() {
    let mut bench = Bench::with_brokers(6);
    bench.topic_on("t", &[1, 2, 3]);
    let steps: &[(&str, &[i32])] = &[
        ("move", &[4, 5, 1]),
        ("isr", &[1, 2, 3, 4]),
        ("fence", &[2]),
        ("isr", &[1, 3, 4, 5]),
        // Only the order changes: at once, and the leader stays.
        ("move", &[5, 1, 4]),
        ("move", &[2, 3, 6]),
        ("live", &[2]),
        ("isr", &[1, 4, 5, 2, 3]),
        ("isr", &[1, 2, 3, 6]),
    ];
    check(
        &script(&mut bench, steps),
        &expect![[r#"
            1 0 [1, 2, 3] of [1, 2, 3]
            move [4, 5, 1]: 1 0 [1, 2, 3] of [4, 5, 1, 2, 3] +[4, 5] -[2, 3]
            isr [1, 2, 3, 4]: 1 0 [1, 2, 3, 4] of [4, 5, 1, 2, 3] +[4, 5] -[2, 3]
            fence [2]: 1 0 [1, 3, 4] of [4, 5, 1, 2, 3] +[4, 5] -[2, 3]
            isr [1, 3, 4, 5]: 1 1 [1, 4, 5] of [4, 5, 1]
            move [5, 1, 4]: 1 1 [1, 4, 5] of [5, 1, 4]
            move [2, 3, 6]: 1 1 [1, 4, 5] of [2, 3, 6, 5, 1, 4] +[2, 3, 6] -[5, 1, 4]
            live [2]: 1 1 [1, 4, 5] of [2, 3, 6, 5, 1, 4] +[2, 3, 6] -[5, 1, 4]
            isr [1, 4, 5, 2, 3]: 1 1 [1, 4, 5, 2, 3] of [2, 3, 6, 5, 1, 4] +[2, 3, 6] -[5, 1, 4]
            isr [1, 2, 3, 6]: 2 2 [2, 3, 6] of [2, 3, 6]"#]],
    );
}

#[test]
fn a_move_is_cancelled_or_changed() {
    let mut bench = Bench::with_brokers(6);
    bench.topic_on("t", &[1, 2]);
    let steps: &[(&str, &[i32])] = &[
        ("move", &[]),
        ("move", &[3, 4]),
        ("isr", &[1, 2, 3]),
        // 3 was being added: it goes at once.
        ("move", &[4, 5]),
        ("move", &[]),
        ("move", &[3, 4]),
        ("isr", &[1, 2, 3]),
        ("fence", &[2]),
        ("fence", &[1]),
        // What only the new replica has would be lost.
        ("move", &[]),
        ("move", &[5, 6]),
    ];
    check(
        &script(&mut bench, steps),
        &expect![[r#"
            1 0 [1, 2] of [1, 2]
            move []: NoReassignmentInProgress: nViQEdzQR2-snC-itggUhA-0 is not being moved
                1 0 [1, 2] of [1, 2]
            move [3, 4]: 1 0 [1, 2] of [3, 4, 1, 2] +[3, 4] -[1, 2]
            isr [1, 2, 3]: 1 0 [1, 2, 3] of [3, 4, 1, 2] +[3, 4] -[1, 2]
            move [4, 5]: 1 1 [1, 2] of [4, 5, 1, 2] +[4, 5] -[1, 2]
            move []: 1 2 [1, 2] of [1, 2]
            move [3, 4]: 1 2 [1, 2] of [3, 4, 1, 2] +[3, 4] -[1, 2]
            isr [1, 2, 3]: 1 2 [1, 2, 3] of [3, 4, 1, 2] +[3, 4] -[1, 2]
            fence [2]: 1 2 [1, 3] of [3, 4, 1, 2] +[3, 4] -[1, 2]
            fence [1]: 3 3 [3] of [3, 4, 1, 2] +[3, 4] -[1, 2]
            move []: InvalidReplicaAssignment: only the new replicas of nViQEdzQR2-snC-itggUhA-0 are in sync: without them records would be lost
                3 3 [3] of [3, 4, 1, 2] +[3, 4] -[1, 2]
            move [5, 6]: 3 3 [3] of [5, 6, 3, 4, 1, 2] +[5, 6] -[3, 4, 1, 2]"#]],
    );
}

#[test]
fn enough_replicas_stay_in_sync() {
    let mut bench = Bench::with_brokers(4);
    bench.topic_on("t", &[1, 2, 3]);
    bench.set("t", "min.insync.replicas", "2");
    let steps: &[(&str, &[i32])] = &[
        ("isr", &[1, 3]),
        // Without 3 there would be one in sync: it goes when 2 is back.
        ("resize", &[1, 2]),
        ("isr", &[1, 2, 3]),
        ("resize", &[2]),
        ("intact", &[2]),
        ("resize", &[2, 3, 4]),
        ("isr", &[2, 3]),
        ("isr", &[2, 3, 4]),
    ];
    check(
        &script(&mut bench, steps),
        &expect![[r#"
            1 0 [1, 2, 3] of [1, 2, 3]
            isr [1, 3]: 1 0 [1, 3] of [1, 2, 3]
            resize [1, 2]: 1 0 [1, 3] of [1, 2, 3] +[] -[3]
            isr [1, 2, 3]: 1 1 [1, 2] of [1, 2]
            resize [2]: 1 1 [1, 2] of [2, 1] +[] -[1]
            intact [2]: 2 2 [2] of [2]
            resize [2, 3, 4]: 2 2 [2] of [2, 3, 4] +[3, 4] -[]
            isr [2, 3]: 2 2 [2, 3] of [2, 3, 4] +[3, 4] -[]
            isr [2, 3, 4]: 2 2 [2, 3, 4] of [2, 3, 4]"#]],
    );
}

#[test]
fn a_lower_replication_factor_keeps_the_copies_that_it_needs() {
    let mut bench = Bench::with_brokers(3);
    bench.topic_on("t", &[1, 2, 3]);
    let steps: &[(&str, &[i32])] =
        &[("fence", &[3]), ("resize", &[2, 3]), ("live", &[3]), ("isr", &[1, 2, 3])];
    check(
        &script(&mut bench, steps),
        &expect![[r#"
            1 0 [1, 2, 3] of [1, 2, 3]
            fence [3]: 1 0 [1, 2] of [1, 2, 3]
            resize [2, 3]: 1 0 [1, 2] of [2, 3, 1] +[] -[1]
            live [3]: 1 0 [1, 2] of [2, 3, 1] +[] -[1]
            isr [1, 2, 3]: 2 1 [2, 3] of [2, 3]"#]],
    );
}

#[test]
fn the_only_replica_that_stays_is_found_intact_first() {
    let mut bench = Bench::with_brokers(3);
    bench.topic_on("t", &[1, 2, 3]);
    let steps: &[(&str, &[i32])] = &[
        // Before the reassignment, and of another replica.
        ("intact", &[2]),
        ("resize", &[2]),
        ("intact", &[3]),
        ("damaged", &[2]),
        ("isr", &[1, 3]),
        ("intact", &[2]),
        ("isr", &[1, 2, 3]),
        ("intact", &[2]),
    ];
    check(
        &script(&mut bench, steps),
        &expect![[r#"
            1 0 [1, 2, 3] of [1, 2, 3]
            intact [2]: 1 0 [1, 2, 3] of [1, 2, 3]
            resize [2]: 1 0 [1, 2, 3] of [2, 1, 3] +[] -[1, 3]
            intact [3]: 1 0 [1, 2, 3] of [2, 1, 3] +[] -[1, 3]
            damaged [2]: 1 0 [1, 2, 3] of [2, 1, 3] +[] -[1, 3]
            isr [1, 3]: 1 0 [1, 3] of [2, 1, 3] +[] -[1, 3]
            intact [2]: 1 0 [1, 3] of [2, 1, 3] +[] -[1, 3]
            isr [1, 2, 3]: 1 0 [1, 2, 3] of [2, 1, 3] +[] -[1, 3]
            intact [2]: 2 1 [2] of [2]"#]],
    );
    assert_eq!(bench.image().recovery(bench.first("t")), None);
}

#[test]
fn a_new_copy_outlasts_a_cancelled_or_replaced_move_until_the_only_other_is_found_intact() {
    for (target, survivor, held) in
        [(&[][..], 1, "[1, 2] +[] -[2]"), (&[1], 1, "[1, 2] +[] -[2]"), (&[2], 2, "[2, 1] +[2] -[1]")]
    {
        let mut bench = Bench::with_brokers(3);
        bench.topic_on("t", &[1]);
        script(&mut bench, &[("resize", &[2, 3]), ("isr", &[1, 2]), ("resize", target)]);
        assert!(bench.whole_state("t").ends_with(held), "{}", bench.whole_state("t"));
        bench.scrub(bench.first("t"), survivor, true);
        assert!(bench.whole_state("t").ends_with(&format!("of [{survivor}]")), "{}", bench.whole_state("t"));
    }
}

#[test]
fn an_eligible_copy_stays_until_the_target_has_caught_up() {
    let mut bench = Bench::with_brokers(3);
    bench.topic_on("t", &[1, 2, 3]);
    bench.set("t", "min.insync.replicas", "2");
    let steps: &[(&str, &[i32])] =
        &[("isr", &[1, 2]), ("fence", &[2]), ("resize", &[1, 3]), ("isr", &[1, 3])];
    check(
        &script(&mut bench, steps),
        &expect![[r#"
            1 0 [1, 2, 3] of [1, 2, 3]
            isr [1, 2]: 1 0 [1, 2] of [1, 2, 3]
            fence [2]: 1 0 [1] elr [2] of [1, 2, 3]
            resize [1, 3]: 1 0 [1] elr [2] of [1, 3, 2] +[] -[2]
            isr [1, 3]: 1 1 [1, 3] of [1, 3]"#]],
    );
}

#[test]
fn a_cancelled_or_replaced_move_keeps_a_new_copy_that_is_needed() {
    let mut bench = Bench::with_brokers(5);
    bench.topic_on("t", &[1, 2]);
    let steps: &[(&str, &[i32])] = &[
        ("move", &[3, 4]),
        ("isr", &[1, 3]),
        ("move", &[]),
        ("isr", &[1, 2, 3]),
        ("move", &[3, 4]),
        ("isr", &[1, 3]),
        ("move", &[4, 5]),
        ("isr", &[1, 3, 4, 5]),
    ];
    check(
        &script(&mut bench, steps),
        &expect![[r#"
            1 0 [1, 2] of [1, 2]
            move [3, 4]: 1 0 [1, 2] of [3, 4, 1, 2] +[3, 4] -[1, 2]
            isr [1, 3]: 1 0 [1, 3] of [3, 4, 1, 2] +[3, 4] -[1, 2]
            move []: 1 1 [1, 3] of [1, 2, 3] +[] -[3]
            isr [1, 2, 3]: 1 2 [1, 2] of [1, 2]
            move [3, 4]: 1 2 [1, 2] of [3, 4, 1, 2] +[3, 4] -[1, 2]
            isr [1, 3]: 1 2 [1, 3] of [3, 4, 1, 2] +[3, 4] -[1, 2]
            move [4, 5]: 1 2 [1, 3] of [4, 5, 3, 1, 2] +[4, 5] -[3, 1, 2]
            isr [1, 3, 4, 5]: 4 3 [4, 5] of [4, 5]"#]],
    );
}

#[test]
fn partitions_added_during_a_move_get_the_replication_factor_of_its_target() {
    let mut bench = Bench::with_brokers(4);
    bench.topic_on("t", &[1, 2]);
    assert_eq!(moves(&mut bench, "t", &[3, 4], false), "ok");
    let topics = vec![WiderTopic { name: "t".to_owned(), count: 2, assignments: Vec::new() }];
    bench.ask(Request::CreatePartitions(CreatePartitions { topics, validate_only: false })).unwrap();
    let added = TopicPartition { partition: PartitionIndex(1), ..bench.first("t") };
    assert_eq!(bench.image().partition(added).unwrap().replicas.len(), 2);
}

#[test]
fn moves_are_checked() {
    let mut bench = Bench::with_brokers(3);
    bench.topic_on("t", &[1, 2]);
    let mut told = vec![
        moves(&mut bench, "t", &[2, 2], false),
        moves(&mut bench, "t", &[2, 9], false),
        moves(&mut bench, "t", &[2, -1], false),
        moves(&mut bench, "t", &[2], false),
        moves(&mut bench, "t", &[1, 2], false),
    ];
    let to_three = |partition| Reassignment { partition, replicas: vec![BrokerId(3), BrokerId(1)] };
    let there = bench.first("t");
    let partitions = vec![
        to_three(there),
        to_three(there),
        to_three(TopicPartition { partition: PartitionIndex(1), ..there }),
        to_three(TopicPartition { topic: TopicId::from_bytes([9; 16]), ..there }),
    ];
    told.push(bench.partitions(Request::AlterPartitionReassignments(AlterPartitionReassignments {
        partitions,
        allow_replication_factor_change: false,
    })));
    told.push(bench.whole_state("t"));
    check(
        &told.join("\n"),
        &expect![[r#"
        InvalidReplicaAssignment: uwgCxBLTRMuT618HeeZidw-0 would have broker 2 twice
        InvalidReplicaAssignment: uwgCxBLTRMuT618HeeZidw-0 would go to broker 9, which is not registered
        InvalidReplicaAssignment: uwgCxBLTRMuT618HeeZidw-0 would go to broker -1, which is not registered
        InvalidReplicationFactor: uwgCxBLTRMuT618HeeZidw-0 has 2 replicas, and the request does not allow changing the replication factor to 1
        ok
        InvalidRequest: uwgCxBLTRMuT618HeeZidw-0 is in the request twice
        InvalidRequest: uwgCxBLTRMuT618HeeZidw-0 is in the request twice
        UnknownTopicOrPartition: topic 't' has no partition 1
        UnknownTopicId: there is no topic with id CQkJCQkJCQkJCQkJCQkJCQ
        1 0 [1, 2] of [1, 2]"#]],
    );
}
