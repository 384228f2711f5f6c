//! The [`transaction`] and [`group`] coordinators, and the [`runtime`] that hosts their shards. Each coordinator is a program of its own.

pub mod group;
pub mod runtime;
pub mod transaction;
