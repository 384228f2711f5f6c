//! Producer ids in stock, from blocks that the controllers give (KIP-730).

use std::{ops::Range, time::Duration};

use semel_controller_client::{ControllerClient, Repeat};
use semel_metadata::CoordinatorId;
use semel_model::ProducerId;
use semel_proto::{
    internal::v1::{AllocateProducerIdsRequest, AllocateProducerIdsResponse},
    v1::{Error, ErrorCode},
};
use tokio::sync::Mutex;

/// How long a request waits for a new block at the most.
const WITHIN: Duration = Duration::from_secs(5);

/// Each id is given once, ever: what is left when the process ends is never used.
pub(crate) struct ProducerIds {
    controllers: ControllerClient,
    coordinator: CoordinatorId,
    left: Mutex<Range<i64>>,
}

impl ProducerIds {
    pub(crate) fn new(controllers: ControllerClient, coordinator: CoordinatorId) -> Self {
        Self { controllers, coordinator, left: Mutex::new(0..0) }
    }

    /// The next one. Waits for a controller only when the block is used up; others wait for the same block.
    ///
    /// Errors: the controller's, REQUEST_TIMED_OUT if none answered.
    pub(crate) async fn next(&self) -> Result<ProducerId, Error> {
        let mut left = self.left.lock().await;
        if left.is_empty() {
            let request = AllocateProducerIdsRequest {
                coordinator_id: Some(self.coordinator.0.to_vec().into()),
                ..Default::default()
            };
            // A repeated allocation only wastes a block.
            let block = self
                .controllers
                .call(WITHIN, Repeat::Safe, |mut client| {
                    let request = request.clone();
                    async move { client.allocate_producer_ids(request).await }
                })
                .await?;
            *left = ids_of(&block)?;
        }
        let id = left.start;
        left.start += 1;
        Ok(ProducerId(id))
    }
}

fn ids_of(block: &AllocateProducerIdsResponse) -> Result<Range<i64>, Error> {
    let (first, count) = (block.first_producer_id, block.count);
    match first.checked_add(i64::from(count)) {
        Some(end) if first >= 0 && count > 0 => Ok(first..end),
        _ => {
            let text = format!("invalid block of {count} producer ids starting at {first}");
            Err(Error::new(ErrorCode::UnknownServerError, text))
        }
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
        for (first, count) in [(0, 0), (-1, 10), (i64::MAX, 1)] {
            assert_eq!(block(first, count), None, "{first} {count}");
        }
    }
}
