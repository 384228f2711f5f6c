//! A broker can't serve replicas that it has, because their log failed, or it can again.
//!
//! A log that is opened again after a failure may lack what was not on stable storage, and followers may have that. Were
//! it to lead on in the same leader epoch, it would write other records at those offsets and nobody could tell them
//! apart. So a replica that is given up stops leading at once, also the only one, and leads again by an election alone.

use semel_metadata::Record;
use semel_model::{BrokerEpoch, BrokerId, MetadataIndex, TopicPartition};
use semel_rsm::{Ctx, Outcome};

use crate::{
    election::{Draft, can_spare, settle_one},
    error::Error,
    machine::{Changes, Control, Reply},
};

/// Replicas of one broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GiveUpReplicas {
    /// Whose.
    pub broker: BrokerId,
    /// In which life.
    pub epoch: BrokerEpoch,
    /// It can't serve these. What it doesn't have is passed over.
    pub partitions: Vec<TopicPartition>,
    /// It gave these up and can serve them again.
    pub returned: Vec<TopicPartition>,
    /// Its disk has stalled: each is given up only if enough others are in sync. That is decided here, as all replicas may say so
    /// at once.
    pub stalled: Vec<TopicPartition>,
}

/// It is so.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GivenUpReplicas {
    /// A node that has applied this has the changes.
    pub index: MetadataIndex,
}

impl Control {
    /// Errors: [`Error::StaleBrokerEpoch`].
    pub(crate) fn give_up_replicas(
        &self,
        ctx: &Ctx,
        request: &GiveUpReplicas,
    ) -> Result<Outcome<Self>, Error> {
        let broker = request.broker;
        self.live_broker(broker, request.epoch)?;
        let mut changes = Changes::on(self, ctx);
        let stalled: Vec<_> =
            request.stalled.iter().filter(|id| can_spare(changes.image(), **id, broker)).collect();
        let given_up = request.partitions.iter().chain(stalled).map(|id| (*id, true));
        for (id, offline) in given_up.chain(request.returned.iter().map(|id| (*id, false))) {
            let Some(current) = changes.image().partition(id).cloned() else { continue };
            if !current.replicas.contains(&broker) || changes.image().is_offline(id, broker) == offline {
                continue;
            }
            changes.push(Record::ReplicaOffline { partition: id, broker, offline });
            settle_one(&mut changes, id, Draft { lost: offline.then_some(broker), ..Draft::of(current) });
        }
        let index = changes.index();
        Ok(changes.finish(false, Reply::GivenUpReplicas(GivenUpReplicas { index })))
    }
}
