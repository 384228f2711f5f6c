//! Changes of the cluster itself: its brokers, features and controllers. Forwarded to the controller.

use std::time::Duration;

use semel_broker_replicas::Failure;
use semel_kafka_wire::ErrorCode;
use semel_metadata::acl::{CLUSTER, Operation};
use semel_model::BrokerId;
use semel_node::controller_client::Repeat;
use semel_proto::internal::v1 as internal;

use super::Admin;
use crate::context::RequestContext;

/// A change of who votes on metadata.
pub type VoterChange = internal::change_voters_request::Change;

impl Admin {
    /// A broker that was stopped is gone for good.
    ///
    /// Errors: BROKER_ID_NOT_REGISTERED.
    pub async fn unregister_broker(
        &self,
        context: &RequestContext,
        broker: BrokerId,
        within: Duration,
    ) -> Result<(), Failure> {
        self.access.require_on_cluster(context, Operation::Alter)?;
        let request = internal::UnregisterBrokerRequest { broker_id: broker.get() };
        let response = self
            .forward(context, within, Repeat::OnlyIfNotSent, &request, |mut client, request| async move {
                client.unregister_broker(request).await
            })
            .await?;
        context.audit("unregister_broker", format_args!("broker {broker}"));
        self.applied(response.metadata_index).await;
        Ok(())
    }

    /// Changes the versions of features that the cluster uses, all or none.
    ///
    /// Errors: INVALID_UPDATE_VERSION, FEATURE_UPDATE_FAILED.
    pub async fn update_features(
        &self,
        context: &RequestContext,
        request: internal::UpdateFeaturesRequest,
        within: Duration,
    ) -> Result<(), Failure> {
        self.access.require_on_cluster(context, Operation::Alter)?;
        let response = self
            .forward(context, within, Repeat::Safe, &request, |mut client, request| async move {
                client.update_features(request).await
            })
            .await?;
        self.applied(response.metadata_index).await;
        match refusal(response.results.into_iter().filter_map(|result| result.error.map(Failure::from))) {
            Some(failure) => Err(failure),
            None => {
                for feature in request.features.iter().filter(|_| !request.validate_only) {
                    context.audit(
                        "update_feature",
                        format_args!("{:?} to level {}", feature.name, feature.level),
                    );
                }
                Ok(())
            }
        }
    }

    /// Adds a controller to the voters or removes one; returns when the change is in force.
    ///
    /// Errors: DUPLICATE_VOTER, VOTER_NOT_FOUND, REQUEST_TIMED_OUT.
    pub async fn change_voters(
        &self,
        context: &RequestContext,
        change: VoterChange,
        within: Duration,
    ) -> Result<(), Failure> {
        /// The controllers give a new voter 30 s to catch up, and then say so.
        const SHORTEST: Duration = Duration::from_secs(40);
        // A voter is sent the metadata, with users' keys, and the nodes' proof.
        self.access.of(context).require_always(Operation::Alter, CLUSTER)?;
        let request = internal::ChangeVotersRequest { change: Some(change.clone()) };
        self.forward(
            context,
            within.max(SHORTEST),
            Repeat::OnlyIfNotSent,
            &request,
            |mut client, request| async move { client.change_voters(request).await },
        )
        .await?;
        context.audit("change_voters", format_args!("{change:?}"));
        Ok(())
    }

    /// The quorum as any controller knows it.
    pub async fn describe_quorum(
        &self,
        context: &RequestContext,
    ) -> Result<internal::DescribeQuorumResponse, Failure> {
        self.access.require_on_cluster(context, Operation::Describe)?;
        let _permit = self.forwarded.of(context).acquire(1).await;
        // Every gRPC client waits for this when it connects, and the controllers have been silent for a whole session.
        let within = Duration::from_secs(if self.membership.has_session() { 5 } else { 2 });
        let response = self
            .membership
            .controller
            .ask(within, |mut client| async move {
                let request = internal::DescribeQuorumRequest {};
                client.describe_quorum(super::forwarded::request(request, &context.forwarded())).await
            })
            .await?;
        Ok(response)
    }

    /// The quorum as its leader knows it: only that one knows how far the others are.
    ///
    /// Errors: NOT_CONTROLLER if nobody leads that could be reached.
    pub async fn describe_quorum_by_leader(
        &self,
        context: &RequestContext,
    ) -> Result<internal::DescribeQuorumResponse, Failure> {
        // The first answer names the leader. It may have changed when that one is asked.
        const ASKED_MAX: usize = 3;
        for _ in 0..ASKED_MAX {
            let described = self.describe_quorum(context).await?;
            if described.leader_id == described.controller_id && described.leader_id != 0 {
                return Ok(described);
            }
            let leader = described.voters.into_iter().find(|voter| voter.id == described.leader_id);
            match leader {
                Some(leader) => self.membership.controller.learned_leader(leader.grpc_address),
                None => tokio::time::sleep(Duration::from_millis(100)).await,
            }
        }
        Err(Failure::new(ErrorCode::NotController, "there is no active controller"))
    }
}

/// One failure that names each cause. A feature that failed only because another was refused is none.
fn refusal(failures: impl Iterator<Item = Failure>) -> Option<Failure> {
    /// A request may name any number of features that do not exist.
    const CAUSES_MAX: usize = 8;
    let (consequences, causes): (Vec<_>, Vec<_>) =
        failures.partition(|failure| failure.code == ErrorCode::FeatureUpdateFailed);
    let all = causes.into_iter().take(CAUSES_MAX).reduce(|mut all, next| {
        if !all.message.contains(&next.message) {
            all.message = format!("{}; {}", all.message, next.message);
        }
        all
    });
    all.or_else(|| consequences.into_iter().next())
}
