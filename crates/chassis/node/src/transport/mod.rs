//! Internal to Semel.
//! A node's ports and connections: the gRPC server and channels ([`grpc`]), the HTTP server ([`http`]) and bounded accepting ([`net`]).
//!
//! Invariants:
//! - every listener has a bound on its connections, and no accept error makes it spin or stop;
//! - a server that was told to stop ends within its grace: connections that are still open then are cut;
//! - no gRPC service sees a call before its caller is established, and one that is not known to be public is for nodes;
//! - nothing a client sends creates a metric series: labels come from what the process serves.

pub mod grpc;
pub mod http;
pub mod net;
