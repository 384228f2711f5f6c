//! Changes of the cluster itself: its brokers, features and controllers. Carried to the controller.

use std::time::Duration;

use semel_kafka_gateway::{FeatureLevel, FeatureRange};
use semel_kafka_wire::ErrorCode;
use semel_metadata::{
    ClusterImage,
    feature::{
        FEATURES, Feature, GROUP_VERSION, SHARE_VERSION, STREAMS_VERSION, TRANSACTION_VERSION, feature,
    },
};
use semel_model::BrokerId;
use semel_proto::internal::v1 as internal;
use semel_service::controllers::Repeat;

use crate::{failure::Failure, node::Node};

/// A change of who votes on metadata.
pub(crate) type VoterChange = internal::change_voters_request::Change;

/// The kinds of groups that may be turned off.
#[derive(Clone, Copy, Debug)]
pub(crate) enum GroupProtocol {
    /// KIP-848.
    Consumer,
    /// KIP-1071.
    Streams,
    /// KIP-932.
    Share,
}

impl Node {
    /// The features that this broker can do.
    pub(crate) fn supported_features() -> Vec<FeatureRange> {
        let range =
            |one: &Feature| FeatureRange { name: one.name, min: *one.levels.start(), max: *one.levels.end() };
        FEATURES.iter().map(range).collect()
    }

    /// The features that the cluster uses, as clients are told them.
    pub(crate) fn finalized_features(&self, image: &ClusterImage) -> Vec<FeatureLevel> {
        let transaction_version =
            i16::try_from(self.settings.value(semel_metadata::config::broker::SEMEL_TRANSACTION_VERSION))
                .unwrap_or(i16::MAX);
        let used = image.features().filter_map(|(name, level)| Some((feature(name)?.name, level)));
        let told = used.map(|(name, level)| FeatureLevel {
            name,
            // A broker's file may ask for an older protocol than the cluster's.
            level: if name == TRANSACTION_VERSION { level.min(transaction_version) } else { level },
        });
        told.collect()
    }

    /// Whether Kafka clients may have such groups: the cluster must allow it, and for the two that rebalance this broker's file too.
    pub(crate) fn speaks(&self, protocol: GroupProtocol) -> bool {
        let (feature, name) = match protocol {
            GroupProtocol::Consumer => (GROUP_VERSION, Some("consumer")),
            GroupProtocol::Streams => (STREAMS_VERSION, Some("streams")),
            GroupProtocol::Share => (SHARE_VERSION, None),
        };
        let is_listed = |name| self.settings.now().rebalance_protocols.iter().any(|listed| listed == name);
        self.metadata.image().feature(feature) > 0 && name.is_none_or(is_listed)
    }

    /// A broker that was stopped is gone for good.
    ///
    /// Errors: BROKER_ID_NOT_REGISTERED.
    pub(crate) async fn unregister_broker(&self, broker: BrokerId, within: Duration) -> Result<(), Failure> {
        let request = internal::UnregisterBrokerRequest { broker_id: broker.get() };
        let response = self
            .controller
            .call(within, Repeat::OnlyIfNotSent, |mut client| async move {
                client.unregister_broker(request).await
            })
            .await?;
        self.applied(response.metadata_index).await;
        Ok(())
    }

    /// Changes the versions of features that the cluster uses, all or none.
    ///
    /// Errors: INVALID_UPDATE_VERSION, FEATURE_UPDATE_FAILED.
    pub(crate) async fn update_features(
        &self,
        request: internal::UpdateFeaturesRequest,
        within: Duration,
    ) -> Result<(), Failure> {
        let response = self
            .controller
            .call(within, Repeat::Safe, |mut client| {
                let request = request.clone();
                async move { client.update_features(request).await }
            })
            .await?;
        self.applied(response.metadata_index).await;
        match response.results.into_iter().find_map(|result| result.error) {
            Some(error) => Err(error.into()),
            None => Ok(()),
        }
    }

    /// Adds a controller to the voters or removes one; returns when the change is in force.
    ///
    /// Errors: DUPLICATE_VOTER, VOTER_NOT_FOUND, REQUEST_TIMED_OUT.
    pub(crate) async fn change_voters(&self, change: VoterChange, within: Duration) -> Result<(), Failure> {
        /// The controllers give a new voter 30 s to catch up, and then say so.
        const SHORTEST: Duration = Duration::from_secs(40);
        let request = internal::ChangeVotersRequest { change: Some(change) };
        self.controller
            .call(within.max(SHORTEST), Repeat::OnlyIfNotSent, |mut client| {
                let request = request.clone();
                async move { client.change_voters(request).await }
            })
            .await?;
        Ok(())
    }

    /// The quorum as its leader knows it: only that one knows how far the others are.
    ///
    /// Errors: NOT_CONTROLLER if nobody leads that could be reached.
    pub(crate) async fn describe_quorum_by_leader(
        &self,
    ) -> Result<internal::DescribeQuorumResponse, Failure> {
        // The first answer names the leader. It may have changed when that one is asked.
        const ASKED_MAX: usize = 3;
        for _ in 0..ASKED_MAX {
            let described = self.describe_quorum().await?;
            if described.leader_id == described.controller_id && described.leader_id != 0 {
                return Ok(described);
            }
            let leader = described.voters.into_iter().find(|voter| voter.id == described.leader_id);
            match leader {
                Some(leader) => self.controller.learned_leader(leader.grpc_address),
                None => tokio::time::sleep(Duration::from_millis(100)).await,
            }
        }
        Err(Failure::new(ErrorCode::NotController, "there is no active controller"))
    }
}
