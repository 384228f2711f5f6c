//! How many partitions a request may add: to the cluster, and to each broker.

use std::collections::BTreeMap;

use semel_metadata::{ClusterImage, CoordinatorKind, config::broker::SEMEL_BROKER_MAX_REPLICAS};
use semel_model::BrokerId;

use crate::{error::Error, machine::Control, ops::file_settings::setting};

/// What is left to one request.
pub(crate) struct Budget {
    pub(crate) partitions: usize,
    /// Of each broker; counted only once the cluster has more partitions than one broker may.
    replicas: Option<BTreeMap<BrokerId, usize>>,
}

impl Control {
    pub(crate) fn partition_budget(&self) -> Budget {
        let free = self.config.partitions_max.saturating_sub(self.image.partition_count());
        Budget { partitions: free.min(self.config.partitions_per_request_max), replicas: None }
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
        if self.replicas.is_none() && image.partition_count() + placed.len() <= max {
            return Ok(());
        }
        let before = self.replicas.get_or_insert_with(|| {
            let all = image.topics().flat_map(|topic| topic.iter());
            count(BTreeMap::new(), all.flat_map(|(_, partition)| partition.replicas.iter()))
        });
        let after = count(before.clone(), placed.iter().flatten());
        if CoordinatorKind::of_topic(topic).is_none()
            && let Some(broker) = placed.iter().flatten().find(|broker| after[*broker] > max)
        {
            return Err(Error::PolicyViolation(format!(
                "broker {broker} would have {} replicas, and {} is {max}: raise that, or move replicas to other brokers",
                after[broker],
                key.name()
            )));
        }
        *before = after;
        Ok(())
    }
}

fn count<'a>(
    mut counts: BTreeMap<BrokerId, usize>,
    replicas: impl Iterator<Item = &'a BrokerId>,
) -> BTreeMap<BrokerId, usize> {
    replicas.for_each(|broker| *counts.entry(*broker).or_default() += 1);
    counts
}
