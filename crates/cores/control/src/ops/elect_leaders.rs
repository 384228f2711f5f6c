//! Leaderships move because somebody asks for it (KIP-460), or back to the preferred replicas by themselves.

use std::collections::BTreeMap;

use semel_metadata::{ClusterImage, Partition, recovery::assess};
use semel_model::{BrokerId, TopicPartition};
use semel_rsm::{Ctx, Outcome};

use crate::{
    election::{Draft, Election, is_eligible, overrule_objections, settle_one},
    error::Error,
    machine::{Changes, Control, Reply},
    ops::{alter_partition::AlteredPartitions, find_partition},
};

/// Partitions whose leaders are to be elected: each succeeds or fails on its own.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ElectLeaders {
    /// Empty: every partition, of which those that need no election are not answered.
    pub partitions: Vec<TopicPartition>,
    /// Where nobody leads, the most complete replica that lives shall, and followers that object to their leader are overruled: records
    /// may be lost. Else the preferred replica shall lead.
    pub unclean: bool,
}

/// Asked by the leader of itself, now and then: leaderships go back to the preferred replicas
/// (`auto.leader.rebalance.enable`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BalanceLeaders;

/// The most leaderships that move by one [`BalanceLeaders`], as in Kafka: clients feel each of them.
pub(crate) const BALANCED_MAX: usize = 1000;

impl Control {
    pub(crate) fn elect_leaders(&self, ctx: &Ctx, request: &ElectLeaders) -> Outcome<Self> {
        let mut changes = Changes::on(self, ctx);
        let election = if request.unclean { Election::Unclean } else { Election::Preferred };
        let mut results = Vec::new();
        if request.partitions.is_empty() {
            let needed = self.image.topics().flat_map(|topic| topic.iter());
            for (id, _) in
                needed.filter(|(id, one)| needs(one, election) || is_contested(&self.image, *id, election))
            {
                results.push((id, elect(&mut changes, id, election)));
            }
        } else {
            for id in &request.partitions {
                results.push((*id, elect(&mut changes, *id, election)));
            }
        }
        let index = changes.index();
        changes.finish(false, Reply::AlteredPartitions(AlteredPartitions { results, index }))
    }

    /// Moves the leaderships of each broker that leads too few of those that prefer it.
    pub(crate) fn balance_leaders(&self, ctx: &Ctx) -> Outcome<Self> {
        let mut changes = Changes::on(self, ctx);
        for id in imbalanced(&self.image, self.config.leader_imbalance_percentage) {
            let Some(current) = self.image.partition(id) else { continue };
            let draft = Draft { election: Election::Preferred, ..Draft::of(current.clone()) };
            settle_one(&mut changes, id, draft);
        }
        changes.finish(false, Reply::Done)
    }
}

/// Partitions that another than the preferred replica leads, though that one could: of brokers for which these are more
/// than `percentage` of all that prefer it. At most [`BALANCED_MAX`].
pub(crate) fn imbalanced(image: &ClusterImage, percentage: u32) -> Vec<TopicPartition> {
    let mut of_broker: BTreeMap<BrokerId, (usize, Vec<TopicPartition>)> = BTreeMap::new();
    for (id, partition) in image.topics().flat_map(|topic| topic.iter()) {
        let Some(preferred) = partition.replicas.first() else { continue };
        let (count, elsewhere) = of_broker.entry(*preferred).or_default();
        *count += 1;
        if partition.leader != Some(*preferred) && partition.isr.contains(preferred) {
            elsewhere.push(id);
        }
    }
    let is_due = |broker: &BrokerId, count: usize, elsewhere: usize| {
        is_eligible(image, *broker)
            && !image.is_isolated(*broker)
            && elsewhere * 100 > count * percentage as usize
    };
    let due = of_broker.into_iter().filter(|(broker, (count, ids))| is_due(broker, *count, ids.len()));
    due.flat_map(|(_, (_, ids))| ids).take(BALANCED_MAX).collect()
}

fn needs(partition: &Partition, election: Election) -> bool {
    match election {
        Election::Unclean => partition.leader.is_none(),
        Election::Preferred | Election::Needed | Election::Contested => {
            partition.leader != partition.replicas.first().copied()
        }
    }
}

/// Whether an unclean election is what a follower waits for, which has committed records that its leader lacks.
fn is_contested(image: &ClusterImage, id: TopicPartition, election: Election) -> bool {
    let mut objections = image.recovery(id).into_iter().flat_map(|recovery| recovery.objections.values());
    election == Election::Unclean && objections.any(|objection| objection.committed_offsets() > 0)
}

fn elect(changes: &mut Changes<'_>, id: TopicPartition, election: Election) -> Result<(), Error> {
    let (_, current) = find_partition(changes.image(), id)?;
    if current.leader.is_some() && is_contested(changes.image(), id, election) {
        let current = current.clone();
        overrule_objections(changes, id, &current);
        return Ok(());
    }
    if !needs(current, election) {
        return Err(Error::ElectionNotNeeded(format!("{id} does not need an election")));
    }
    let obstacle = match current.replicas.first() {
        Some(first) if changes.image().is_damaged(id, *first) => "is damaged",
        Some(first) if changes.image().is_isolated(*first) => "is on an isolated broker",
        Some(first) if changes.unheard().contains(first) => {
            "is on a broker that has sent no recent heartbeat"
        }
        Some(_) | None => "is not in sync",
    };
    let draft = Draft { election, ..Draft::of(current.clone()) };
    match settle_one(changes, id, draft) {
        Some(next) if !needs(&next, election) => Ok(()),
        _ if election == Election::Unclean => {
            let image = changes.image();
            let awaited = assess(image, id).map(|one| one.awaited);
            let is_online = |broker: &BrokerId| image.is_online(id, *broker);
            Err(Error::EligibleLeadersNotAvailable(match awaited.into_iter().flatten().find(is_online) {
                Some(broker) => format!("broker {broker} has not reported its log of {id} yet; try again"),
                None => format!("no replica of {id} is online"),
            }))
        }
        _ => Err(Error::PreferredLeaderNotAvailable(format!("the preferred replica of {id} {obstacle}"))),
    }
}
