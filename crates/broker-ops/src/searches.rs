//! A bound on ListOffsets by time, which reads and decompresses a batch for each answer.

use std::collections::BTreeSet;

use semel_broker_replicas::{Failure, Position};
use semel_kafka_wire::ErrorCode;

/// Searches of one request in partitions that it has searched already.
const REPEATS_MAX: usize = 100;

/// The searches of one request.
#[derive(Default)]
pub struct Searches {
    searched: BTreeSet<(String, i32)>,
    repeats: usize,
}

impl Searches {
    /// Errors: INVALID_REQUEST.
    pub fn admit(
        &mut self,
        (topic, partition): (&str, i32),
        position: Position,
    ) -> Result<Position, Failure> {
        if position.needs_records() && !self.searched.insert((topic.to_owned(), partition)) {
            self.repeats += 1;
            if self.repeats > REPEATS_MAX {
                return Err(Failure::new(ErrorCode::InvalidRequest, "the partition is named too often"));
            }
        }
        Ok(position)
    }
}
