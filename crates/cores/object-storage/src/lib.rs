//! What Semel keeps in an object store, without I/O: the older records of [tiered](tier) partitions, and the [cuts](cut) of a backup.

pub mod cut;
pub mod tier;
