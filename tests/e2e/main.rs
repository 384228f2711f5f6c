//! End to end: real binaries, clients that no one here wrote, real signals.
//!
//! One binary, so that a change links once; the test runner gives each test its process and runs several at a time
//! (`.config/nextest.toml`). `SEMEL_TEST_PEER=kafka` runs the same tests on Apache Kafka, which tells a wrong test from
//! a wrong Semel.

mod acls;
mod bad_input;
mod bank;
mod both_protocols;
mod budgets;
mod cli;
mod cli_input;
mod cli_security;
mod clients;
mod cluster;
mod cluster_settings;
mod configuration;
mod console;
mod console_pages;
mod consumers;
mod coordinators;
mod damage;
mod dashboards;
mod databases;
mod dataset;
mod dead_letters;
mod deletions;
mod disks;
mod dump_log;
mod duties;
mod examples;
mod explain;
mod failover;
mod fetch_sessions;
mod group_protocol;
mod groups;
mod health;
mod histories;
mod import;
mod java_eos;
mod journal;
mod kill;
mod lifecycle;
mod listeners;
mod log_dirs;
mod logins;
mod lost_metadata;
mod manual;
mod nodes;
mod oidc;
mod power;
mod protocol;
mod quotas;
mod reassignment;
mod records;
mod replication;
mod restore;
mod rights;
mod rot;
mod security;
mod settings;
mod shard_leaders;
mod shares;
mod suites;
mod transactions;
mod versions;
