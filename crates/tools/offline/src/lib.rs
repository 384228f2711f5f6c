//! The commands that write nodes' data directories before a cluster starts: [`import`] of Kafka's, and [`restore`] of a backup.

pub mod import;
pub mod restore;
