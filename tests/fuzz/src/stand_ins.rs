//! Stand-ins for the items that the files included by `#[path]` import from their own crates. None of them parses anything.
#![allow(dead_code)]

use semel_model::{Offset, PartitionIndex};

use crate::configuration::layout::{NewBroker, Node};

/// `sqlx::Error`, and the error of `semel-bucket`.
#[derive(Debug)]
pub(crate) enum Error {
    Configuration(Box<str>),
    Setting,
}

pub(crate) type Result<T> = std::result::Result<T, Error>;

impl Error {
    pub(crate) const fn setting(_name: &str, _problem: &str) -> Self {
        Self::Setting
    }
}

pub(crate) fn invalid(what: impl Into<String>) -> Error {
    Error::Configuration(what.into().into())
}

/// The settings of a work queue.
pub(crate) struct Config {
    pub(crate) max_attempts: Option<u32>,
}

/// The outcome of a work queue's record.
pub(crate) enum Outcome<O> {
    Done(O),
    DeadLetter { attempts: u32, error: String },
}

/// A consumer's record.
pub(crate) struct Record;

impl Record {
    pub(crate) const fn header(&self, _name: &str) -> Option<&[u8]> {
        None
    }
}

/// The CLI's parts of a record.
pub(crate) mod part {
    #[derive(PartialEq, Eq)]
    pub(crate) enum Part {
        Key,
        Value,
    }
}

/// The HTTP API's error.
pub(crate) mod problem {
    #[derive(Debug)]
    pub(crate) struct Problem;

    impl Problem {
        pub(crate) fn new(_status: hyper::StatusCode, _code: &str, _detail: impl AsRef<str>) -> Self {
            Self
        }

        pub(crate) fn invalid(_detail: impl AsRef<str>) -> Self {
            Self
        }

        pub(crate) const fn method_not_allowed(_allowed: &str) -> Self {
            Self
        }

        pub(crate) fn with_header(self, _name: hyper::header::HeaderName, _value: &str) -> Self {
            self
        }

        pub(crate) fn with<T>(self, _name: &str, _value: T) -> Self {
            self
        }
    }
}

/// The console's error.
pub(crate) mod error {
    pub(crate) struct Failure;

    pub(crate) type Result<T, E = Failure> = std::result::Result<T, E>;

    impl Failure {
        pub(crate) fn bad_request(_message: impl AsRef<str>) -> Self {
            Self
        }
    }
}

/// The console's search term.
pub(crate) mod filter {
    use regex::bytes::Regex;

    pub(crate) fn term(text: &str) -> super::error::Result<Option<Regex>> {
        Ok(Regex::new(&regex::escape(text)).ok())
    }
}

/// The console's names of union branches.
pub(crate) mod schemas {
    pub(crate) mod unions {
        pub(crate) type UnionTags = std::collections::BTreeSet<String>;
    }
}

/// The error of a PostgreSQL login.
pub(crate) enum ConnectError {
    MissingPassword(String),
    Fatal(String),
}

impl ConnectError {
    pub(crate) fn fatal(reason: impl std::fmt::Display) -> Self {
        Self::Fatal(reason.to_string())
    }
}

impl From<std::io::Error> for ConnectError {
    fn from(error: std::io::Error) -> Self {
        Self::fatal(error)
    }
}

/// The hash of a PostgreSQL server's certificate.
pub(crate) mod channel_binding {
    pub(crate) const fn channel_binding(_certificate: &[u8]) -> Option<Vec<u8>> {
        None
    }
}

/// A group's committed offset.
pub(crate) struct GroupPosition {
    pub(crate) offset: Offset,
    pub(crate) metadata: String,
}

impl GroupPosition {
    pub(crate) const fn new(_topic: &str, _partition: PartitionIndex, offset: Offset) -> Self {
        Self { offset, metadata: String::new() }
    }
}

/// The arguments of `semel backup restore`.
pub(crate) struct RestoreArgs {
    pub(crate) brokers: Vec<NewBroker>,
    pub(crate) controllers: Vec<u64>,
    pub(crate) node: Option<Node>,
    pub(crate) replication_factor: Option<u16>,
}

/// The defaults of `[telemetry]`.
#[derive(Default)]
pub(crate) struct TelemetryConfig {
    pub(crate) log_filter: String,
    pub(crate) trace_filter: String,
    pub(crate) trace_sample_ratio: f64,
}

/// The process's environment. `config` exports it again, so it must be `pub`.
#[must_use]
pub const fn variables() -> Vec<(String, String)> {
    Vec::new()
}

/// A word for a shell.
pub(crate) fn quoted(word: &str) -> String {
    word.to_owned()
}

/// The CLI's error.
pub(crate) mod failure {
    pub(crate) enum Failure {
        Other { what: String, next: Option<String> },
    }
}

/// The CLI's input and output.
pub(crate) mod output {
    /// The content of every file.
    pub(crate) struct Io(pub(crate) String);

    impl Io {
        pub(crate) fn read(&mut self, _path: &std::path::Path) -> Result<String, super::failure::Failure> {
            Ok(self.0.clone())
        }
    }

    pub(crate) fn size(bytes: u64) -> String {
        bytes.to_string()
    }
}

/// The CLI's change of ACLs.
pub(crate) mod change {
    use semel_proto::v1;

    #[derive(Default)]
    pub(crate) struct Change {
        pub(crate) delete: Vec<v1::AclFilter>,
        pub(crate) create: Vec<v1::Acl>,
        pub(crate) dry_run: bool,
    }
}

/// The gRPC server's limits and errors.
pub(crate) mod grpc {
    pub(crate) const SMALL_BYTES: usize = 16;
    pub(crate) const MESSAGE_BYTES_MAX: usize = 64;

    pub(crate) struct Peer;

    pub(crate) fn invalid(why: String) -> tonic::Status {
        tonic::Status::invalid_argument(why)
    }

    pub(crate) mod server {
        pub(crate) const PUBLIC_MESSAGE_BYTES_MAX: usize = 1 << 20;
    }
}

/// The identity of a gRPC client.
pub(crate) mod caller {
    #[derive(Clone)]
    pub(crate) enum Caller {
        Node,
        Unauthenticated,
    }
}

/// The owner of a share of a budget.
pub(crate) enum Principal {
    Unauthenticated,
}

impl From<caller::Caller> for Principal {
    fn from(_caller: caller::Caller) -> Self {
        Self::Unauthenticated
    }
}

/// A memory budget without a limit.
pub(crate) struct Budget;

impl Budget {
    pub(crate) const fn of_memory(_name: &str, _bytes: usize) -> Self {
        Self
    }

    pub(crate) const fn of(&self, _principal: Principal) -> Self {
        Self
    }

    pub(crate) fn acquire(&self, bytes: usize) -> std::future::Ready<Permit> {
        std::future::ready(Permit(bytes))
    }
}

/// Bytes of a [`Budget`].
pub(crate) struct Permit(usize);

impl Permit {
    pub(crate) const fn amount(&self) -> usize {
        self.0
    }

    pub(crate) const fn try_grow(&mut self, bytes: usize) -> bool {
        self.0 += bytes;
        true
    }
}

// The modules in which those files look for the items above.
pub(crate) mod budget {
    pub(crate) use super::{Budget, Permit, Principal};

    pub(crate) mod memory {
        pub(crate) const GRPC_COMPRESSED: &str = "";
    }
}

pub(crate) mod explain {
    pub(crate) use super::quoted;
}

pub(crate) mod identity {
    pub(crate) use super::caller;
}

pub(crate) mod import {
    pub(crate) use crate::state::batches;
}

pub(crate) mod rest {
    pub(crate) use super::problem;
    pub(crate) use crate::requests::{json_input, parameters};
}

pub(crate) mod restore {
    pub(crate) use super::RestoreArgs;
}

pub(crate) mod telemetry {
    pub(crate) use super::TelemetryConfig;
}

pub(crate) mod transport {
    pub(crate) use super::grpc;
}
