//! Asking the controller to change the pointers of tiered partitions.

use std::time::Duration;

use semel_controller_client::Repeat;
use semel_metadata::tier::{ChangeTiers, TierChange};
use semel_model::{LeaderEpoch, MetadataIndex, TopicPartition};
use semel_proto::{internal::v1::ChangeTiersRequest, v1::Error};

use crate::Membership;

impl Membership {
    /// Whether each change was accepted, once the metadata here shows it. One that was sent twice may be refused although it counts.
    #[doc(hidden)]
    pub async fn change_tiers(
        &self,
        changes: Vec<(TopicPartition, LeaderEpoch, TierChange)>,
        within: Duration,
    ) -> Result<Vec<bool>, Error> {
        let request = ChangeTiersRequest::from(ChangeTiers { broker: self.id, changes });
        let call = self.controller.call(within, Repeat::Safe, |mut client| {
            let request = request.clone();
            async move { client.change_tiers(request).await }
        });
        let response = call.await?;
        self.metadata.wait_for(MetadataIndex(response.metadata_index), within).await;
        Ok(response.accepted)
    }
}
