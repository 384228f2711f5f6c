//! A broker's HTTP and JSON API: publishing records, reading them by offset, and work queues.
//!
//! It decodes requests for [`semel_broker_messaging`], which reaches each partition's leader under the caller's identity. It keeps no
//! state between requests.
//!
//! This module must never:
//! - ignore a parameter, a JSON field or an idempotency key;
//! - mark an error as retriable if the retry could store a record twice;
//! - serve a web page of another origin that is not listed.
//!
//! Start with `handler.rs`. `openapi.json` describes the API.

mod batch;
mod cors;
mod cursor;
mod event_id;
mod events;
mod feed;
mod handler;
mod headers;
mod json_input;
mod json_pointer;
mod listener;
mod login;
mod metrics;
mod parameters;
mod problem;
mod publish;
mod queues;
mod read;
mod read_options;
mod record_json;
mod request;
mod response;
mod route;
mod webhook;

pub use cors::AllowedOrigin;
pub use listener::{Backend, DEFAULT_PORT, RestConfig, RestListener};
pub use metrics::RestMetrics;
