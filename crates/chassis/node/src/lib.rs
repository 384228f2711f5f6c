//! What makes a process a node of a cluster: its configuration and credentials, its listeners and channels, the check of its callers,
//! and its client of the controllers.

pub mod access;
pub mod config;
pub mod controller_client;
pub mod identity;
pub mod transport;
