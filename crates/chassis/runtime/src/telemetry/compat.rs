//! Released items that the product no longer uses.

use crate::{budget::Principal, telemetry::MetricRelay};

impl MetricRelay {
    /// Queues what [`relabel`](super::relabel) has made, without waiting. Returns false if the queue is full.
    #[must_use]
    pub fn offer(&self, request: Vec<u8>) -> bool {
        self.offer_as(Principal::Node, request)
    }
}
