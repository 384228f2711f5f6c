//! Schemas: the registry, validation in the broker, and the tools that read and write such records.

mod avro;
mod broker;
mod cli;
mod clients;
mod console;
mod harness;
mod protobuf;
mod security;
mod service;

pub(crate) use harness::{Registry, dev};
