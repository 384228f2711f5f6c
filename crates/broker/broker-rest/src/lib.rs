//! Internal. A broker's HTTP and JSON API: publishing records, and reading them by offset.
//!
//! It decodes requests for [`semel_broker_messaging`], which reaches each partition's leader under the caller's identity. It keeps no
//! state between requests.
//!
//! This crate must never:
//! - ignore a parameter, a JSON field or an idempotency key;
//! - mark an error as retriable if the retry could store a record twice;
//! - serve a web page of another origin.
//!
//! Start with `handler.rs`. `openapi.json` describes the API.

mod batch;
mod cursor;
mod events;
mod handler;
mod headers;
mod listener;
mod login;
mod metrics;
mod parameters;
mod problem;
mod publish;
mod read;
mod record_json;
mod request;
mod response;
mod route;

pub use listener::{Backend, DEFAULT_PORT, RestConfig, RestListener};
pub use metrics::RestMetrics;
