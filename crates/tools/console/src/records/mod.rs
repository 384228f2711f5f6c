//! A topic's records, each marked as committed, aborted or open.
//!
//! [`scan`] reads one partition, [`outcomes`] finds out how its transactions ended, and [`select`] decodes and filters what was read.
//! [`browse`], [`search`], [`follow`] and [`export`] are the four uses of a scan.

mod backward;
pub(crate) mod browse;
mod cursor;
pub(crate) mod export;
mod field;
mod filter;
pub(crate) mod follow;
mod json;
mod outcomes;
pub(crate) mod position;
pub(crate) mod produce;
pub(crate) mod record;
mod scan;
pub(crate) mod search;
mod select;
mod stream;
