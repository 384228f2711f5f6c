//! Idempotence: retries, gaps, and what is remembered of producers.

use super::*;

#[test]
fn retries_get_their_first_offset_and_gaps_are_refused() {
    check(
        os(),
        expect![[r#"
            lead 0 0 isr=1 of=1                                                             0 0 0 0
            send 7/0 0 x1                      0..=0 hw 1                                   0 1 1 1
            send 7/0 1 x1                      1..=1 hw 2                                   0 2 2 2
            send 7/0 2 x1                      2..=2 hw 3                                   0 3 3 3
            send 7/0 3 x1                      3..=3 hw 4                                   0 4 4 4
            send 7/0 4 x1                      4..=4 hw 5                                   0 5 5 5
            send 7/0 5 x1                      5..=5 hw 6                                   0 6 6 6
            send 7/0 6 x1                      6..=6 hw 7                                   0 7 7 7
            send 7/0 6 x1                      duplicate of 6..=6                           0 7 7 7
            send 7/0 5 x1                      duplicate of 5..=5                           0 7 7 7
            send 7/0 4 x1                      duplicate of 4..=4                           0 7 7 7
            send 7/0 3 x1                      duplicate of 3..=3                           0 7 7 7
            send 7/0 2 x1                      duplicate of 2..=2                           0 7 7 7
            send 7/0 1 x1                      OUT_OF_ORDER_SEQUENCE_NUMBER                 0 7 7 7
            send 7/0 0 x1                      OUT_OF_ORDER_SEQUENCE_NUMBER                 0 7 7 7
            send 7/0 8 x1                      OUT_OF_ORDER_SEQUENCE_NUMBER                 0 7 7 7
            send 7/0 6 x2                      OUT_OF_ORDER_SEQUENCE_NUMBER                 0 7 7 7
            send 7/1 0 x1                      7..=7 hw 8                                   0 8 8 8
            send 7/0 7 x1                      INVALID_PRODUCER_EPOCH                       0 8 8 8
            send 7/2 5 x1                      OUT_OF_ORDER_SEQUENCE_NUMBER                 0 8 8 8
            producers                          7/1 seq 0 end 7 c-1 txn -                    0 8 8 8
        "#]],
    );
}

#[test]
fn retries_are_known_after_a_kill_and_a_restart() {
    check(
        os(),
        expect![[r#"
            lead 0 0 isr=1 of=1                                                             0 0 0 0
            send 7/0 0 x3                      0..=2 hw 3                                   0 3 3 3
            send 7/0 3 x1                      3..=3 hw 4                                   0 4 4 4
            send 7/0 4 x2                      4..=5 hw 6                                   0 6 6 6
            kill                                                                            0 6 6 6
            lead 1 1 isr=1 of=1                                                             0 6 6 6
            send 7/0 3 x1                      duplicate of 3..=3                           0 6 6 6
            restart                                                                         0 6 6 6
            lead 2 2 isr=1 of=1                                                             0 6 6 6
            send 7/0 4 x2                      duplicate of 4..=5                           0 6 6 6
            send 7/0 3 x1                      OUT_OF_ORDER_SEQUENCE_NUMBER                 0 6 6 6
            restart recall                                                                  0 6 6 6
            lead 3 3 isr=1 of=1                                                             0 6 6 6
            send 7/0 3 x1                      duplicate of 3..=3                           0 6 6 6
            send 7/0 0 x3                      duplicate of 0..=2                           0 6 6 6
            send 7/0 6 x1                      6..=6 hw 7                                   0 7 7 7
        "#]],
    );
}

#[test]
fn sequences_wrap_after_the_largest() {
    check(
        os(),
        expect![[r#"
            lead 0 0 isr=1 of=1                                                             0 0 0 0
            send 7/0 2147483645 x2             0..=1 hw 2                                   0 2 2 2
            send 7/0 2147483647 x3             2..=4 hw 5                                   0 5 5 5
            send 7/0 2147483647 x3             duplicate of 2..=4                           0 5 5 5
            send 7/0 2147483645 x2             duplicate of 0..=1                           0 5 5 5
            send 7/0 1 x1                      OUT_OF_ORDER_SEQUENCE_NUMBER                 0 5 5 5
            send 7/0 2 x1                      5..=5 hw 6                                   0 6 6 6
            send 8/0 2147483646 x2             6..=7 hw 8                                   0 8 8 8
            send 8/0 0 x1                      8..=8 hw 9                                   0 9 9 9
            send 8/0 0 x1                      duplicate of 8..=8                           0 9 9 9
        "#]],
    );
}

#[test]
fn producers_outlive_their_records_but_not_their_expiry() {
    check(
        Config { producer_id_expiration: Millis(5000), ..os() },
        expect![[r#"
            lead 0 0 isr=1 of=1                                                             0 0 0 0
            send 7/0 0 x1                      0..=0 hw 1                                   0 1 1 1
            send 7/0 1 x1                      1..=1 hw 2                                   0 2 2 2
            send 7/0 2 x1                      2..=2 hw 3                                   0 3 3 3
            start 3                                                                         3 3 3 3
            send 7/0 3 x1                      3..=3 hw 4                                   3 4 4 4
            send 7/0 2 x1                      duplicate of 2..=2                           3 4 4 4
            expire 5999                        0 forgotten                                  3 4 4 4
            expire 6000                        1 forgotten                                  3 4 4 4
            producers                                                                       3 4 4 4
            send 7/0 4 x1                      4..=4 hw 5                                   3 5 5 5
            send 9/0 0 x1 txn v1               5..=5 hw 6                                   3 5 6 6
            expire 100000                      1 forgotten                                  3 5 6 6
            producers                          9/0 seq 0 end 5 c-1 txn 5                    3 5 6 6
        "#]],
    );
}

#[test]
fn the_least_recently_used_producer_makes_room() {
    check(
        Config { producers_max: 2, ..os() },
        expect![[r#"
            lead 0 0 isr=1 of=1                                                             0 0 0 0
            send 1/0 0 x1                      0..=0 hw 1                                   0 1 1 1
            send 2/0 0 x1                      1..=1 hw 2                                   0 2 2 2
            send 1/0 1 x1                      2..=2 hw 3                                   0 3 3 3
            send 3/0 0 x1                      3..=3 hw 4                                   0 4 4 4
            producers                          1/0 seq 1 end 2 c-1 txn -; 3/0 seq 0 end 3 c-1 txn - 0 4 4 4
            send 4/0 0 x1 txn v1               4..=4 hw 5                                   0 4 5 5
            send 5/0 0 x1 txn v1               5..=5 hw 6                                   0 4 6 6
            producers                          4/0 seq 0 end 4 c-1 txn 4; 5/0 seq 0 end 5 c-1 txn 5 0 4 6 6
            send 6/0 0 x1                      THROTTLING_QUOTA_EXCEEDED                    0 4 6 6
            send 4/0 1 x1 txn                  6..=6 hw 7                                   0 4 7 7
            send - - x1 plain                  7..=7 hw 8                                   0 4 8 8
            marker 4/0 commit coord=1 v1       committed 4..=8 lso 5                        0 5 9 9
            send 6/0 0 x1                      9..=9 hw 10                                  0 5 10 10
            producers                          5/0 seq 0 end 5 c-1 txn 5; 6/0 seq 0 end 9 c-1 txn - 0 5 10 10
        "#]],
    );
}
