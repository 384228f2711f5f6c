//! The integration tests of the controller core, linked as one program.

mod cluster;
mod coordinators;
mod ops;
mod requests;
