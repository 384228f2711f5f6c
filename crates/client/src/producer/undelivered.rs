//! Why a record did not arrive, in words that say what to do.

use std::{fmt, path::PathBuf, sync::Arc, time::Duration};

use semel_client_core::producer::{Failure, Fate, Reason, Trouble};
use semel_model::PartitionIndex;
use semel_proto::v1::{self, ErrorCode};

use crate::{Refusal, error::Failed};

/// Why a record was given up. Its text says what to do or to look at; its source is what happened last.
///
/// ```no_run
/// # async fn example(receipt: semel_client::Receipt) -> Result<(), Box<dyn std::error::Error>> {
/// # use semel_client::Error;
/// if let Err(Error::Undelivered(lost)) = receipt.await {
///     println!("{:?} after {} attempts; perhaps in the log: {}", lost.reason, lost.attempts, lost.uncertain);
/// }
/// # Ok(()) }
/// ```
#[derive(Clone, Debug)]
pub struct Undelivered {
    /// The topic's name.
    pub topic: Arc<str>,
    /// The partition.
    pub partition: PartitionIndex,
    /// The kind of failure.
    pub reason: Reason,
    /// How often the record's batch was sent.
    pub attempts: u32,
    /// Whether the record may be in the log all the same.
    pub uncertain: bool,
    /// The broker that was asked last; empty: none was.
    pub address: Arc<str>,
    /// After how long it is given up (`delivery_timeout`).
    pub timeout: Duration,
    /// Where the record was kept, if somebody took care of it.
    pub kept: Option<Kept>,
    /// What happened last, if anything did.
    pub cause: Option<v1::Error>,
}

/// Where a record that failed was kept.
///
/// ```
/// # use semel_client::{Kept, Undelivered};
/// fn needs_a_replay_here(lost: &Undelivered) -> bool {
///     matches!(lost.kept, Some(Kept::File(_)))
/// }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Kept {
    /// In this dead-letter topic.
    Topic(Arc<str>),
    /// In this failure log.
    File(PathBuf),
}

impl Undelivered {
    pub(super) fn new(timeout: Duration, failure: Failure) -> Self {
        let (address, cause) = match failure.trouble {
            Some(trouble) => {
                let code =
                    ErrorCode::try_from(i32::from(trouble.code)).unwrap_or(ErrorCode::UnknownServerError);
                let reason = trouble.refusal().map_or("", Refusal::name).to_owned();
                (trouble.address, Some(v1::Error { reason, ..v1::Error::new(code, &*trouble.message) }))
            }
            None => ("".into(), None),
        };
        Self {
            topic: failure.topic,
            partition: failure.partition,
            reason: failure.reason,
            attempts: failure.attempts,
            uncertain: failure.uncertain,
            address,
            timeout,
            kept: None,
            cause,
        }
    }
}

impl fmt::Display for Undelivered {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { topic, partition, attempts, address, timeout, .. } = self;
        write!(f, "cannot append to {topic}-{partition}")?;
        match self.reason {
            Reason::Refused
                if self.cause.as_ref().is_some_and(|cause| cause.reason == Refusal::KeyMoved.name()) =>
            {
                write!(f, ": {address} rejected it")?;
            }
            Reason::Refused => write!(f, ": {address} rejected it, and the error is not retriable")?,
            // The code is NOT_ENOUGH_REPLICAS only so that clients retry.
            Reason::RetriesExhausted | Reason::TimedOut
                if self.cause.as_ref().is_some_and(crate::is_mirror_refusal) =>
            {
                write!(f, " after {attempts} attempts, the last at {address}")?;
            }
            Reason::RetriesExhausted => {
                write!(
                    f,
                    ": gave up after {attempts} attempts, the last at {address}; check that broker's health, or allow more retries"
                )?;
            }
            Reason::TimedOut if self.cause.is_none() => {
                write!(f, " within {timeout:?}: check that the cluster keeps up, or raise delivery_timeout")?;
            }
            Reason::TimedOut => {
                write!(
                    f,
                    " within {timeout:?}, the last attempt was at {address}: check that the broker is healthy and the partition \
                     has enough replicas in sync"
                )?;
            }
            Reason::Unreachable => {
                write!(
                    f,
                    " within {timeout:?}: no connection to {address}; check that the broker is running and reachable from this \
                     machine"
                )?;
            }
            Reason::Aborted => f.write_str(": its transaction was aborted")?,
            Reason::Closed => f.write_str(": the producer was closed before the record was acknowledged")?,
        }
        if self.uncertain {
            f.write_str("; it may still have been written, so check before sending it again")?;
        }
        match &self.kept {
            None => Ok(()),
            Some(Kept::Topic(topic)) => write!(f, "; the record is kept in topic {topic}"),
            Some(Kept::File(path)) => write!(f, "; the record is kept in {}", path.display()),
        }
    }
}

impl std::error::Error for Undelivered {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        self.cause.as_ref().map(|cause| cause as _)
    }
}

/// One failed call, as the core wants to hear of it.
pub(super) fn trouble(failed: Failed) -> Trouble {
    let v1::Error { code, retriable, reason, message, .. } = *failed.error;
    let is_named = reason.is_empty() || message.starts_with(&format!("{reason}:"));
    Trouble {
        code: i16::try_from(code).unwrap_or(-1),
        retriable,
        message: if is_named { message } else { format!("{reason}: {message}") }.into(),
        address: failed.address.into(),
        fate: match failed.fate {
            crate::error::Fate::NotSent => Fate::NotSent,
            crate::error::Fate::Unknown => Fate::Unknown,
            crate::error::Fate::Answered => Fate::Answered,
        },
    }
}
