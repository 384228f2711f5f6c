//! Access control lists with the semantics of Kafka's `StandardAuthorizer`, and the one function that decides by them.
//!
//! This module must never know what a request is: it is asked about a principal, an operation and a resource.
//!
//! Invariants:
//! - a super user is allowed everything; for everybody else any DENY that applies wins;
//! - an ALLOW may imply DESCRIBE or DESCRIBE_CONFIGS, and a DENY implies nothing;
//! - a decision looks at the ACLs of the resource's own patterns only, however many there are.
//!
//! Start with [`Acls::decide`].

mod binding;
mod decide;
mod filter;
mod kinds;
mod set;

pub use binding::{ANY, Acl, CLUSTER, Entry, InvalidAcl, Pattern, Resource, USER, VoidAcl};
pub use decide::{Decision, Policy, Subject};
pub use filter::{Filter, PatternFilter};
pub use kinds::{Operation, PatternType, Permission, ResourceType};
pub use set::Acls;
