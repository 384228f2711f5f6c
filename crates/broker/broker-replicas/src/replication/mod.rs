//! Replication between brokers: what leaders send (`feed`), what followers do with it (`follow`), and who counts as in
//! sync (`isr`). What this broker has and can't serve, it gives up (`given_up`).
//! Replicas that are being filled can be held back (`throttle`).
//!
//! An append is on its way to every follower as soon as it is in the leader's log; a follower tells where it is when that
//! changed what counts as kept. Both learn which partitions moved from their inbox, without looking at all of them.
//!
//! It knows nothing of clients. Start with [`Leader`] and [`Fetchers`].

mod feed;
mod follow;
mod given_up;
mod isr;
mod leader;
mod log_reports;
mod throttle;
mod uncopied;

pub use feed::Replication;
pub use follow::Fetchers;
pub use given_up::report_offline_replicas;
pub use leader::Leader;
pub use uncopied::Uncopied;
