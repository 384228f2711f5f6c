//! A bound on ListOffsets by time, which reads and decompresses a batch for each answer.

use std::{
    collections::BTreeSet,
    sync::{Arc, Weak},
};

use semel_broker_replicas::{Failure, Found, Position};
use semel_kafka_wire::ErrorCode;
use semel_runtime::budget::Permit;
use tokio::task::{JoinError, spawn_blocking};

/// Searches of one request in partitions that it has searched already.
const REPEATS_MAX: usize = 100;

/// The searches of one request.
#[derive(Default)]
pub struct Searches {
    searched: BTreeSet<(String, i32)>,
    repeats: usize,
    /// Of a request on a blocking thread, which nothing else would stop.
    caller: Option<Weak<()>>,
    /// Of this attempt and earlier ones, in the order of the lookups; `None` while one waits for a download. The cache may not hold the
    /// objects of all of them at once.
    pub(crate) answers: Vec<Option<Result<Option<Found>, Failure>>>,
    next_answer: usize,
}

impl Searches {
    pub(crate) async fn run<T: Send + 'static>(
        permit: Permit,
        search: impl FnOnce(Self) -> T + Send + 'static,
    ) -> Result<T, JoinError> {
        let caller = Arc::new(());
        let searches = Self { caller: Some(Arc::downgrade(&caller)), ..Self::default() };
        spawn_blocking(move || {
            let _permit = permit;
            search(searches)
        })
        .await
    }

    /// [Admits](Self::admit) a lookup and runs it, unless an earlier attempt of the request has its answer.
    pub fn find(
        &mut self,
        partition: (&str, i32),
        position: Position,
        look: impl FnOnce() -> Result<Option<Found>, Failure>,
    ) -> Result<Option<Found>, Failure> {
        if !self.admit(partition, position)?.needs_records() {
            return look();
        }
        self.next_answer += 1;
        self.answers.resize(self.answers.len().max(self.next_answer), None);
        let known = &mut self.answers[self.next_answer - 1];
        let answer = known.take().unwrap_or_else(look);
        *known = (!answer.as_ref().is_err_and(Failure::is_loading)).then(|| answer.clone());
        answer
    }

    /// Errors: INVALID_REQUEST; REQUEST_TIMED_OUT if nobody waits for the answer.
    pub fn admit(
        &mut self,
        (topic, partition): (&str, i32),
        position: Position,
    ) -> Result<Position, Failure> {
        if self.caller.as_ref().is_some_and(|caller| caller.strong_count() == 0) {
            return Err(Failure::new(ErrorCode::RequestTimedOut, "the request was abandoned"));
        }
        if position.needs_records() && !self.searched.insert((topic.to_owned(), partition)) {
            self.repeats += 1;
            if self.repeats > REPEATS_MAX {
                return Err(Failure::new(
                    ErrorCode::InvalidRequest,
                    "the partition appears too many times in the request",
                ));
            }
        }
        Ok(position)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn searches_end_when_their_caller_leaves() {
        use futures::FutureExt as _;
        use semel_runtime::budget::{Budget, Principal};
        let (sender, received) = std::sync::mpsc::channel();
        let permit = Budget::new("searches", 1).of(Principal::Node).charge(1);
        let (_end, ended) = std::sync::mpsc::channel::<()>();
        let mut call = Box::pin(Searches::run(permit, move |searches| (sender.send(searches), ended.recv())));
        assert!(call.as_mut().now_or_never().is_none());
        let mut searches = received.recv().unwrap();
        assert!(searches.admit(("t", 0), Position::MaxTimestamp).is_ok());
        drop(call);
        assert!(searches.admit(("t", 1), Position::MaxTimestamp).is_err());
    }
}
