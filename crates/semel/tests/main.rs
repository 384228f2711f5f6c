//! The integration tests of the programs, linked as one program.

mod broker;
mod controller;
