//! Producer ids, handed out from blocks that the controller leases to a broker or a transaction coordinator (KIP-730).

use std::{ops::Range, time::Duration};

use futures::future::BoxFuture;
use semel_model::ProducerId;
use semel_proto::{
    internal::v1::{AllocateProducerIdsRequest, AllocateProducerIdsResponse},
    v1::Error,
};
use tokio::{sync::Mutex, time::Instant};

use crate::controller_client::{ControllerClient, Repeat};

/// Why there is no producer id just now. Each is retriable.
#[derive(Debug, thiserror::Error)]
pub enum ProducerIdError {
    /// Others wait for the same block.
    #[error("timed out waiting for a block of producer ids")]
    TimedOut,
    /// The controller gave none.
    #[error("cannot get a block of producer ids")]
    Refused(#[source] Error),
    /// What the controller gave is no block.
    #[error("a block of {count} producer ids starting at {first} is invalid")]
    Malformed {
        /// The first id.
        first: i64,
        /// How many.
        count: i32,
    },
}

/// The ids that this node may still give. Each is given once, ever: a block lost in a crash is never used.
pub struct ProducerIds {
    controller: ControllerClient,
    request: Box<dyn Fn() -> AllocateProducerIdsRequest + Send + Sync>,
    timeout: Duration,
    left: Mutex<Range<i64>>,
}

impl ProducerIds {
    /// `request` names this node when it needs a block. `timeout` bounds each wait for an id, whoever fetches the block.
    pub fn new(
        controller: ControllerClient,
        timeout: Duration,
        request: impl Fn() -> AllocateProducerIdsRequest + Send + Sync + 'static,
    ) -> Self {
        Self { controller, request: Box::new(request), timeout, left: Mutex::new(0..0) }
    }

    /// The next id. Waits for the controller only when the block is used up.
    pub fn next(&self) -> BoxFuture<'_, Result<ProducerId, ProducerIdError>> {
        Box::pin(async move {
            let deadline = Instant::now() + self.timeout;
            // An async mutex: one caller fetches the block, the others wait for it instead of fetching their own.
            let locked = tokio::time::timeout_at(deadline, self.left.lock()).await;
            let mut left = locked.map_err(|_| ProducerIdError::TimedOut)?;
            if left.is_empty() {
                let request = (self.request)();
                // A repeated allocation only wastes a block.
                let block = self
                    .controller
                    .call(deadline.saturating_duration_since(Instant::now()), Repeat::Safe, |mut client| {
                        let request = request.clone();
                        async move { client.allocate_producer_ids(request).await }
                    })
                    .await
                    .map_err(ProducerIdError::Refused)?;
                *left = ids_of(&block)?;
            }
            let id = left.start;
            left.start += 1;
            Ok(ProducerId(id))
        })
    }
}

/// The ids of a block; at least one.
fn ids_of(block: &AllocateProducerIdsResponse) -> Result<Range<i64>, ProducerIdError> {
    let (first, count) = (block.first_producer_id, block.count);
    match first.checked_add(i64::from(count)) {
        Some(end) if first >= 0 && count > 0 => Ok(first..end),
        _ => Err(ProducerIdError::Malformed { first, count }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_real_block_is_taken() {
        let block =
            |first_producer_id, count| ids_of(&AllocateProducerIdsResponse { first_producer_id, count }).ok();
        assert_eq!(block(1000, 3), Some(1000..1003));
        assert_eq!(block(0, 1), Some(0..1));
        for (first, count) in [(0, 0), (5, -1), (-1, 10), (i64::MAX, 1)] {
            assert_eq!(block(first, count), None, "{first} {count}");
        }
    }
}
