//! Roles, the in-sync replicas, the high watermark and a log that is cut.

use super::*;

#[test]
fn fsynced_ends_are_what_counts_under_fsync() {
    check(
        Config::default(),
        expect![[r#"
            lead 0 0 isr=1,2 of=1,2                                                         0 0 0 0
            send - - x5 plain                  0..=4                                        0 0 0 5
            fetched 2 5 5                                                                   0 0 0 5
            flush                              hw 5                                         0 5 5 5
            send - - x5 plain                  5..=9                                        0 5 5 10
            flush                                                                           0 5 5 10
            fetched 2 10 5                                                                  0 5 5 10
            fetched 2 10 7                     hw 7                                         0 7 7 10
            fetched 2 10 10                    hw 10                                        0 10 10 10
            fetched 2 11 11                    OFFSET_OUT_OF_RANGE                          0 10 10 10
            fetched 3 10 10                    NOT_LEADER_OR_FOLLOWER                       0 10 10 10
        "#]],
    );
}

#[test]
fn too_few_in_sync_replicas_stop_the_high_watermark() {
    check(
        Config { min_insync_replicas: semel_metadata::min_isr::MinIsr::Fixed(2), ..os() },
        expect![[r#"
            lead 3 0 isr=1,2,3 of=1,2,3                                                     0 0 0 0
            send - - x2 plain acks=all         0..=1                                        0 0 0 2
            acked 2 3                          not yet                                      0 0 0 2
            fetched 2 2 2                                                                   0 0 0 2
            fetched 3 2 2                      hw 2                                         0 2 2 2
            acked 2 3                          yes                                          0 2 2 2
            lead 3 1 isr=1 of=1,2,3                                                         0 2 2 2
            send - - x1 plain acks=all         NOT_ENOUGH_REPLICAS                          0 2 2 2
            send - - x1 plain                  2..=2                                        0 2 2 3
            acked 2 3                          NOT_ENOUGH_REPLICAS_AFTER_APPEND             0 2 2 3
            acked 3 3                          not yet                                      0 2 2 3
            lead 3 2 isr=1,3 of=1,2,3                                                       0 2 2 3
            fetched 3 3 3                      hw 3                                         0 3 3 3
            acked 3 3                          yes                                          0 3 3 3
            follow 4 3 2                                                                    0 3 3 3
            acked 3 3                          NOT_LEADER_OR_FOLLOWER                       0 3 3 3
            lead 5 4 isr=1 of=1                                                             0 3 3 3
            send - - x1 plain acks=all         3..=3 hw 4                                   0 4 4 4
        "#]],
    );
}

#[test]
fn in_sync_replicas_shrink_and_grow_by_asking() {
    check(
        os(),
        expect![[r#"
            lead 0 0 isr=1,2,3 of=1,2,3,4                                                   0 0 0 0
            send - - x4 plain                  0..=3                                        0 0 0 4
            fetched 2 4 4                                                                   0 0 0 4
            fetched 3 2 2                      hw 2                                         0 2 2 4
            isr 5000 10000                     no change                                    0 2 2 4
            isr 11001 10000                    ask 1,2                                      0 2 2 4
            isr 11002 10000                    no change                                    0 2 2 4
            send - - x1 plain                  4..=4                                        0 2 2 5
            fetched 3 4 4                      hw 4                                         0 4 4 5
            lead 0 1 isr=1,2 of=1,2,3,4                                                     0 4 4 5
            fetched 2 5 5                      hw 5                                         0 5 5 5
            fetched 3 4 4                                                                   0 5 5 5
            isr 12000 10000                    no change                                    0 5 5 5
            fetched 3 5 5                                                                   0 5 5 5
            isr 12001 10000                    ask 1,2,3                                    0 5 5 5
            send - - x1 plain                  5..=5                                        0 5 5 6
            fetched 2 6 6                                                                   0 5 5 6
            refused                            hw 6                                         0 6 6 6
            fetched 4 1 1                                                                   0 6 6 6
            isr 12002 10000                    no change                                    0 6 6 6
        "#]],
    );
}

#[test]
fn epochs_fence() {
    check(
        os(),
        expect![[r#"
            send - - x1 plain                  NOT_LEADER_OR_FOLLOWER                       0 0 0 0
            lead 5 3 isr=1 of=1                                                             0 0 0 0
            send - - x1 plain epoch=4          FENCED_LEADER_EPOCH                          0 0 0 0
            send - - x1 plain epoch=6          UNKNOWN_LEADER_EPOCH                         0 0 0 0
            send - - x1 plain epoch=5          0..=0 hw 1                                   0 1 1 1
            lead 4 9 isr=1 of=1                FENCED_LEADER_EPOCH                          0 1 1 1
            lead 5 2 isr=1 of=1                INVALID_UPDATE_VERSION                       0 1 1 1
            follow 4 9 2                       FENCED_LEADER_EPOCH                          0 1 1 1
            follow 6 4 2                                                                    0 1 1 1
            send - - x1 plain                  NOT_LEADER_OR_FOLLOWER                       0 1 1 1
            send - - x1 plain epoch=5          FENCED_LEADER_EPOCH                          0 1 1 1
            hw 9                                                                            0 1 1 1
            lead 7 5 isr=1,2 of=1,2                                                         0 1 1 1
            latest                             1                                            0 1 1 1
        "#]],
    );
}

#[test]
fn a_new_leader_does_not_answer_the_latest_offset_too_early() {
    check(
        os(),
        expect![[r#"
            lead 0 0 isr=1,2 of=1,2                                                         0 0 0 0
            send - - x3 plain                  0..=2                                        0 0 0 3
            latest                             0                                            0 0 0 3
            follow 1 1 2                                                                    0 0 0 3
            lead 2 2 isr=1,2 of=1,2                                                         0 0 0 3
            latest                             OFFSET_NOT_AVAILABLE                         0 0 0 3
            fetched 2 2 2                      hw 2                                         0 2 2 3
            latest                             OFFSET_NOT_AVAILABLE                         0 2 2 3
            fetched 2 3 3                      hw 3                                         0 3 3 3
            latest                             3                                            0 3 3 3
        "#]],
    );
}

#[test]
fn a_cut_log_takes_its_transactions_and_producers_with_it() {
    check(
        os(),
        expect![[r#"
            lead 0 0 isr=1,2 of=1,2                                                         0 0 0 0
            send 10/0 0 x2 txn v1              0..=1                                        0 0 0 2
            send 11/0 0 x1                     2..=2                                        0 0 0 3
            fetched 2 3 3                      hw 3                                         0 0 3 3
            marker 10/0 abort coord=0 v1       aborted 0..=3 lso 4                          0 0 3 4
            send 11/0 1 x1                     4..=4                                        0 0 3 5
            producers                          10/0 seq 1 end 1 c0 txn -; 11/0 seq 1 end 4 c-1 txn - 0 0 3 5
            follow 1 1 2                                                                    0 0 3 5
            cut 3                                                                           0 0 3 3
            producers                          10/0 seq 1 end 1 c-1 txn 0; 11/0 seq 0 end 2 c-1 txn - 0 0 3 3
            lead 2 2 isr=1 of=1,2                                                           0 0 3 3
            marker 10/0 abort coord=0 v1       aborted 0..=3 lso 4                          0 4 4 4
            cut 0                                                                           0 0 0 0
            producers                                                                       0 0 0 0
        "#]],
    );
}

/// Under fsync the high watermark waits for flushed ends, so a follower with every byte and a disk that hangs must
/// leave the ISR like one that is gone; else acks=all would wait for ever.
#[test]
fn a_follower_whose_disk_hangs_leaves_the_isr() {
    check(
        Config::default(),
        expect![[r#"
            lead 1 1 isr=1,2 of=1,2                                                         0 0 0 0
            isr 100 1000                       no change                                    0 0 0 0
            send - - x1 plain                  0..=0                                        0 0 0 1
            flush                                                                           0 0 0 1
            fetched 2 1 0                                                                   0 0 0 1
            isr 5000 1000                      ask 1                                        0 0 0 1
        "#]],
    );
}

/// Nobody says anything while nothing happens: the first append after a long silence must not look like a lag of all of it.
#[test]
fn a_follower_of_an_idle_partition_keeps_up() {
    check(
        os(),
        expect![[r#"
            lead 0 0 isr=1,2 of=1,2                                                         0 0 0 0
            send - - x1 plain                  0..=0                                        0 0 0 1
            fetched 2 1 1                      hw 1                                         0 1 1 1
            isr 900000 1000                    no change                                    0 1 1 1
            send - - x1 plain                  1..=1                                        0 1 1 2
            isr 901000 1000                    no change                                    0 1 1 2
            isr 901001 1000                    ask 1                                        0 1 1 2
        "#]],
    );
}

/// One that can't join, because it is about to stop, must keep neither another out nor one that is gone in.
#[test]
fn one_that_may_not_join_is_not_asked_for() {
    check(
        os(),
        expect![[r#"
            lead 0 0 isr=1,2 of=1,2,3,4                                                     0 0 0 0
            send - - x1 plain                  0..=0                                        0 0 0 1
            fetched 3 1 1                                                                   0 0 0 1
            isr 1500 1000 but=3                no change                                    0 0 0 1
            fetched 4 1 1                                                                   0 0 0 1
            isr 1600 1000 but=3                ask 1,2,4                                    0 0 0 1
            refused                                                                         0 0 0 1
            isr 5000 1000 but=3                ask 1,4                                      0 0 0 1
        "#]],
    );
}
