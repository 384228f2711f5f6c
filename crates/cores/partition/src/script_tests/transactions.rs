//! Transactions, their markers and the leases of coordinators.

use super::*;

#[test]
fn readers_of_committed_records_wait_for_the_first_open_transaction() {
    check(
        os(),
        expect![[r#"
            lead 0 0 isr=1 of=1                                                             0 0 0 0
            send - - x1 plain                  0..=0 hw 1                                   0 1 1 1
            send - - x1 plain                  1..=1 hw 2                                   0 2 2 2
            send 10/0 0 x1 txn v1              2..=2 hw 3                                   0 2 3 3
            send 11/0 0 x1 txn v1              3..=3 hw 4                                   0 2 4 4
            send - - x1 plain                  4..=4 hw 5                                   0 2 5 5
            marker 11/0 commit coord=0 v1      committed 3..=5 lso 2                        0 2 6 6
            marker 10/0 abort coord=0 v1       aborted 2..=6 lso 7                          0 7 7 7
            producers                          10/0 seq 0 end 2 c0 txn -; 11/0 seq 0 end 3 c0 txn - 0 7 7 7
        "#]],
    );
}

#[test]
fn a_marker_counts_when_it_is_replicated() {
    check(
        os(),
        expect![[r#"
            lead 0 0 isr=1,2 of=1,2                                                         0 0 0 0
            send 10/0 0 x1 txn v1              0..=0                                        0 0 0 1
            send - - x1 plain                  1..=1                                        0 0 0 2
            fetched 2 2 2                      hw 2                                         0 0 2 2
            marker 10/0 commit coord=0 v1      committed 0..=2 lso 3                        0 0 2 3
            send - - x1 plain                  3..=3                                        0 0 2 4
            fetched 2 3 3                      hw 3                                         0 3 3 4
            fetched 2 4 4                      hw 4                                         0 4 4 4
        "#]],
    );
}

#[test]
fn late_batches_of_an_ended_transaction_open_no_other() {
    check(
        os(),
        expect![[r#"
            lead 0 0 isr=1 of=1                                                             0 0 0 0
            send 10/0 0 x1 txn                 ask the coordinator                          0 0 0 0
            send 10/0 0 x1 txn v1              0..=0 hw 1                                   0 0 1 1
            send 10/0 1 x1 txn                 1..=1 hw 2                                   0 0 2 2
            send 10/0 2 x1                     INVALID_TXN_STATE                            0 0 2 2
            marker 10/0 abort coord=0 v1       aborted 0..=2 lso 3                          0 3 3 3
            send 10/0 2 x1 txn                 ask the coordinator                          0 3 3 3
            send 10/0 1 x1 txn                 duplicate of 1..=1                           0 3 3 3
            send 10/0 2 x1                     3..=3 hw 4                                   0 4 4 4
            send 20/0 3 x1 txn v2              OUT_OF_ORDER_SEQUENCE_NUMBER                 0 4 4 4
            send 20/0 0 x1 txn v2              4..=4 hw 5                                   0 4 5 5
            marker 20/0 abort coord=0 v2       INVALID_PRODUCER_EPOCH                       0 4 5 5
            marker 20/1 abort coord=0 v2       aborted 4..=5 lso 6                          0 6 6 6
            marker 20/1 abort coord=0 v2       already ended                                0 6 6 6
            send 20/0 1 x1 txn                 INVALID_PRODUCER_EPOCH                       0 6 6 6
            send 20/1 1 x1 txn v2              OUT_OF_ORDER_SEQUENCE_NUMBER                 0 6 6 6
            send 20/1 0 x1 txn v2              6..=6 hw 7                                   0 6 7 7
            marker 20/1 abort coord=0 v2       INVALID_PRODUCER_EPOCH                       0 6 7 7
            marker 20/2 commit coord=0 v2      committed 6..=7 lso 8                        0 8 8 8
            producers                          10/0 seq 2 end 3 c0 txn -; 20/2 seq -1 end -1 c0 txn - 0 8 8 8
        "#]],
    );
}

#[test]
fn markers_of_a_replaced_coordinator_are_fenced() {
    check(
        os(),
        expect![[r#"
            lead 0 0 isr=1 of=1                                                             0 0 0 0
            send 10/5 0 x1 txn v1              0..=0 hw 1                                   0 0 1 1
            marker 10/4 commit coord=3 v1      INVALID_PRODUCER_EPOCH                       0 0 1 1
            marker 10/5 commit coord=3 v1      committed 0..=1 lso 2                        0 2 2 2
            marker 10/5 commit coord=3 v1      already ended                                0 2 2 2
            marker 10/5 commit coord=2 v1      TRANSACTION_COORDINATOR_FENCED               0 2 2 2
            marker 10/5 abort coord=4 v1       2 ends nothing                               0 3 3 3
            marker 10/6 abort coord=4 v1       3 ends nothing                               0 4 4 4
            send 10/5 1 x1                     INVALID_PRODUCER_EPOCH                       0 4 4 4
            marker 30/1 abort coord=4 v1       4 ends nothing                               0 5 5 5
            send 30/1 5 x1                     OUT_OF_ORDER_SEQUENCE_NUMBER                 0 5 5 5
            send 30/1 0 x1                     5..=5 hw 6                                   0 6 6 6
            producers                          10/6 seq -1 end -1 c4 txn -; 30/1 seq 0 end 5 c4 txn - 0 6 6 6
        "#]],
    );
}

#[test]
fn the_owner_of_the_latest_lease_is_the_only_one_who_appends() {
    check(
        os(),
        expect![[r#"
            lead 0 0 isr=1 of=1                                                             0 0 0 0
            begin 900/0 coord=1                began at 0                                   0 1 1 1
            begin 900/0 coord=1                has begun                                    0 1 1 1
            leased 900/0 at=1 x2               1..=2                                        0 3 3 3
            leased 900/0 at=1 x2               retry                                        0 3 3 3
            leased 900/0 at=1 x1               lost                                         0 3 3 3
            leased 900/0 at=4 x1               OFFSET_OUT_OF_RANGE                          0 3 3 3
            leased 900/1 at=3 x1               INVALID_PRODUCER_EPOCH                       0 3 3 3
            begin 900/1 coord=2                began at 3                                   0 4 4 4
            leased 900/0 at=3 x1               INVALID_PRODUCER_EPOCH                       0 4 4 4
            leased 900/0 at=1 x2               INVALID_PRODUCER_EPOCH                       0 4 4 4
            begin 900/0 coord=1                INVALID_PRODUCER_EPOCH                       0 4 4 4
            leased 900/1 at=4 x1               4..=4                                        0 5 5 5
            begin 900/1 coord=2                has begun                                    0 5 5 5
            producers                          900/1 seq -1 end 4 c2 txn -                  0 5 5 5
        "#]],
    );
}

#[test]
fn retention_leaves_what_may_yet_be_decided() {
    check(
        os(),
        expect![[r#"
            lead 0 0 isr=1 of=1                                                             0 0 0 0
            send - - x3 plain                  0..=2 hw 3                                   0 3 3 3
            send 10/0 0 x1 txn v1              3..=3 hw 4                                   0 3 4 4
            send - - x1 plain                  4..=4 hw 5                                   0 3 5 5
            retain 1999 1000                   3                                            0 3 5 5
            retain 2000 1000                   5                                            0 3 5 5
            marker 10/0 abort coord=0 v1       aborted 3..=5 lso 6                          0 6 6 6
            retain 1999 1000                   6                                            0 6 6 6
        "#]],
    );
}

/// In the older protocol all transactions of a producer may have one epoch. Kafka lets the late marker end the second.
#[test]
fn a_marker_that_was_held_up_ends_no_later_transaction() {
    check(
        os(),
        expect![[r#"
            lead 0 0 isr=1 of=1                                                             0 0 0 0
            send 10/0 0 x1 txn v1              0..=0 hw 1                                   0 0 1 1
            marker 10/0 commit coord=0 v1 started=5  committed 0..=1 lso 2                        0 2 2 2
            marker 10/0 commit coord=0 v1 started=5  already ended                                0 2 2 2
            send 10/0 1 x1 txn v1              2..=2 hw 3                                   0 2 3 3
            marker 10/0 commit coord=0 v1 started=5  already ended                                0 2 3 3
            marker 10/0 abort coord=0 v1 started=6  aborted 2..=3 lso 4                          0 4 4 4
            marker 10/0 commit coord=0 v1 started=7  already ended                                0 4 4 4
            send 10/0 2 x1 txn v1              4..=4 hw 5                                   0 4 5 5
            marker 10/0 commit coord=0 v1 started=7  already ended                                0 4 5 5
            lead 1 1 isr=1 of=1                                                             0 4 5 5
            marker 10/0 commit coord=0 v1 started=7 to=0  FENCED_LEADER_EPOCH                          0 4 5 5
            marker 10/0 commit coord=0 v1 started=8 to=2  UNKNOWN_LEADER_EPOCH                         0 4 5 5
            marker 10/0 commit coord=0 v1 started=8 to=1  committed 4..=5 lso 6                        0 6 6 6
        "#]],
    );
}

/// What an owner writes for users is its own affair; the last stable offset follows it as in any partition.
#[test]
fn owners_write_transactions_of_users() {
    check(
        Config { producers_max: 2, ..os() },
        expect![[r#"
            lead 0 0 isr=1 of=1                                                             0 0 0 0
            begin 900/0 coord=1                began at 0                                   0 1 1 1
            leased 900/0 at=1 x1               1..=1                                        0 2 2 2
            leased 900/0 at=2 x1 for=7/3       2..=2                                        0 2 3 3
            leased 900/0 at=3 x1 for=8/0       3..=3                                        0 2 4 4
            leased 900/0 at=4 x1 for=7/2       4..=4                                        0 2 5 5
            leased 900/0 at=5 x1               5..=5                                        0 2 6 6
            marker 7/3 commit coord=1 v1       committed 2..=6 lso 3                        0 3 7 7
            marker 8/0 abort coord=1 v1        aborted 3..=7 lso 8                          0 8 8 8
            expire 999999999                   1 forgotten                                  0 8 8 8
            producers                          900/0 seq -1 end 5 c1 txn -                  0 8 8 8
        "#]],
    );
}

/// The epochs of a producer id run out: its next owner retires it and works under another.
#[test]
fn a_retired_lease_stays_fenced() {
    check(
        os(),
        expect![[r#"
            lead 0 0 isr=1 of=1                                                             0 0 0 0
            begin 900/32766 coord=7            began at 0                                   0 1 1 1
            leased 900/32766 at=1 x1           1..=1                                        0 2 2 2
            begin 900/32767 coord=8            began at 2                                   0 3 3 3
            begin 950/0 coord=8                began at 3                                   0 4 4 4
            leased 900/32766 at=2 x1           INVALID_PRODUCER_EPOCH                       0 4 4 4
            begin 900/32766 coord=7            INVALID_PRODUCER_EPOCH                       0 4 4 4
            leased 950/0 at=4 x1               4..=4                                        0 5 5 5
            kill                                                                            0 5 5 5
            lead 1 1 isr=1 of=1                                                             0 5 5 5
            leased 900/32766 at=5 x1           INVALID_PRODUCER_EPOCH                       0 5 5 5
            leased 950/0 at=4 x1               retry                                        0 5 5 5
            leased 950/0 at=5 x1               5..=5                                        0 6 6 6
        "#]],
    );
}
