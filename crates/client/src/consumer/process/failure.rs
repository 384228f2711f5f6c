//! Why records were handled in vain, and whose fault that is.

use std::time::Duration;

use semel_client_core::{
    consumer::{ConfigError, Error as ConsumerError, TopicPartition, trials::Blame},
    producer::Reason,
};
use semel_model::Offset;
use semel_proto::{error::is_retriable, v1::ErrorCode};

use crate::{Aborted, Error, Fatal, Refusal, TransactionError};

/// Why a [`Process`](super::Process) has stopped. What it was handling counts for nothing, and is the first that the next run gets.
///
/// ```
/// # use semel_client::ProcessError;
/// fn a_restart_may_help<E>(ended: &ProcessError<E>) -> bool {
///     matches!(ended, ProcessError::Stalled { .. })
/// }
/// ```
#[derive(Debug, thiserror::Error)]
pub enum ProcessError<E> {
    /// The handler says so, and there are no dead letters; or it excused the records, and what it waits for did not get better.
    #[error("the records could not be handled")]
    Handler(#[source] E),
    /// For as long as [`task_timeout`](super::ProcessConfig::task_timeout) no transaction with these records went through, for no
    /// fault of theirs. Nothing is lost: see whether the cluster is well, then run the process again, by hand or by whatever
    /// restarts it. Until then its readers wait where it stopped.
    #[error(
        "cannot commit a transaction for the records of {partition} from offset {offset} after {waited:?} and {attempts} \
         attempts: check the cluster's health, then try again"
    )]
    Stalled {
        /// Where the records lie.
        partition: TopicPartition,
        /// The first one's.
        offset: Offset,
        /// How often they were tried.
        attempts: u32,
        /// For how long.
        waited: Duration,
        /// Why the last attempt failed.
        #[source]
        cause: Box<TransactionError>,
    },
    /// A record can't be handled, and can't be a dead letter either: the topic refuses it. Allow it what the cause names, usually a
    /// larger `max.message.bytes`, and run the process again.
    #[error(
        "the record at offset {offset} of {partition} can't be handled, and the dead-letter topic {topic} refuses it too"
    )]
    DeadLetter {
        /// Where the record lies.
        partition: TopicPartition,
        /// And where there.
        offset: Offset,
        /// The dead-letter topic.
        topic: String,
        /// Why it refuses.
        #[source]
        cause: Box<TransactionError>,
    },
    /// Reading does not go on by itself.
    #[error(transparent)]
    Consumer(#[from] ConsumerError),
    /// Writing does not go on by itself: another process has taken over the transactional id, or something is to be changed.
    #[error(transparent)]
    Transaction(#[from] TransactionError),
    /// A setting is out of range.
    #[error(transparent)]
    Config(#[from] ConfigError),
}

/// Why one attempt failed.
pub(super) enum Failure<E> {
    Handler {
        error: E,
        /// The handler says that the records can't help it.
        is_excused: bool,
    },
    Transaction(TransactionError),
}

impl<E> From<TransactionError> for Failure<E> {
    fn from(error: TransactionError) -> Self {
        Self::Transaction(error)
    }
}

impl<E> Failure<E> {
    /// `None`: nothing helps but to stop.
    pub(super) fn blame(&self) -> Option<Blame> {
        let error = match self {
            Self::Handler { is_excused: true, .. } => return Some(Blame::Others),
            Self::Handler { is_excused: false, .. } => return Some(Blame::Records),
            Self::Transaction(error) => error,
        };
        match error {
            TransactionError::Fenced(_) => None,
            TransactionError::Undecided(_)
            | TransactionError::Committed(_)
            | TransactionError::Unavailable(_) => Some(Blame::Others),
            TransactionError::Aborted(Aborted(cause)) | TransactionError::Fatal(Fatal(cause))
                if is_unwanted(cause) =>
            {
                Some(Blame::Records)
            }
            TransactionError::Aborted(_) => Some(Blame::Others),
            TransactionError::Fatal(Fatal(cause)) if is_passing(cause) => Some(Blame::Others),
            TransactionError::Fatal(_) => None,
        }
    }

    /// As the process ends with it.
    pub(super) fn into_error(self) -> ProcessError<E> {
        match self {
            Self::Handler { error, .. } => ProcessError::Handler(error),
            // Nobody is told to begin again with what is refused for good.
            Self::Transaction(TransactionError::Aborted(Aborted(cause))) if is_unwanted(&cause) => {
                ProcessError::Transaction(Fatal(cause).into())
            }
            Self::Transaction(error) => ProcessError::Transaction(error),
        }
    }
}

/// Whether a record is refused for what it is: whoever makes it again is refused again.
fn is_unwanted(error: &Error) -> bool {
    use ErrorCode as E;
    let undelivered = match error {
        // It is the topic's fault, and would send every record to the dead letters.
        _ if error.refusal() == Some(Refusal::KeysOff) => return false,
        Error::Undelivered(undelivered) => undelivered,
        Error::RecordTooLarge { .. } => return true,
        _ => return error.refusal() == Some(Refusal::KeyInvalid),
    };
    let of_record = [E::MessageTooLarge, E::RecordListTooLarge, E::InvalidRecord, E::InvalidTimestamp];
    undelivered.reason == Reason::Refused && error.code().is_some_and(|code| of_record.contains(&code))
}

/// Whether it may get better by itself, though this attempt had no more time. A topic that isn't there doesn't come by waiting.
fn is_passing(error: &Error) -> bool {
    if matches!(error, Error::BufferFull { .. }) {
        return true;
    }
    let is_missing =
        matches!(error.code(), Some(ErrorCode::UnknownTopicOrPartition | ErrorCode::UnknownTopicId));
    !is_missing && error.kafka().is_some_and(|kafka| kafka.retriable || is_retriable(kafka.error_code()))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use semel_model::PartitionIndex;
    use semel_proto::v1;

    use super::*;
    use crate::{Fenced, Undecided, Undelivered};

    fn call(code: ErrorCode) -> Error {
        let cause = Box::new(v1::Error::new(code, ""));
        Error::Call { doing: "x".to_owned(), address: "a:1".to_owned(), attempts: 9, uncertain: false, cause }
    }

    fn undelivered(reason: Reason, code: ErrorCode) -> Error {
        Error::Undelivered(Arc::new(Undelivered {
            topic: "out".into(),
            partition: PartitionIndex(0),
            reason,
            attempts: 1,
            uncertain: false,
            address: "a:1".into(),
            timeout: Duration::from_secs(1),
            kept: None,
            cause: Some(v1::Error::new(code, "")),
        }))
    }

    #[test]
    fn records_cluster_and_fences_are_told_apart() {
        use ErrorCode as E;
        let (records, others, stop) = (Some(Blame::Records), Some(Blame::Others), None);
        let table: [(TransactionError, Option<Blame>); 15] = [
            (Fatal(undelivered(Reason::Refused, E::MessageTooLarge)).into(), records),
            (Aborted(undelivered(Reason::Refused, E::MessageTooLarge)).into(), records),
            (Aborted(undelivered(Reason::Refused, E::InvalidRecord)).into(), records),
            // The same word from a broker that could not be asked in time says nothing of the record.
            (Aborted(undelivered(Reason::TimedOut, E::MessageTooLarge)).into(), others),
            (Aborted(undelivered(Reason::Unreachable, E::NetworkException)).into(), others),
            (Aborted(undelivered(Reason::Refused, E::TopicAuthorizationFailed)).into(), others),
            (Aborted(call(E::UnknownMemberId)).into(), others),
            (Undecided(call(E::NetworkException)).into(), others),
            (Fatal(call(E::CoordinatorNotAvailable)).into(), others),
            (Fatal(Error::BufferFull { bound: 1, waited: Duration::ZERO }).into(), others),
            (Fatal(Error::RecordTooLarge { size: 2, bound: 1 }).into(), records),
            (Fatal(call(E::UnknownTopicOrPartition)).into(), stop),
            (Fatal(call(E::InvalidTransactionTimeout)).into(), stop),
            (Fatal(Error::Closed).into(), stop),
            (Fenced(call(E::ProducerFenced)).into(), stop),
        ];
        for (error, expected) in table {
            let text = format!("{error:?}");
            assert_eq!(Failure::<String>::Transaction(error).blame(), expected, "{text}");
        }
        let handler = |is_excused| Failure::Handler { error: "no", is_excused }.blame();
        assert_eq!((handler(false), handler(true)), (records, others));
    }
}
