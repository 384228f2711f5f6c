//! How many partitions a request may add: to the cluster, and to each broker.

use std::collections::BTreeMap;

use semel_metadata::{ClusterImage, CoordinatorKind, config::broker::SEMEL_BROKER_MAX_REPLICAS};
use semel_model::BrokerId;

use crate::{error::Error, machine::Control, ops::file_settings::setting};

/// What is left to one request.
pub(crate) struct Budget {
    pub(crate) partitions: usize,
    /// Of each broker that this request has given any, with those.
    replicas: BTreeMap<BrokerId, usize>,
}

impl Control {
    pub(crate) fn partition_budget(&self) -> Budget {
        let free = self.config.partitions_max.saturating_sub(self.image.partition_count());
        Budget { partitions: free.min(self.config.partitions_per_request_max), replicas: BTreeMap::new() }
    }
}

impl Budget {
    /// Takes the replicas of a topic's new partitions, which `image` does not have yet. The coordinators' topics always get theirs.
    ///
    /// Errors: [`Error::PolicyViolation`] if a broker would have too many.
    pub(crate) fn place(
        &mut self,
        image: &ClusterImage,
        topic: &str,
        placed: &[Vec<BrokerId>],
    ) -> Result<(), Error> {
        let key = SEMEL_BROKER_MAX_REPLICAS;
        let max = setting(image, key).unwrap_or_else(|| key.default_value()).unsigned_abs() as usize;
        let mut added = self.replicas.clone();
        placed
            .iter()
            .flatten()
            .for_each(|broker| *added.entry(*broker).or_insert_with(|| image.replica_count(*broker)) += 1);
        if CoordinatorKind::of_topic(topic).is_none()
            && let Some(broker) = placed.iter().flatten().find(|broker| added[*broker] > max)
        {
            return Err(Error::PolicyViolation(format!(
                "broker {broker} would have {} replicas, and {} is {max}: raise that, or move replicas to other brokers",
                added[broker],
                key.name()
            )));
        }
        self.replicas = added;
        Ok(())
    }
}
