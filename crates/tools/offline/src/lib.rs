//! The commands that write nodes' files before a cluster starts: [`setup`] of a new one, [`import`] of Kafka's data, and [`restore`] of a
//! backup.

pub mod import;
pub mod restore;
pub mod setup;
