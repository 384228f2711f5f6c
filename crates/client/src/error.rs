//! Why an operation failed.

use std::{fmt, sync::Arc};

use semel_proto::{
    error::is_retriable,
    v1::{self, ErrorCode},
};
use tonic::{Code, Status};

use crate::{Refusal, Undelivered};

/// Why an operation failed. Cheap to clone, because one failed batch fails many receipts.
///
/// ```no_run
/// # async fn example(producer: semel_client::Producer) -> Result<(), Box<dyn std::error::Error>> {
/// # use semel_client::{Error, ProducerRecord};
/// if let Err(Error::BufferFull { waited, .. }) = producer.send(ProducerRecord::to("orders").value("paid")).await {
///     println!("not taken after {waited:?}: shed load");
/// }
/// # Ok(()) }
/// ```
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The list of servers is empty.
    #[error("no server address is given")]
    NoServers,
    /// A server's address can't be one.
    #[error("{address:?} is not an address of the form HOST:PORT")]
    Address {
        /// As given.
        address: String,
    },
    /// None of the servers to start from answered.
    #[error("no server answers: tried {}", list(tried))]
    Unreachable {
        /// Each address with its reason, in the order tried.
        tried: Vec<Tried>,
    },
    /// A call failed for good: refused, or the attempts ran out.
    #[error("cannot {doing} at {address}{}", after(*attempts))]
    Call {
        /// What was being done, to what: "append to orders-3".
        doing: String,
        /// The broker of the last attempt.
        address: String,
        /// How often it was tried.
        attempts: u32,
        /// Whether the change may have been made all the same.
        uncertain: bool,
        /// The last attempt's error.
        #[source]
        cause: Box<v1::Error>,
    },
    /// The client itself refused a request, as a broker would have, or found fault with an answer.
    #[error("cannot {doing}")]
    #[non_exhaustive]
    Local {
        /// What was being done, to what.
        doing: String,
        /// Whether the change may have been made all the same.
        uncertain: bool,
        /// The reason, in a broker's terms.
        #[source]
        cause: Box<v1::Error>,
    },
    /// A record was taken and then given up.
    #[error(transparent)]
    Undelivered(#[from] Arc<Undelivered>),
    /// A record that could never be sent.
    #[error(
        "the record is {size} bytes, but the producer's limit is {bound}: send smaller records, or raise the producer's \
         request_bytes_max and buffer_bytes, and message.max.bytes for the brokers and the topic"
    )]
    RecordTooLarge {
        /// With key, value and headers.
        size: usize,
        /// [`ProducerConfig::request_bytes_max`](crate::ProducerConfig::request_bytes_max), or
        /// [`buffer_bytes`](crate::ProducerConfig::buffer_bytes) if that is less.
        bound: usize,
    },
    /// No room came free for a record in time.
    #[error(
        "the producer's buffer of {bound} bytes was full for {waited:?}: records are produced faster than the cluster accepts \
         them; reduce the rate, or check the brokers' health"
    )]
    BufferFull {
        /// [`ProducerConfig::buffer_bytes`](crate::ProducerConfig::buffer_bytes).
        bound: usize,
        /// [`ProducerConfig::max_block`](crate::ProducerConfig::max_block).
        waited: std::time::Duration,
    },
    /// A key or value could not be turned into bytes.
    #[error("cannot serialize a record's {part} for topic {topic}")]
    Serialize {
        /// The topic's name.
        topic: String,
        /// `key` or `value`.
        part: &'static str,
        /// The serializer's reason.
        #[source]
        cause: Arc<dyn std::error::Error + Send + Sync>,
    },
    /// A partition that the topic doesn't have.
    #[error("topic {topic} has partitions 0 to {}, not {partition}", count - 1)]
    NoSuchPartition {
        /// The topic's name.
        topic: String,
        /// The one asked for.
        partition: i32,
        /// How many there are.
        count: usize,
    },
    /// The producer was closed, or its runtime was shut down.
    #[error("the producer is closed: create a new one")]
    Closed,
    /// A producer was closed before all its records were acknowledged.
    #[error("the producer was closed after {waited:?} with records still in flight: check their receipts")]
    NotFlushed {
        /// The deadline that was given.
        waited: std::time::Duration,
    },
}

/// One address and why it didn't serve.
///
/// ```no_run
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// # use semel_client::{Cluster, Config, Error};
/// if let Err(Error::Unreachable { tried }) = Cluster::connect(&["127.0.0.1:9190"], Config::default()).await {
///     tried.iter().for_each(|one| println!("{}: {}", one.address, one.reason));
/// }
/// # Ok(()) }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tried {
    /// `HOST:PORT`.
    pub address: String,
    /// The innermost cause.
    pub reason: String,
}

impl Error {
    /// The error a broker answered with, if one did (or the nearest of Kafka's to what the network said).
    ///
    /// ```no_run
    /// # fn example(error: semel_client::Error) {
    /// let label = error.kafka().map_or("local", |said| &said.name);
    /// # }
    /// ```
    #[must_use]
    pub fn kafka(&self) -> Option<&v1::Error> {
        match self {
            Self::Call { cause, .. } | Self::Local { cause, .. } => Some(cause),
            Self::Undelivered(undelivered) => undelivered.cause.as_ref(),
            _ => None,
        }
    }

    /// The code of [`Error::kafka`].
    ///
    /// ```no_run
    /// # fn example(error: semel_client::Error) {
    /// # use semel_client::v1;
    /// let is_there = error.code() == Some(v1::ErrorCode::TopicAlreadyExists);
    /// # }
    /// ```
    #[must_use]
    pub fn code(&self) -> Option<ErrorCode> {
        self.kafka().map(v1::Error::error_code)
    }

    /// What was wrong with the idempotency key or the expected offset, if that is why it failed.
    ///
    /// ```no_run
    /// # fn example(error: semel_client::Error) {
    /// let is_a_conflict = error.refusal() == Some(semel_client::Refusal::KeyReused);
    /// # }
    /// ```
    #[must_use]
    pub fn refusal(&self) -> Option<Refusal> {
        Refusal::named(&self.kafka()?.reason)
    }

    /// An error that the client finds by itself, in a broker's terms.
    pub(crate) fn local(doing: &str, error: v1::Error) -> Self {
        Self::Local { doing: doing.to_owned(), uncertain: false, cause: Box::new(error) }
    }

    /// Whether time may cure it.
    ///
    /// ```no_run
    /// # fn example(error: semel_client::Error) {
    /// let may_be_repeated = error.is_retriable() && !error.is_uncertain();
    /// # }
    /// ```
    #[must_use]
    pub fn is_retriable(&self) -> bool {
        self.kafka().is_some_and(|cause| cause.retriable || is_retriable(cause.error_code()))
    }

    /// Whether the login was refused, or one is needed. It was tried with a renewed login already.
    ///
    /// ```no_run
    /// # fn example(error: semel_client::Error) {
    /// let needs_other_credentials = error.is_unauthenticated();
    /// # }
    /// ```
    #[must_use]
    pub fn is_unauthenticated(&self) -> bool {
        self.code() == Some(ErrorCode::SaslAuthenticationFailed)
    }

    /// Whether the client's principal lacks a right. Trying again helps only after the ACLs have changed.
    ///
    /// ```no_run
    /// # fn example(error: semel_client::Error) {
    /// let needs_an_acl = error.is_permission_denied();
    /// # }
    /// ```
    #[must_use]
    pub fn is_permission_denied(&self) -> bool {
        self.code().is_some_and(is_permission_denied)
    }

    /// Whether the change may have been made although this says it failed.
    ///
    /// ```
    /// # use semel_client::Error;
    /// assert!(!Error::Closed.is_uncertain());
    /// ```
    #[must_use]
    pub fn is_uncertain(&self) -> bool {
        match self {
            Self::Call { uncertain, .. } | Self::Local { uncertain, .. } => *uncertain,
            Self::Undelivered(undelivered) => undelivered.uncertain,
            _ => false,
        }
    }
}

const fn is_permission_denied(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::TopicAuthorizationFailed
            | ErrorCode::GroupAuthorizationFailed
            | ErrorCode::ClusterAuthorizationFailed
            | ErrorCode::TransactionalIdAuthorizationFailed
    )
}

fn after(attempts: u32) -> String {
    if attempts > 1 { format!(" after {attempts} attempts") } else { String::new() }
}

fn list(tried: &[Tried]) -> String {
    tried.iter().map(Tried::to_string).collect::<Vec<_>>().join(", ")
}

/// What is known about a request whose attempt failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fate {
    /// No connection: it never left.
    NotSent,
    /// It left, and nothing came back.
    Unknown,
    /// A broker answered with the error.
    Answered,
}

/// One failed attempt.
#[derive(Clone, Debug)]
pub(crate) struct Failed {
    pub(crate) address: String,
    pub(crate) error: Box<v1::Error>,
    pub(crate) fate: Fate,
}

/// A call that never left for want of a login, on its way through tonic.
#[derive(Debug, thiserror::Error)]
#[error("cannot log in: {}", .0.error)]
pub(crate) struct LoginFailed(pub(crate) Failed);

impl Failed {
    pub(crate) fn answered(address: &str, error: v1::Error) -> Self {
        Self { address: address.to_owned(), error: Box::new(error), fate: Fate::Answered }
    }

    /// Fails with the error that a response has for one of its items, if any.
    pub(crate) fn check(address: &str, error: Option<&v1::Error>) -> Result<(), Self> {
        error.map_or(Ok(()), |error| Err(Self::answered(address, error.clone())))
    }

    pub(crate) fn status(address: &str, status: &Status) -> Self {
        if !status.details().is_empty() {
            return Self::answered(address, v1::Error::from_status(status));
        }
        let chain = causes(status);
        if let Some(LoginFailed(failed)) = chain.iter().find_map(|cause| cause.downcast_ref()) {
            return failed.clone();
        }
        if chain.iter().any(|cause| cause.is::<tonic::ConnectError>()) {
            let error = v1::Error::new(ErrorCode::NetworkException, innermost(status));
            return Self { address: address.to_owned(), error: Box::new(error), fate: Fate::NotSent };
        }
        let nearest = v1::Error::from_status(status);
        let lost = nearest.error_code() == ErrorCode::NetworkException;
        let error = if lost {
            v1::Error::new(ErrorCode::NetworkException, innermost(status))
        } else {
            // A proxy in front of a node refuses without Kafka's names.
            match status.code() {
                Code::Unauthenticated => {
                    v1::Error::new(ErrorCode::SaslAuthenticationFailed, status.message())
                }
                Code::PermissionDenied => {
                    v1::Error::new(ErrorCode::ClusterAuthorizationFailed, status.message())
                }
                _ => nearest,
            }
        };
        let unknown = lost || status.code() == Code::DeadlineExceeded;
        let fate = if unknown { Fate::Unknown } else { Fate::Answered };
        Self { address: address.to_owned(), error: Box::new(error), fate }
    }

    pub(crate) fn timed_out(address: &str, after: std::time::Duration) -> Self {
        let error = v1::Error::new(
            ErrorCode::RequestTimedOut,
            format!("no response within {} ms", after.as_millis()),
        );
        Self { address: address.to_owned(), error: Box::new(error), fate: Fate::Unknown }
    }

    pub(crate) fn code(&self) -> ErrorCode {
        self.error.error_code()
    }

    pub(crate) fn is_unauthenticated(&self) -> bool {
        self.code() == ErrorCode::SaslAuthenticationFailed
    }

    /// Whether the connection was made, and ended before the response.
    pub(crate) fn is_disconnect(&self) -> bool {
        self.fate == Fate::Unknown && self.code() == ErrorCode::NetworkException
    }

    /// Whether the login was refused or lacks a right.
    pub(crate) fn is_denial(&self) -> bool {
        self.is_unauthenticated() || is_permission_denied(self.code())
    }

    /// Whether to try again, given that doing it twice is `Safety`.
    pub(crate) fn may_retry(&self, safety: Safety) -> bool {
        match (self.fate, safety) {
            (Fate::NotSent, _) | (Fate::Unknown, Safety::Read | Safety::Repeatable) => true,
            (Fate::Unknown, Safety::Once) => false,
            (Fate::Answered, Safety::Read | Safety::Repeatable) => {
                self.error.retriable || is_retriable(self.code())
            }
            (Fate::Answered, Safety::Once) => is_retriable(self.code()) && !self.uncertain(),
        }
    }

    /// Whether the change may have been made.
    pub(crate) fn uncertain(&self) -> bool {
        match self.fate {
            Fate::NotSent => false,
            Fate::Unknown => true,
            // A broker that got no answer from the controller doesn't know, nor does a coordinator that lost its shard while
            // it wrote.
            Fate::Answered => matches!(
                self.code(),
                ErrorCode::RequestTimedOut
                    | ErrorCode::NetworkException
                    | ErrorCode::NotEnoughReplicasAfterAppend
                    | ErrorCode::CoordinatorNotAvailable
                    | ErrorCode::UnknownServerError
            ),
        }
    }

    /// The same for an append: a leader that loses its role or its disk may have stored the batch first.
    pub(crate) fn may_have_appended(&self) -> bool {
        let is_cut_short =
            matches!(self.code(), ErrorCode::NotLeaderOrFollower | ErrorCode::KafkaStorageError);
        self.uncertain() || self.fate == Fate::Answered && is_cut_short
    }

    /// The same for a failure to find out whom to ask: nobody was asked for the thing itself.
    pub(crate) fn before_asking(mut self) -> Self {
        if self.may_retry(Safety::Read) {
            self.fate = Fate::NotSent;
        }
        self
    }

    /// `uncertain`: whether this or an earlier attempt may have made a change.
    pub(crate) fn into_error(self, doing: &str, attempts: u32, uncertain: bool) -> Error {
        Error::Call { doing: doing.to_owned(), address: self.address, attempts, uncertain, cause: self.error }
    }
}

/// Whether doing an operation twice is the same as doing it once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Safety {
    /// It changes nothing.
    Read,
    /// It is.
    Repeatable,
    /// It is not.
    Once,
}

fn causes<'a>(status: &'a Status) -> Vec<&'a (dyn std::error::Error + 'static)> {
    semel_model::causes::chain(status).take(16).collect()
}

/// The last cause's text: "Connection refused (os error 111)" rather than "tcp connect error".
fn innermost(status: &Status) -> String {
    match causes(status).last() {
        Some(cause) if !cause.is::<Status>() => cause.to_string(),
        _ => status.message().to_owned(),
    }
}

/// The answer for the one item asked about.
pub(crate) fn only<T>(address: &str, results: Vec<T>) -> Result<T, Failed> {
    results.into_iter().next().ok_or_else(|| {
        let error = v1::Error::new(ErrorCode::UnknownServerError, "the broker's response has no result");
        Failed::answered(address, error)
    })
}

impl fmt::Display for Tried {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.address, self.reason)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lost_answer_is_repeated_only_if_that_is_safe() {
        let lost = Failed::status("a:1", &Status::unavailable("broken"));
        assert_eq!((lost.fate, lost.code()), (Fate::Unknown, ErrorCode::NetworkException));
        assert!(lost.may_retry(Safety::Repeatable));
        assert!(!lost.may_retry(Safety::Once));
        assert!(lost.uncertain());
    }

    #[test]
    fn an_answer_that_the_broker_lost_is_as_uncertain() {
        let lost = Failed::status("a:1", &v1::Error::new(ErrorCode::NetworkException, "reset").into_status());
        assert!(lost.may_retry(Safety::Repeatable));
        assert!(!lost.may_retry(Safety::Once));
        assert!(lost.uncertain());
    }

    #[test]
    fn an_answered_error_keeps_its_name() {
        let status = v1::Error::new(ErrorCode::NotController, "").into_status();
        let failed = Failed::status("a:1", &status);
        assert_eq!(failed.fate, Fate::Answered);
        assert!(failed.may_retry(Safety::Once));
        let refused = Failed::status("a:1", &v1::Error::new(ErrorCode::InvalidConfig, "x").into_status());
        assert!(!refused.may_retry(Safety::Repeatable));
        assert!(!refused.uncertain());
    }

    #[test]
    fn a_foreign_servers_status_is_not_retried() {
        let failed = Failed::status("a:1", &Status::unimplemented("no such service"));
        assert_eq!(failed.code(), ErrorCode::UnsupportedVersion);
        assert!(!failed.may_retry(Safety::Repeatable));
    }
}
