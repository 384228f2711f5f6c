//! What a broker does for its clients, each operation once. The Kafka and the gRPC API only translate to these.
//!
//! Every operation takes the [`RequestContext`] of whoever asks, and passes it on with what it forwards to coordinators and
//! controllers. Rights, limits, quotas and errors are decided here or below, so they are the same by both protocols. Nothing here knows how
//! a client's request is encoded; what goes to a coordinator is in Kafka's messages because that is how coordinators are asked.
//!
//! Start with [`Operations`], which lists the services. [`authn`] logs clients in, [`schemas`] validates their records, and [`health`]
//! checks the cluster.

mod access;
mod activity;
mod admin;
pub mod authn;
mod auto_reassign;
mod client_metrics;
mod cluster;
mod context;
mod coordinators;
mod diagnostics;
pub mod health;
mod holds;
mod inspection;
mod log_dirs;
mod operations;
mod peers;
mod producer_ids;
mod quotas;
mod rates;
mod records;
pub mod schemas;
mod searches;
mod shares;
mod threads;
mod throttles;

pub use access::Access;
pub use activity::Refused;
pub use admin::{
    Admin,
    cluster::VoterChange,
    configs::Entry,
    queues::QueueChange,
    replicas::{Named, Outcome},
    within,
};
pub use auto_reassign::AutoReassign;
pub use client_metrics::{ClientMetrics, ClientSubscription, Push, Software};
pub use cluster::{Cluster, ids, offline};
pub use context::{Origin, RequestContext};
pub use coordinators::{Coordinators, GroupProtocol};
pub use diagnostics::Diagnostics;
pub use holds::Holds;
pub use inspection::Inspection;
pub use log_dirs::LogDirAdmin;
pub use operations::Operations;
pub use quotas::{Announced, QuotaKind, Quotas};
pub use records::{
    Records, TopicRef,
    fetch::{Fetch, FetchOptions, FetchPosition, Fetched},
    markers::Unreplicated,
    offsets::Deletion,
    produce::{PendingAck, PendingAppend, Produce, Receipt, require_transaction},
    queue_log::QueueLog,
};
pub use searches::Searches;
pub use semel_broker_replicas::{
    Aborted, Acks, AtHoles, Claim, DeferredWakeups, Demands, Duplicate, Ending, Failure, Found, Isolation,
    Position, Protocol, ServedBy, Slice, Splice, appended, storage_failure,
};
pub use shares::{
    Shares, Taken,
    fetch::{SHARE_PARTITIONS_MAX, ShareBounds, ShareFetch, ShareRequest, ShareResult},
};
pub use threads::{CLIENT_THREADS, ClientThreads, ThreadPermit};
