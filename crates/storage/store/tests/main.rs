//! The integration tests of the store, linked as one program.

mod keys;
mod mirrored;
mod replicas;
mod tiered;
