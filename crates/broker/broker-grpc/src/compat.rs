//! Released items that the product no longer uses.

use std::sync::Arc;

use futures::FutureExt as _;
use semel_node::transport::grpc::{Grants, admit_messages};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tonic::{body::Body, codegen::http};

/// Lets each message of a call in when the `room` for its length has a permit for each of its bytes; the call's [`Tickets`] have
/// the permits.
///
/// A message of more than `bytes_max` takes no room: the service is to refuse it by its length.
#[deprecated = "a semaphore has no share for each principal"]
pub fn admit(
    mut request: http::Request<Body>,
    room: impl Fn(usize) -> Arc<Semaphore> + Send + 'static,
    bytes_max: usize,
) -> http::Request<Body> {
    let acquire =
        move |length: usize| room(length).acquire_many_owned(length.max(1) as u32).map(Result::ok).boxed();
    let tickets = Tickets(Some(admit_messages(request.body_mut(), bytes_max, acquire)));
    request.extensions_mut().insert(tickets);
    request
}

/// The room that messages of one call take, in their order. Whoever takes a message takes its ticket, and drops it
/// with the message.
#[derive(Clone, Debug, Default)]
pub struct Tickets(Option<Arc<Grants<Option<OwnedSemaphorePermit>>>>);

impl Tickets {
    /// Of the oldest message whose ticket was not taken yet.
    pub fn take(&self) -> Option<OwnedSemaphorePermit> {
        self.0.as_ref()?.take()?
    }
}
