//! The HTTP server of the HTTP API, the schema registry, the console and the metrics port.
//!
//! A `Listener` passes requests to a `Handler`. The handler applies an `OriginPolicy`, reads a `RequestBody`, and reports their errors
//! in its API's format. `docs/reference/http-listeners.md` states the rules.

mod body;
mod client;
mod listener;
mod monitoring;
mod origin;

pub use monitoring::{CONNECTIONS_MAX, GRACE, router, serve};

pub use self::{
    body::{BodyError, RequestBody, charged},
    client::{BASIC_CHALLENGE, Client, LOGIN_REQUIRED},
    listener::{Handler, Limits, Listener},
    origin::{OriginError, OriginPolicy},
};
