//! The effect of every setting, at its edge values too: behaviour that differs by the value, never what DescribeConfigs reports.
//!
//! [`coverage`] names the tests of each setting, and fails for a setting without one. Tests on one node also run on Apache Kafka
//! (`scripts/test peer`) unless their names begin with `semel_`. Ages come from old timestamps, and times are asserted as lower
//! bounds, which hold on a loaded machine.

mod assignments;
mod cases;
mod classic_groups;
mod compaction;
mod connections;
mod coverage;
mod durability;
mod heartbeat_groups;
mod identity;
mod intervals;
pub(crate) mod members;
mod membership;
pub(crate) mod node;
mod records;
mod replication;
mod retention;
mod segments;
mod share_groups;
mod tiering;
mod topics;
mod transactions;
mod warnings;
