//! The integration tests of the broker, linked as one program.

mod fake;
mod lifecycle;
mod transactions;
