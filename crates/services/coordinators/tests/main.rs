//! Coordinators against a real controller and a real broker, over gRPC on loopback.

mod node;
mod runtime;
#[path = "../../../cores/rsm/src/shard/testing.rs"]
#[allow(dead_code)] // the scripts beside the code use more of it
mod testing;
mod transaction;
