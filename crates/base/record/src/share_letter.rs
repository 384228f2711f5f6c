//! The headers of a share group's dead letter (KIP-1191), in the order in which they end its headers. Numbers are decimal text.

/// What all their names begin with.
pub const PREFIX: &str = "__dlq.errors.";
/// The record's topic.
pub const TOPIC: &str = "__dlq.errors.topic";
/// Its partition.
pub const PARTITION: &str = "__dlq.errors.partition";
/// Its offset.
pub const OFFSET: &str = "__dlq.errors.offset";
/// The share group.
pub const GROUP: &str = "__dlq.errors.group";
/// How often the record was delivered.
pub const DELIVERY_COUNT: &str = "__dlq.errors.delivery.count";
/// Why it was given up.
pub const MESSAGE: &str = "__dlq.errors.message";
