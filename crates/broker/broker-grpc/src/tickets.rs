//! The memory that the produce requests of one call were admitted with.

use std::sync::Arc;

use semel_transport::grpc::Grants;
use tokio::sync::OwnedSemaphorePermit;

/// The room that messages of one call take, in their order. Whoever takes a message takes its ticket, and drops it
/// with the message.
#[derive(Clone, Debug, Default)]
pub struct Tickets(pub(crate) Option<Arc<Grants<Option<OwnedSemaphorePermit>>>>);

impl Tickets {
    /// Of the oldest message whose ticket was not taken yet.
    pub fn take(&self) -> Option<OwnedSemaphorePermit> {
        self.0.as_ref()?.take()?
    }
}
