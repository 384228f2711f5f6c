//! A node's life with the controllers: finding the one that leads, following the metadata, giving signs of life.
//!
//! What a message means is decided by [`semel_metadata::Session`] and by the controller; this only carries.

mod client;
mod history;
mod life;
mod probes;
mod producer_ids;
mod proofs;
mod watcher;

use std::time::Duration;

pub use client::{Client, ControllerClient, Lead, Repeat};
pub use life::{Life, live};
pub use probes::{Prober, probe_peers};
pub use producer_ids::{ProducerIdError, ProducerIds};
pub use proofs::{Proofs, Prover};
pub use watcher::MetadataWatcher;

/// Between two tries to reach a controller.
pub const RECONNECT_PAUSE: Duration = Duration::from_millis(50);
/// How long a controller may take to answer a sign of life, or to begin a stream, before another one is asked.
const ANSWER_WITHIN: Duration = Duration::from_secs(3);
