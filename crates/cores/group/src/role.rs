//! What hosts of shards need to know of groups.

use std::sync::Arc;

use semel_metadata::{Change, ClusterImage, CoordinatorKind, config::Derived};
use semel_model::PartitionIndex;
use semel_rsm::shard::{Answer, CallError, Role};

use crate::{
    config::Config,
    error::Error,
    machine::{Group, Reply, Request, Timer, Wait},
};

/// Groups, to be hosted.
#[derive(Clone, Debug)]
pub struct GroupRole {
    config: Arc<Config>,
    derived: Option<Derived<Config>>,
}

impl GroupRole {
    /// With the same settings for all shards.
    #[must_use]
    pub fn new(config: Config) -> Self {
        Self { config: Arc::new(config), derived: None }
    }

    /// A shard's answer as its client gets it: a refusal is one whether or not the shard stored something for it.
    pub fn outcome(answer: Answer<Self>) -> Answer<Self> {
        match answer {
            Ok(Reply::Refused(error)) => Err(CallError::Refused(error)),
            answer => answer,
        }
    }

    /// With settings that follow the cluster's. Errors: a sentence, if those of the own file disagree.
    pub fn following(derived: Derived<Config>) -> Result<Self, String> {
        Ok(Self { config: Arc::new(derived.of(&ClusterImage::new())?), derived: Some(derived) })
    }

    /// The settings in this cluster, if they follow it.
    fn config_in(&self, image: &ClusterImage) -> Option<Arc<Config>> {
        let config = self.derived.as_ref()?.as_far_as_possible(image)?;
        let shards = image.topic_by_name(Self::KIND.topic()).into_iter().flat_map(|topic| topic.iter());
        let unclean_election = shards.filter_map(|(id, _)| image.recovery(id)?.forced_at).max();
        Some(Arc::new(Config { unclean_election, ..config }))
    }
}

impl Role for GroupRole {
    type Machine = Group;

    const KIND: CoordinatorKind = CoordinatorKind::Group;

    fn empty(&self, _shard: PartitionIndex) -> Group {
        Group::new(self.config.clone())
    }

    fn activated(&self, image: &ClusterImage) -> Request {
        let activated = Request::Activated(image.clone().into());
        match self.config_in(image) {
            Some(config) => Request::Configured(config, activated.into()),
            None => activated,
        }
    }

    fn fired(&self, timer: Timer) -> Request {
        Request::Fired(timer)
    }

    fn metadata(&self, image: &ClusterImage, changes: &[Change]) -> Option<Request> {
        if let Some(config) =
            changes.contains(&Change::ClusterConfigs).then(|| self.config_in(image)).flatten()
        {
            return Some(Request::Configured(config, Request::Metadata(image.clone().into()).into()));
        }
        // Groups read topics and their partitions; who leads them is no concern of theirs.
        let concerns_groups = changes.iter().any(|change| match change {
            Change::TopicCreated(_)
            | Change::TopicRemoved { .. }
            | Change::TopicPurged { .. }
            | Change::Partition(_)
            | Change::GroupConfigs => true,
            Change::ClusterCreated
            | Change::Broker(_)
            | Change::BrokerRemoved(_)
            | Change::TopicConfigs(_)
            | Change::BrokerConfigs(_)
            | Change::ClusterConfigs
            | Change::ProducerIds
            | Change::Coordinator(_)
            | Change::CoordinatorLeft(_)
            | Change::ShardLease(_) => false,
        });
        concerns_groups.then(|| Request::Metadata(image.clone().into()))
    }

    fn abandoned(&self, wait: Wait) -> Option<Request> {
        Some(Request::Abandoned(wait))
    }

    fn needs_proof(&self, answer: &Result<Reply, CallError<Error>>) -> bool {
        match answer {
            // Who starts from old offsets reads records twice, and a member that is told that it was fenced gives up its work.
            Ok(Reply::Fetched(_) | Reply::Refused(_)) | Err(CallError::Refused(_)) => true,
            // A member that is told that all is well learns of a change by its next heartbeat.
            Ok(_) | Err(CallError::Unavailable(_)) => false,
        }
    }
}
