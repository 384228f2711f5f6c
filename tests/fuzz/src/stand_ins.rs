//! Stand-ins for the items that the files included by `#[path]` import from their own crates. None of them parses anything.
#![allow(dead_code)]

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
        pub(crate) const fn new(_status: hyper::StatusCode, _code: &str, _detail: &str) -> Self {
            Self
        }

        pub(crate) fn invalid(_detail: impl AsRef<str>) -> Self {
            Self
        }

        pub(crate) const fn method_not_allowed(_allowed: &str) -> Self {
            Self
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
        pub(crate) fn bad_request(_message: String) -> Self {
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
