//! The memory that the produce requests of one call were admitted with.

use std::{collections::VecDeque, sync::Arc};

use parking_lot::Mutex;
use tokio::sync::OwnedSemaphorePermit;

/// The room that messages of one call take, in their order. Whoever takes a message takes its ticket, and drops it
/// with the message.
#[derive(Clone, Debug, Default)]
pub struct Tickets(Arc<Mutex<VecDeque<OwnedSemaphorePermit>>>);

impl Tickets {
    /// For the next message.
    pub(crate) fn push(&self, ticket: OwnedSemaphorePermit) {
        self.0.lock().push_back(ticket);
    }

    /// Of the oldest message whose ticket was not taken yet.
    pub fn take(&self) -> Option<OwnedSemaphorePermit> {
        self.0.lock().pop_front()
    }
}
