//! What the command line and the console both offer when work is stuck: [`explain`] finds the cause, and [`dlq`] replays dead letters.

pub mod dlq;
pub mod explain;
