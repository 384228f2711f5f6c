//! Checkers of histories: what clients of a real cluster were told, held against what the cluster keeps in the end.
//!
//! They are pure and know nothing of Kafka. Each has tests that plant every anomaly it is there to find.

pub mod append;
pub mod conditional;
pub mod keyed;
pub mod set;
