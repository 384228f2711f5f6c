//! What a failure means to a transaction.
//!
//! ```text
//!   Begin ──▶ Send, Work ──▶ Commit          one question at each step: does it count, and may it be tried again?
//! ```
//!
//! The rule: whatever is not known to count or not to count is [`Verdict::Undecided`], and whatever comes again the same way is
//! [`Verdict::Fatal`].

/// How far a transaction had come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// The coordinator was asked who its producer is, by the producer itself or for the first time (InitProducerId).
    Begin,
    /// A record was not taken: its topic was to be found, or room for it.
    Send,
    /// A record failed, or the offsets did: the transaction can't be committed any more.
    Work,
    /// The coordinator was asked to commit (EndTxn).
    Commit,
}

/// A request that failed, with all its attempts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Failed {
    /// Kafka's error code of the last attempt, or the nearest to what the network said.
    pub code: i16,
    /// Whether time may cure it.
    pub is_retriable: bool,
    /// Whether one of the attempts may have been served all the same.
    pub is_uncertain: bool,
}

/// What to do about a transaction that did not go through.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Nothing of it counts, nor ever will: begin again.
    Aborted,
    /// The coordinator does not take this producer. At [`Step::Begin`] that means that somebody newer has the transactional id.
    /// Later it may as well be that the transaction was open for too long: ask by [`Step::Begin`] as who the producer was
    /// (KIP-360), and if that is granted, it was aborted.
    Fenced,
    /// It may count or not: ask again.
    Undecided,
    /// Nothing of it counts, and there can't be another just now: wait.
    Unavailable,
    /// Nothing of it counts, and the next one would end in the same way.
    Fatal,
}

impl Failed {
    /// What this failure means at a step.
    ///
    /// ```
    /// use semel_client_core::transaction::{Failed, Step, Verdict};
    ///
    /// // NETWORK_EXCEPTION, after an attempt that may have arrived.
    /// let silence = Failed { code: 13, is_retriable: true, is_uncertain: true };
    /// assert_eq!(silence.at(Step::Commit), Verdict::Undecided);
    /// assert_eq!(silence.at(Step::Work), Verdict::Aborted);
    /// ```
    #[must_use]
    pub const fn at(self, step: Step) -> Verdict {
        match (step, self.code) {
            // INVALID_PRODUCER_EPOCH, PRODUCER_FENCED.
            (_, 47 | 90) => Verdict::Fenced,
            // There is no such topic or partition, and that was asked more than once.
            (Step::Send, 3) => Verdict::Fatal,
            (Step::Begin | Step::Send, _) if self.is_retriable => Verdict::Unavailable,
            (Step::Begin | Step::Send, _) => Verdict::Fatal,
            // OUT_OF_ORDER_SEQUENCE_NUMBER, INVALID_TXN_STATE, INVALID_PRODUCER_ID_MAPPING, UNKNOWN_PRODUCER_ID,
            // TRANSACTION_ABORTABLE: the cluster has nothing of this producer that could be committed.
            (Step::Work | Step::Commit, 45 | 48 | 49 | 59 | 120) => Verdict::Aborted,
            // ILLEGAL_GENERATION, UNKNOWN_MEMBER_ID, REBALANCE_IN_PROGRESS, GROUP_ID_NOT_FOUND, FENCED_INSTANCE_ID,
            // FENCED_MEMBER_EPOCH, STALE_MEMBER_EPOCH: others have the partitions that the offsets are of.
            (Step::Work, 22 | 25 | 27 | 69 | 82 | 110 | 113) => Verdict::Aborted,
            // UNKNOWN_SERVER_ERROR: nobody says that it comes again.
            (Step::Work, -1) => Verdict::Aborted,
            (Step::Commit, _) if self.is_uncertain => Verdict::Undecided,
            (Step::Work | Step::Commit, _) if self.is_retriable => Verdict::Aborted,
            (Step::Work | Step::Commit, _) => Verdict::Fatal,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_failure_has_its_verdict_at_each_step() {
        use Verdict::{Aborted as A, Fatal as F, Fenced as X, Unavailable as W, Undecided as U};
        // Code, whether it is retriable, and the verdicts at Begin, Send, Work, Commit, and Commit after an attempt without answer.
        let table = [
            ("PRODUCER_FENCED", 90, false, [X, X, X, X, X]),
            ("INVALID_PRODUCER_EPOCH", 47, false, [X, X, X, X, X]),
            ("NETWORK_EXCEPTION", 13, true, [W, W, A, A, U]),
            ("BROKER_NOT_AVAILABLE", 8, true, [W, W, A, A, U]),
            ("COORDINATOR_NOT_AVAILABLE", 15, true, [W, W, A, A, U]),
            ("UNKNOWN_TOPIC_OR_PARTITION", 3, true, [W, F, A, A, U]),
            ("MESSAGE_TOO_LARGE", 10, false, [F, F, F, F, U]),
            ("UNKNOWN_SERVER_ERROR", -1, false, [F, F, A, F, U]),
            ("INVALID_TXN_STATE", 48, false, [F, F, A, A, A]),
            ("UNKNOWN_MEMBER_ID", 25, false, [F, F, A, F, U]),
            ("INVALID_TRANSACTION_TIMEOUT", 50, false, [F, F, F, F, U]),
        ];
        for (name, code, is_retriable, expected) in table {
            let failed = Failed { code, is_retriable, is_uncertain: false };
            let silent = Failed { is_uncertain: true, ..failed };
            let [begin, send, work, commit] = [Step::Begin, Step::Send, Step::Work, Step::Commit];
            let verdicts =
                [failed.at(begin), failed.at(send), failed.at(work), failed.at(commit), silent.at(commit)];
            assert_eq!(verdicts, expected, "{name}");
        }
    }
}
