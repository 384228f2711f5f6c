//! The way of a TxnOffsetCommit: verified once for each transaction, by the transaction's coordinator, before its first
//! offsets enter the group (KIP-890).
//!
//! The shard knows producers by their ids alone, so the caller must have established that the producer id is the client's own.

use std::time::Duration;

use semel_kafka_wire::ErrorCode;

use super::transaction::{TxnOffsetCommit, VerifyTransaction};
use crate::{
    error::Error,
    machine::{Reply, Request},
};

/// How long a transaction's coordinator is looked for.
pub const PATIENCE: Duration = Duration::from_secs(1);
/// The error when it is not found. Every client retries it, without looking for another group coordinator.
pub const NOT_FOUND: ErrorCode = ErrorCode::CoordinatorLoadInProgress;
/// How often a transaction's coordinator is asked for one offset commit, at the most.
const VERIFICATIONS_MAX: u32 = 3;

/// The error that a client gets when its transaction's coordinator refuses with `code`.
#[must_use]
pub const fn verification_error(code: ErrorCode) -> ErrorCode {
    match code {
        // The last transaction's markers are still being written: clients know this as a reason to wait.
        ErrorCode::ConcurrentTransactions => ErrorCode::CoordinatorLoadInProgress,
        ErrorCode::ProducerFenced => ErrorCode::InvalidProducerEpoch,
        code => code,
    }
}

/// One commit on its way. Whoever carries it does what [`Next`] says and tells how that ended.
#[derive(Clone, Debug)]
pub struct Joining {
    commit: TxnOffsetCommit,
    attempts: u32,
    is_verifying: bool,
}

/// What to do now.
#[derive(Clone, Debug)]
pub enum Next {
    /// Ask the group's shard, and give its answer to [`Joining::answered`].
    Ask(Request),
    /// Have the transaction's coordinator agree that the shard is, or may become, a part of it. Then [`Joining::agreed`];
    /// a refusal is the client's answer.
    Agree,
    /// This is the answer.
    Done(Result<Reply, Error>),
}

impl Joining {
    /// `may_join`: the transaction may take the group in now (`transaction.version` 2); else it must have already.
    #[must_use]
    pub fn new(commit: TxnOffsetCommit, may_join: bool) -> Self {
        Self { commit, attempts: if may_join { VERIFICATIONS_MAX } else { 1 }, is_verifying: false }
    }

    /// The first step.
    pub fn begin(&mut self) -> Next {
        self.attempts -= 1;
        self.is_verifying = true;
        let TxnOffsetCommit { producer_id, producer_epoch, .. } = self.commit;
        Next::Ask(Request::VerifyTransaction(VerifyTransaction { producer_id, producer_epoch }))
    }

    /// The shard has answered.
    pub fn answered(&mut self, answer: Result<Reply, Error>) -> Next {
        match answer {
            Ok(Reply::Verify(verification)) if self.is_verifying => {
                self.commit.verification = verification;
                if verification.is_some() { Next::Agree } else { self.agreed() }
            }
            // The last transaction's marker came in between. An epoch belongs to one transaction here, so asking again can't
            // lead into a later one.
            Err(Error::InvalidTxnState | Error::Unproven) if !self.is_verifying && self.attempts > 0 => {
                self.begin()
            }
            answer => Next::Done(answer),
        }
    }

    /// The transaction's coordinator has agreed.
    pub fn agreed(&mut self) -> Next {
        self.is_verifying = false;
        Next::Ask(Request::TxnCommit(self.commit.clone()))
    }
}
