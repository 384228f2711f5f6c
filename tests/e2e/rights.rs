//! Authorization, seen from outside: every Kafka request and every gRPC call with its rights, and without each of them.
//!
//! The expectations are in `rights/kafka.txt`, of which Apache Kafka is the judge (`scripts/test peer rights::`), and `rights/grpc.txt`.

pub(crate) mod calls;
mod dead_letters;
pub(crate) mod fixture;
pub(crate) mod grpc;
mod kafka;
mod log_mode;
pub(crate) mod login;
mod policy;
mod replays;
mod requests;
mod revocation;
pub(crate) mod secured;
mod table;
