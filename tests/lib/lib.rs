//! The harness under Semel's end-to-end tests: it starts real binaries as processes, speaks to them as a client would,
//! and kills only what it started.
//!
//! It must never link a Semel crate: the point of these tests is that nothing is shared with what they test. The small
//! encoder in [`wire`] is therefore written against Kafka's protocol alone, and it can write what a decent client can't.
//!
//! Invariants: loopback only; every wait has a limit and names what it waited for; every node, folder and port belongs
//! to one test.
//!
//! Start reading at [`node::Dev`], then `e2e/main.rs`. With `SEMEL_TEST_PEER=kafka` the same tests run against Apache
//! Kafka, which is how they are calibrated.

pub mod balancer;
pub mod batch;
pub mod clock;
pub mod cluster;
pub mod dataset;
pub mod disk;
pub mod history;
pub mod http;
pub mod load;
pub mod net;
pub mod node;
pub mod ordeal;
pub mod postgres;
pub mod programs;
pub mod requests;
pub mod rng;
pub mod routed;
pub mod site;
pub mod tools;
pub mod typed;
pub mod wait;
pub mod wire;

/// The last release's documented Rust programs, which `scripts/test doc` runs on today's crates.
#[cfg(doctest)]
#[doc = include_str!("../../.tools/last-release/rust-examples.md")]
struct LastRelease;
