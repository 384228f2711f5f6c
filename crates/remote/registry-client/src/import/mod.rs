//! What `semel schema import` and mirrors share: reading a whole registry, and deciding what another one lacks.

mod plan;
mod snapshot;

pub use plan::{IMPORT, ModeChange, Plan, describe};
pub use snapshot::{Scope, Snapshot, TopicReplay, list_versions, supported};
