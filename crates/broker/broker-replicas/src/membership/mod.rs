//! A broker's membership of the cluster: its registration and heartbeats, its copy of the metadata, and the settings in force.
//!
//! The lowest of the broker's layers. It knows nothing of logs or of clients' requests, and decides nothing: what a message of the
//! controllers means is [`semel_metadata::Session`]'s to say. Start with [`Membership`].

mod changes;
mod controller_clock;
mod heartbeats;
mod last_heartbeat;
mod member;
mod metadata_cache;
mod registration;
mod settings;

pub use member::Membership;
pub use metadata_cache::MetadataCache;
pub use registration::{Identity, NotRegistered, Registration};
pub use settings::{BrokerSettings, LiveSettings};
