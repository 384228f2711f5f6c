//! Checks of batches that would hold up the other connections of a worker: a few kilobytes can decompress to 64 MiB.

use std::{collections::BTreeMap, num::NonZeroUsize, sync::Arc, thread};

use parking_lot::Mutex;
use semel_kafka_wire::ErrorCode;
use semel_runtime::budget::{Budget, Principal, block_on};
use tokio::sync::Semaphore;

use crate::{failure::Failure, wakeups::blocking};

type UserTopic = (Principal, String);

pub(crate) struct SlowChecks {
    /// Appends keep their order by being synchronous, so one that waits for its turn keeps a thread.
    threads: Budget,
    /// Bounds the memory and the CPU.
    turns: Budget,
    /// The same for payloads. A user has one turn more than each of its topics, so one topic cannot take them all.
    payload_turns: Budget,
    topic_turns: Mutex<BTreeMap<UserTopic, Arc<Semaphore>>>,
    /// One topic leaves some of its user's threads to the others.
    topic_threads_max: usize,
    cores: usize,
}

impl SlowChecks {
    pub(crate) fn new() -> Self {
        Self::sized(
            semel_runtime::blocking_threads_max() / 4,
            thread::available_parallelism().map_or(1, NonZeroUsize::get),
        )
    }

    fn sized(threads: usize, cores: usize) -> Self {
        Self {
            threads: Budget::new("decompression_threads", threads),
            turns: Budget::new("decompressions", cores),
            payload_turns: Budget::new("schema_validations", cores + 1),
            topic_turns: Mutex::default(),
            topic_threads_max: threads * 3 / 4,
            cores,
        }
    }

    /// Runs `check` in the principal's turn, while another thread takes the worker's place.
    ///
    /// Errors: NOT_ENOUGH_REPLICAS, which every client retries, and knows to have stored nothing.
    pub(crate) fn run<T>(&self, principal: &Principal, check: impl FnOnce() -> T) -> Result<T, Failure> {
        let _thread = self.threads.of(principal.clone()).try_acquire(1).ok_or_else(too_many)?;
        Ok(blocking(|| {
            let _turn = block_on(self.turns.of(principal.clone()).acquire(1));
            check()
        }))
    }

    /// Like [`run`](Self::run), for schema validation. `step` is called until it has a result, and waiting batches go first each time.
    pub(crate) fn run_in_steps<T>(
        &self,
        principal: &Principal,
        topic: &str,
        mut step: impl FnMut() -> Option<T>,
    ) -> Result<T, Failure> {
        let _thread = self.threads.of(principal.clone()).try_acquire(1).ok_or_else(too_many)?;
        let of_topic = {
            let mut all = self.topic_turns.lock();
            all.retain(|_, turns| Arc::strong_count(turns) > 1);
            let turns = all
                .entry((principal.clone(), topic.to_owned()))
                .or_insert_with(|| Arc::new(Semaphore::new(self.cores)));
            (Arc::strong_count(turns) <= self.topic_threads_max)
                .then(|| turns.clone())
                .ok_or_else(too_many)?
        };
        let of_user = self.payload_turns.of(principal.clone());
        Ok(blocking(|| {
            loop {
                let _turns = block_on(async { (of_topic.acquire().await, of_user.acquire(1).await) });
                if let Some(result) = step() {
                    break result;
                }
            }
        }))
    }
}

fn too_many() -> Failure {
    Failure::new(
        ErrorCode::NotEnoughReplicas,
        "too many batches of this user are waiting to be decompressed or validated",
    )
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

    use super::*;
    use crate::reserve::anonymous;

    #[test]
    fn a_topic_whose_step_does_not_end_leaves_room_for_others() {
        let (checks, user, gate) = (SlowChecks::sized(128, 2), anonymous(), Mutex::new(0));
        thread::scope(|scope| {
            let _closed = gate.lock();
            for _ in 0..checks.topic_threads_max {
                scope.spawn(|| checks.run_in_steps(&user, "costly", || Some(*gate.lock())).unwrap());
            }
            while checks.payload_turns.used() < 2
                || checks
                    .topic_turns
                    .lock()
                    .values()
                    .all(|one| Arc::strong_count(one) <= checks.topic_threads_max)
            {
                thread::yield_now();
            }
            assert!(checks.run_in_steps(&user, "costly", || Some(1)).is_err());
            assert_eq!(checks.run_in_steps(&user, "other", || Some(2)), Ok(2));
            assert_eq!(checks.run(&user, || 3), Ok(3));
        });
    }

    #[test]
    fn a_batch_passes_long_batches_of_any_topic() {
        let (checks, user, done) = (&SlowChecks::sized(128, 1), &anonymous(), &AtomicBool::new(false));
        thread::scope(|scope| {
            for topic in ["a", "a", "b", "c"] {
                scope.spawn(move || checks.run_in_steps(user, topic, || done.load(Relaxed).then_some(())));
            }
            while checks.threads.used() < 4 {
                thread::yield_now();
            }
            let results = ["a", "d"].map(|topic| checks.run_in_steps(user, topic, || Some(1)));
            done.store(true, Relaxed);
            assert_eq!(results, [Ok(1), Ok(1)]);
        });
    }

    #[test]
    fn a_user_waits_and_is_refused_only_for_its_own_batches() {
        let checks = SlowChecks::sized(1, 1);
        let [busy, quiet] = ["busy", "quiet"].map(|user| Principal::User(user.into()));
        thread::scope(|scope| {
            let turn = checks.turns.of(busy.clone()).charge(1);
            let waiting = scope.spawn(|| checks.run(&busy, || 1));
            while checks.threads.used() == 0 {
                thread::yield_now();
            }
            assert!(checks.run(&busy, || 2).is_err());
            assert_eq!(checks.run(&quiet, || 3), Ok(3));
            drop(turn);
            assert_eq!(waiting.join().unwrap(), Ok(1));
        });
    }
}
