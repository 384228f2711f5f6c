//! What fuzzing runs: one function for each parser of bytes that somebody else wrote, or that a disk gave back.
//!
//! Each function takes any bytes at all and must return: a panic, an abort or a run without end is a fault in the
//! code it calls. Beyond that each asserts what its parser promises (what was read can be written again, a
//! limit holds, no batch with a wrong checksum is served). Nothing here may depend on time, on chance or on what
//! ran before.
//!
//! A checksum stops blind changes at the door, so targets whose bytes carry one can be told, by a bit in the input,
//! to put it right first: see [`input`] for how an input is laid out.
//!
//! Start with [`TARGETS`]; `tests/replay.rs` runs them on the stable compiler, `main.rs` under libFuzzer.

// The unit tests in the files that are included by `#[path]` belong to their own crates.
#![cfg(not(test))]

// Those files find their imports at this crate's root.
extern crate self as axum;
extern crate self as semel_client;
extern crate self as semel_runtime;
extern crate self as semel_troubleshoot;
extern crate self as sqlx;

mod configuration;
pub mod input;
mod log;
mod log_directory;
mod objects;
mod patterns;
mod postgres;
mod record;
mod registry;
mod requests;
mod sasl;
mod schema;
pub mod seeds;
mod sessions;
mod stand_ins;
mod state;
mod user_input;
mod wire;

pub use log::{checkpoints, log_files};
pub use record::{control_record, record_batch, record_walk};
pub use sasl::{jwt, principal_rules, sasl_messages, scram};
pub use stand_ins::variables;
pub use wire::{consumer_protocol, kafka_frame, kafka_response};

// Instrumented code calls into libFuzzer, in the tests and the example too.
#[cfg(feature = "libfuzzer")]
use libfuzzer_sys as _;
use semel_model::Timestamp;
use semel_proto::v1;
use tonic::codegen::http;

use self::{
    stand_ins::{
        Error, GroupPosition, Result, budget, error, explain, failure, identity, import, output, part, rest,
        restore, schemas, telemetry, transport,
    },
    user_input::time,
};

/// A function that runs one parser and asserts its properties. It returns `None` if the parser refuses the input.
pub type Check = fn(&[u8]) -> Option<()>;

/// A fuzz target.
#[derive(Clone, Copy, Debug)]
pub struct Target {
    /// Its name, and that of its folder in `corpus/`.
    pub name: &'static str,
    /// Takes any bytes; panics if the code under it breaks a promise.
    pub run: fn(&[u8]),
}

/// All of them.
pub const TARGETS: [Target; 25] = [
    Target { name: "kafka_frame", run: kafka_frame },
    Target { name: "kafka_response", run: kafka_response },
    Target { name: "consumer_protocol", run: consumer_protocol },
    Target { name: "record_batch", run: record_batch },
    Target { name: "record_walk", run: record_walk },
    Target { name: "control_record", run: control_record },
    Target { name: "log_files", run: log_files },
    Target { name: "checkpoints", run: checkpoints },
    Target { name: "scram", run: scram },
    Target { name: "sasl_messages", run: sasl_messages },
    Target { name: "jwt", run: jwt },
    Target { name: "principal_rules", run: principal_rules },
    Target { name: "avro", run: |data| _ = run_check(schema::AVRO, data) },
    Target { name: "json_schema", run: |data| _ = run_check(schema::JSON, data) },
    Target { name: "protobuf", run: |data| _ = run_check(schema::PROTOBUF, data) },
    Target { name: "patterns", run: |data| _ = run_check(patterns::CHECKS, data) },
    Target { name: "registry", run: |data| _ = run_check(registry::CHECKS, data) },
    Target { name: "postgres", run: |data| _ = run_check(postgres::CHECKS, data) },
    Target { name: "objects", run: |data| _ = run_check(objects::CHECKS, data) },
    Target { name: "state", run: |data| _ = run_check(state::CHECKS, data) },
    Target { name: "log_directory", run: |data| _ = run_check(log_directory::CHECKS, data) },
    Target { name: "requests", run: |data| _ = run_check(requests::CHECKS, data) },
    Target { name: "user_input", run: |data| _ = run_check(user_input::CHECKS, data) },
    Target { name: "sessions", run: |data| _ = run_check(sessions::CHECKS, data) },
    Target { name: "configuration", run: |data| _ = run_check(configuration::CHECKS, data) },
];

/// The targets that have several checks, by name.
pub const CHECKS: [(&str, &[Check]); 13] = [
    ("avro", schema::AVRO),
    ("json_schema", schema::JSON),
    ("protobuf", schema::PROTOBUF),
    ("patterns", patterns::CHECKS),
    ("registry", registry::CHECKS),
    ("postgres", postgres::CHECKS),
    ("objects", objects::CHECKS),
    ("state", state::CHECKS),
    ("log_directory", log_directory::CHECKS),
    ("requests", requests::CHECKS),
    ("user_input", user_input::CHECKS),
    ("sessions", sessions::CHECKS),
    ("configuration", configuration::CHECKS),
];

/// Runs the check that the first byte chooses on the other bytes: `a` is the first check, `b` the second, and so on.
pub fn run_check(checks: &[Check], data: &[u8]) -> Option<()> {
    let (letter, rest) = data.split_first()?;
    checks[usize::from(letter.wrapping_sub(b'a')) % checks.len()](rest)
}
