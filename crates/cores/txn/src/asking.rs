//! The way of a request through its shard: repeated after a transaction's end, or with a new producer id, until it has an answer.

use std::time::Duration;

use semel_kafka_wire::ErrorCode;
use semel_rsm::shard::CallError;

use crate::{Error, Reply, Request};

/// How long a request may wait for the last transaction's markers. Clients ask again after CONCURRENT_TRANSACTIONS.
pub const PATIENCE: Duration = Duration::from_secs(2);
/// [`Reply::Unproven`] to a request that adds partitions or offsets.
pub const UNPROVEN_ADD: ErrorCode = ErrorCode::ConcurrentTransactions;
/// [`Reply::Unproven`] to EndTxn. Every client answers this code with the same request, which is all that is wanted.
pub const UNPROVEN_END: ErrorCode = ErrorCode::CoordinatorLoadInProgress;

/// What follows a shard's answer.
#[derive(Debug)]
pub enum Next {
    /// The same request again.
    Repeat,
    /// The request again, [with](Request::with_producer_id) a producer id that nobody has had.
    RepeatWithProducerId,
    /// The answer for the client.
    Done(Result<Reply, CallError<Error>>),
}

impl Next {
    /// After `answer`.
    #[must_use]
    pub fn after(answer: Result<Reply, CallError<Error>>) -> Self {
        match answer {
            Ok(Reply::AskAgain) => Self::Repeat,
            Err(CallError::Refused(Error::ProducerIdNeeded)) => Self::RepeatWithProducerId,
            answer => Self::Done(answer),
        }
    }
}

impl Request {
    /// Its error when [`PATIENCE`] is over; `None` for a request that waits for no markers, and has no such limit.
    #[must_use]
    pub fn timeout_error(&self) -> Option<Error> {
        self.waits_for().map(|id| Error::ConcurrentTransactions(id.clone()))
    }

    /// Its error code for [`Reply::Unproven`].
    #[must_use]
    pub const fn unproven_error(&self) -> ErrorCode {
        if matches!(self, Self::End(_)) { UNPROVEN_END } else { UNPROVEN_ADD }
    }
}
