//! A leader changes who is in sync: compare-and-set on the leader and partition epochs (KIP-497).

use semel_metadata::Partition;
use semel_model::{BrokerEpoch, BrokerId, LeaderEpoch, MetadataIndex, PartitionEpoch, TopicPartition};
use semel_rsm::{Ctx, Outcome};

use crate::{
    election::{Draft, is_eligible, settle_one},
    error::Error,
    machine::{Changes, Control, Reply},
    ops::{find_partition, repeated},
};

/// Partitions of one leader to change: each succeeds or fails on its own.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AlterPartition {
    /// The leader.
    pub broker: BrokerId,
    /// In which life.
    pub epoch: BrokerEpoch,
    /// Which, and how.
    pub partitions: Vec<IsrChange>,
}

/// The ISR a leader wants, and what it believes the partition's state is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IsrChange {
    /// Which.
    pub partition: TopicPartition,
    /// What the leader believes.
    pub leader_epoch: LeaderEpoch,
    /// What the leader believes.
    pub partition_epoch: PartitionEpoch,
    /// The leader among them, each with the life in which it was in sync; [`BrokerEpoch::NONE`] if that is not known.
    pub new_isr: Vec<(BrokerId, BrokerEpoch)>,
}

/// What became of each partition, in the order asked. Also the answer to other operations on partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AlteredPartitions {
    /// By partition.
    pub results: Vec<(TopicPartition, Result<(), Error>)>,
    /// A node that has applied this has the changes.
    pub index: MetadataIndex,
}

impl Control {
    /// Errors: [`Error::StaleBrokerEpoch`].
    pub(crate) fn alter_partition(
        &self,
        ctx: &Ctx,
        request: &AlterPartition,
    ) -> Result<Outcome<Self>, Error> {
        self.live_broker(request.broker, request.epoch)?;
        let mut changes = Changes::on(self, ctx);
        let mut results = Vec::with_capacity(request.partitions.len());
        for change in &request.partitions {
            results.push((change.partition, alter(&mut changes, request.broker, change)));
        }
        let index = changes.index();
        let reply = Reply::AlteredPartitions(AlteredPartitions { results, index });
        Ok(changes.finish(false, reply))
    }
}

fn alter(changes: &mut Changes<'_>, from: BrokerId, change: &IsrChange) -> Result<(), Error> {
    let id = change.partition;
    let image = changes.image();
    let (_, current) = find_partition(image, id)?;
    check_epochs(change, current)?;
    if current.leader != Some(from) {
        return Err(Error::InvalidRequest(format!("broker {from} does not lead partition {id}")));
    }
    let new_isr: Vec<BrokerId> = change.new_isr.iter().map(|(broker, _)| *broker).collect();
    if let Some(broker) = repeated(new_isr.iter()) {
        return Err(Error::InvalidRequest(format!("the ISR of {id} lists broker {broker} twice")));
    }
    if !new_isr.contains(&from) {
        return Err(Error::InvalidRequest(format!(
            "the ISR of {id} does not include its leader, broker {from}"
        )));
    }
    if let Some(broker) = new_isr.iter().find(|broker| !current.replicas.contains(broker)) {
        return Err(Error::InvalidRequest(format!(
            "the ISR of {id} lists broker {broker}, which is not a replica"
        )));
    }
    // Who is in it already is not asked: a leader that is about to stop goes on until another leads.
    let joining = || change.new_isr.iter().filter(|(broker, _)| !current.isr.contains(broker));
    if let Some((broker, _)) = joining().find(|(broker, _)| !is_eligible(image, *broker)) {
        return Err(Error::IneligibleReplica(format!(
            "broker {broker} is fenced or stopping and cannot join the ISR of {id}"
        )));
    }
    if let Some((broker, _)) = joining().find(|(broker, _)| image.is_offline(id, *broker)) {
        return Err(Error::IneligibleReplica(format!("broker {broker} has an offline replica of {id}")));
    }
    if let Some((broker, _)) = joining().find(|(broker, _)| image.is_kept_out_of_isr(id, *broker)) {
        return Err(Error::IneligibleReplica(format!(
            "broker {broker} is isolated, and the ISR of {id} does not need it"
        )));
    }
    // One that has restarted since it was in sync may have lost what it had (KIP-903).
    let is_of_now = |broker: &BrokerId, epoch: &BrokerEpoch| {
        *epoch == BrokerEpoch::NONE || image.broker(*broker).is_some_and(|known| known.epoch == *epoch)
    };
    if let Some((broker, epoch)) = joining().find(|(broker, epoch)| !is_of_now(broker, epoch)) {
        return Err(Error::IneligibleReplica(format!(
            "broker {broker} was in sync with {id} under broker epoch {epoch}, which is stale"
        )));
    }
    if current.isr[..] == new_isr[..] {
        return Ok(());
    }
    let state = Partition { isr: new_isr.into(), ..current.clone() };
    settle_one(changes, id, Draft::of(state));
    Ok(())
}

fn check_epochs(change: &IsrChange, current: &Partition) -> Result<(), Error> {
    let id = change.partition;
    if change.leader_epoch < current.leader_epoch {
        return Err(Error::FencedLeaderEpoch(format!(
            "leader epoch {} of {id} is stale; the current epoch is {}",
            change.leader_epoch, current.leader_epoch
        )));
    }
    if change.partition_epoch < current.partition_epoch {
        return Err(Error::InvalidUpdateVersion(format!(
            "partition epoch {} of {id} is stale; the current epoch is {}",
            change.partition_epoch, current.partition_epoch
        )));
    }
    if change.leader_epoch > current.leader_epoch || change.partition_epoch > current.partition_epoch {
        // The broker has seen what this controller has not: another leads by now.
        return Err(Error::NotController(format!("broker is ahead of this controller on {id}")));
    }
    Ok(())
}
