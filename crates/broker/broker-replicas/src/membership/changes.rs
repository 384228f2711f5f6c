//! Changes of the metadata that a broker asks for by itself.

use std::time::Duration;

use semel_metadata::tier::{ChangeTiers, TierChange};
use semel_model::{LeaderEpoch, MetadataIndex, TopicPartition};
use semel_node::controller_client::Repeat;
use semel_proto::{
    internal::v1::{AlterConfigsRequest, ChangeTiersRequest, alter_configs_request::Resource},
    v1::{
        Error, ResourceType,
        alter_configs_request::{Change, change::Operation},
    },
};

use crate::membership::Membership;

impl Membership {
    /// Whether each change was accepted, once the metadata here shows it. One that was sent twice may be refused although it counts.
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

    /// Sets a broker setting for the whole cluster, and returns once the metadata here shows it. `Some` is the controller's refusal.
    pub async fn set_cluster_config(
        &self,
        name: &str,
        value: String,
        within: Duration,
    ) -> Result<Option<Error>, Error> {
        let changes = vec![Change { name: name.to_owned(), operation: Operation::Set.into(), value }];
        let resource = Resource { r#type: ResourceType::Broker.into(), changes, ..Resource::default() };
        let request = AlterConfigsRequest { resources: vec![resource], validate_only: false };
        let call = self.controller.call(within, Repeat::Safe, |mut client| {
            let request = request.clone();
            async move { client.alter_configs(request).await }
        });
        let response = call.await?;
        self.metadata.wait_for(MetadataIndex(response.metadata_index), within).await;
        Ok(response.results.into_iter().find_map(|result| result.error))
    }
}
