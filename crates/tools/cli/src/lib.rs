//! Semel's command line over gRPC: topics, producing, consuming, schemas, dead letters, databases, groups, transactions, ACLs, the cluster.
//!
//! This crate reads arguments, calls [`semel_client`] and prints. It must never decide anything about the protocol,
//! and never print anything but the asked-for data on standard output: progress, summaries and errors go to
//! standard error.
//!
//! Invariants:
//! - exit code 0: all that was asked for was done; 1: it was not, and standard error says why and what to do next;
//!   2: the command itself makes no sense;
//! - text is for people (aligned, sizes and times rounded), JSON for programs (exact, stable names);
//! - a reader that goes away (`| head`) ends the command quietly;
//! - text from clients cannot begin a line or move the cursor: tables and errors escape it, messages use `Io::tell_line`.
//!
//! Start with [`Command`] and [`run`]; each subcommand has its file. The binary joins these subcommands to its own with
//! `#[command(flatten)]`, and calls [`parse`].

mod acl;
mod advice;
mod apply;
mod auto_reassign;
mod balance;
mod bench;
mod certificate;
mod cluster;
mod command;
mod completion;
mod config;
mod confirm;
mod consent;
mod consume;
mod copy;
mod database;
mod denial;
mod dlq;
mod drained;
mod dry_run;
mod election;
mod examples;
mod explain;
mod failure;
mod flags;
mod format;
mod global;
mod group;
mod habits;
mod health;
mod input;
mod interrupt;
mod json;
mod kafka_port;
mod lines;
mod login;
mod lookup;
mod losses;
mod mirror;
mod moves;
mod open_transactions;
mod output;
mod parse;
mod part;
mod position;
mod produce;
mod profile;
mod queue;
mod quota;
mod reassign;
mod registry;
mod registry_flags;
mod reset;
mod run;
mod scale;
mod schema;
mod setting_warnings;
mod startup;
mod throttle;
mod tiering;
mod time;
mod topic;
mod trash;
mod txn;
mod upgrade;
mod user;
mod wait;
mod watch;

#[cfg(test)]
mod tests;

pub use command::Command;
pub use consent::Yes;
pub use flags::seconds;
pub use global::{DEFAULT_SERVER, Global, Output};
pub use login::shadowed_node_secret_file;
pub use parse::{Invocation, parse, refine};
pub use run::{ask, connect, endpoints, run};
pub use time::parse_time;
