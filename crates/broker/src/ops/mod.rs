//! What this broker does for a client, whichever door the request came in by.

pub(crate) mod cluster;
pub(crate) mod configs;
pub(crate) mod confirm;
pub(crate) mod offsets;
pub(crate) mod replicas;
pub(crate) mod topics;
mod trash;
pub(crate) mod visible;
