//! Spans of time while somebody sets the wall clock.

use semel_model::{BrokerId, Millis, ProducerEpoch, ProducerId, Sequence, Timestamp};
use semel_record::BatchBuilder;

use crate::{
    Replica, Verifications,
    testing::{ID, image, replica},
};

const MONTH: i64 = 30 * 86_400_000;

/// At 0 by the monotonic clock it appends a producer's batch, which its follower never gets.
fn leader(wall: Timestamp) -> Replica {
    let mut replica = replica(1);
    replica.set_monotonic(Timestamp(0));
    replica.take_role(
        image(Some(1), &[1, 2], 3).partition(ID).unwrap(),
        &mut Verifications::<()>::default(),
        wall,
    );
    let mut batch = BatchBuilder::new().producer(ProducerId(1), ProducerEpoch(0), Sequence(0));
    batch.push(wall, None, None, &[]);
    let header = batch.build().unwrap().header.stamped(replica.log_end_offset(), replica.leader_epoch());
    replica.apply(&header, None, wall);
    replica
}

#[test]
fn a_lag_is_measured_by_the_monotonic_clock() {
    for (step, passed, leaves) in [(MONTH, 100, false), (-MONTH, 101, true)] {
        let mut replica = leader(Timestamp(2 * MONTH));
        replica.set_monotonic(Timestamp(passed));
        let change = replica.isr_change(Timestamp(2 * MONTH + step), Millis(100), &|_, _| true);
        assert_eq!(change.is_some_and(|change| !change.isr.contains_key(&BrokerId(2))), leaves, "{step}");
    }
}

#[test]
fn a_producer_expires_by_the_monotonic_clock() {
    for (step, passed, expired) in [(MONTH, 1, 0), (-MONTH, MONTH, 1)] {
        let mut replica = leader(Timestamp(2 * MONTH));
        replica.set_monotonic(Timestamp(passed));
        assert_eq!(replica.expire_producers(Timestamp(2 * MONTH + step)), expired, "{step}");
    }
}
