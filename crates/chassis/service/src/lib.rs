//! The released paths of the crates that every Semel server is built on. Semel itself uses those crates directly.

pub use semel_access as access;
#[doc(hidden)]
pub use semel_budget as budget;
pub use semel_config as config;
pub use semel_controller_client as controllers;
pub use semel_http_client as http_client;
pub use semel_identity::{caller, node, tls};
pub use semel_metrics as metrics;
#[doc(hidden)]
pub use semel_runtime::critical;
pub use semel_runtime::{self as runtime, audit, health, recent, shutdown};
pub use semel_telemetry::{self as telemetry, trace_context};
pub use semel_transport::{grpc, http, net};
