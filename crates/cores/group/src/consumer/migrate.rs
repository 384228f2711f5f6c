//! Groups that change between the classic protocol and this one while members live: their clients are updated one after the
//! other.
//!
//! The first member of this protocol takes the whole group along, and classic members are then served by
//! [`classic_members`](super::classic_members); when the last one leaves, the group goes back.

use std::{collections::BTreeSet, sync::Arc};

use bytes::Bytes;
use semel_kafka_wire::{
    ConsumerProtocolAssignment, ConsumerProtocolSubscription, messages::consumer_protocol::TopicPartitions,
};
use semel_metadata::ClusterImage;
use semel_model::{PartitionIndex, TopicPartition};
use semel_rsm::{Answer, Ctx, Outcome};

use super::{
    Change, ClassicMember, ConsumerGroup, Current, GroupEpoch, Member, TargetEpoch, Timer,
    assignor::{Partitions, partitions},
    turn::Turn,
};
use crate::{
    classic::{self, ClassicGroup, ClassicState, Waiting},
    error::Error,
    ids::{GroupId, MemberId},
    machine::{Group, GroupState, Record, Reply, Timer as GroupTimer, Wait},
    records::text,
};

/// The newest version of the embedded protocol's messages.
const NEWEST: i16 = 3;

impl Group {
    /// A group that the first member of this protocol joins. Errors: `GROUP_ID_NOT_FOUND` if it may not become one.
    pub(super) fn upgraded<'a>(&'a self, ctx: &'a Ctx, group_id: &GroupId) -> Result<Turn<'a>, Error> {
        let mut turn = self.consumer_turn(ctx, group_id, ConsumerGroup::default());
        let Some(GroupState::Classic(classic)) = self.groups.get(group_id) else { return Ok(turn) };
        let config = &self.config.consumer;
        let subscriptions = classic.members.iter().map(|member| subscription(&member.protocols));
        let subscriptions: Option<Vec<_>> = subscriptions.collect();
        let may = classic.members.is_empty()
            || config.migration.upgrades()
                && classic.is_of_consumers()
                && classic.members.len() < config.members.max_size;
        let Some(subscriptions) = subscriptions.filter(|_| may) else {
            return Err(Error::GroupIdNotFound(group_id.to_string()));
        };
        turn.push_other(Record::ClassicRemoved(group_id.clone()));
        turn.wake(Wait::Rebalance(group_id.clone()), Reply::Done);
        turn.cancel_other(GroupTimer::Join(group_id.clone()));
        turn.cancel_other(GroupTimer::Sync(group_id.clone()));
        classic
            .pending
            .iter()
            .for_each(|id| turn.cancel_other(GroupTimer::Session(group_id.clone(), id.clone())));
        if classic.members.is_empty() {
            return Ok(turn);
        }
        let mut taken = Partitions::new();
        for (member, subscription) in classic.members.iter().zip(subscriptions) {
            turn.take_over(classic.generation, member, &subscription, &mut taken);
        }
        turn.refresh_topics();
        let subscribed =
            turn.group().seen.topics.values().flat_map(|topic| partitions(topic.id, topic.partitions));
        let is_settled = classic.state == ClassicState::Stable && taken == subscribed.collect();
        // Without the hash the topics count as changed, so the group rebalances and no partition stays unassigned.
        let metadata_hash = if is_settled { turn.metadata_hash() } else { 0 };
        turn.push(Change::Epoch(GroupEpoch {
            epoch: classic.generation,
            metadata_hash,
            ..GroupEpoch::default()
        }));
        turn.push(Change::TargetEpoch(Some(TargetEpoch { epoch: classic.generation, at: ctx.now })));
        Ok(turn)
    }

    /// Whether only classic members are left, and may have their own protocol again.
    pub(super) fn may_downgrade(&self, group: &ConsumerGroup) -> bool {
        !group.members.is_empty()
            && group.members.values().all(|member| member.classic.is_some())
            && group.members.len() <= self.config.max_size
            && self.config.consumer.migration.downgrades()
    }

    /// The group under the classic protocol. Its generation is the group's epoch, so that members who have that are only
    /// asked to join again. Without a `reason` for a rebalance, they keep their assignments.
    pub(super) fn downgraded(&self, mut turn: Turn<'_>, reason: Option<&str>, reply: Reply) -> Outcome<Self> {
        let group = turn.group().clone();
        for id in group.members.keys() {
            turn.cancel_all(id);
        }
        for record in group.removed(&turn.id) {
            turn.push(record.change);
        }
        let classic = Arc::new(group.as_classic(&self.image, turn.ctx));
        let mut after =
            classic::rebalance::Turn::new(turn.ctx, &self.config, turn.id.clone(), classic.clone());
        after.store();
        classic.members.iter().for_each(|member| after.begin_session(member));
        if let Some(reason) = reason {
            after.prepare_rebalance(&format!("{reason}; no member of the consumer protocol is left"));
        }
        merged(turn.finish(Reply::Done), after.finish(Answer::Now(reply)))
    }

    /// Goes on from what a first decision leads to, as one decision.
    pub(super) fn and_then(
        &self,
        first: Outcome<Self>,
        next: impl FnOnce(&Self) -> Result<Outcome<Self>, Error>,
    ) -> Result<Outcome<Self>, Error> {
        let mut after = self.clone();
        first.records.iter().for_each(|record| semel_rsm::StateMachine::apply(&mut after, record));
        Ok(merged(first, next(&after)?))
    }
}

fn merged(first: Outcome<Group>, second: Outcome<Group>) -> Outcome<Group> {
    let Outcome { mut records, mut wake, mut timers, .. } = first;
    records.extend(second.records);
    wake.extend(second.wake);
    timers.extend(second.timers);
    Outcome { records, answer: second.answer, wake, timers }
}

impl Turn<'_> {
    /// A member of the classic group as it goes on here: with what it works on, at the generation it knows.
    fn take_over(
        &mut self,
        generation: i32,
        member: &classic::Member,
        subscription: &ConsumerProtocolSubscription,
        taken: &mut Partitions,
    ) {
        let id = member.id.clone();
        // It joins again at once: the newcomer raises the group's epoch.
        let wait = match member.waiting {
            Waiting::No => None,
            Waiting::Join => Some(Wait::Join(self.id.clone(), id.clone())),
            Waiting::Sync => Some(Wait::Sync(self.id.clone(), id.clone())),
        };
        if let Some(wait) = wait {
            self.wake(wait, Reply::Refused(Error::RebalanceInProgress));
        }
        let assigned: Partitions = ConsumerProtocolAssignment::from_bytes(member.assignment.clone())
            .map(|(_, assignment)| known(&assignment.assigned_partitions, self.image))
            .unwrap_or_default();
        // A client's own assignor may have given one partition to two members.
        let assigned: Partitions = assigned.into_iter().filter(|of| taken.insert(*of)).collect();
        let current = Current {
            epoch: generation,
            previous_epoch: generation,
            assigned: assigned.iter().map(|of| (*of, generation)).collect(),
            ..Current::default()
        };
        let described = Member {
            instance_id: member.instance_id.clone(),
            rack_id: subscription.rack_id.as_deref().map(Arc::from),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            topics: topics(subscription),
            regex: None,
            rebalance_timeout: member.rebalance_timeout,
            assignor: None,
            classic: Some(ClassicMember {
                session_timeout: member.session_timeout,
                protocols: member.protocols.clone(),
            }),
        };
        self.push(Change::Member(id.clone(), Some(Arc::new(described))));
        self.push(Change::Target(id.clone(), Some(Arc::new(assigned))));
        self.push(Change::Current(id.clone(), Some(Arc::new(current))));
        self.cancel_other(GroupTimer::Session(self.id.clone(), id.clone()));
        self.begin_session(&id);
    }

    pub(super) fn cancel_all(&mut self, id: &MemberId) {
        for timer in [Timer::Session, Timer::Rebalance, Timer::Join, Timer::Sync] {
            self.cancel(timer(self.id.clone(), id.clone()));
        }
    }
}

impl ConsumerGroup {
    fn as_classic(&self, image: &ClusterImage, ctx: &Ctx) -> ClassicGroup {
        let mut group = ClassicGroup {
            protocol_type: Some(Arc::from("consumer")),
            generation: self.epoch.epoch,
            leader: self.members.keys().next().cloned(),
            state_since: ctx.now,
            state: ClassicState::Stable,
            ..ClassicGroup::new()
        };
        for (id, member) in &self.members {
            let Some(classic) = &member.classic else { continue };
            group.insert(classic::Member {
                id: id.clone(),
                instance_id: member.instance_id.clone(),
                client_id: member.client_id.clone(),
                client_host: member.client_host.clone(),
                rebalance_timeout: member.rebalance_timeout,
                session_timeout: classic.session_timeout,
                protocols: classic.protocols.clone(),
                assignment: self.classic_assignment(id, image),
                waiting: Waiting::No,
                is_new: false,
                knows_id: true,
                has_synced: true,
            });
        }
        group.protocol = group.choose_protocol();
        group
    }

    /// What a classic member has, as a leader would have written it.
    pub(super) fn classic_assignment(&self, id: &MemberId, image: &ClusterImage) -> Bytes {
        let mut topics: Vec<TopicPartitions> = Vec::new();
        let current = self.currents.get(id).cloned().unwrap_or_default();
        for of in current.assigned.keys() {
            let Some(topic) = image.topic(of.topic) else { continue };
            match topics.last_mut() {
                Some(last) if *last.topic == *topic.name.as_str() => last.partitions.push(of.partition.0),
                Some(_) | None => topics.push(TopicPartitions {
                    topic: text(topic.name.as_str()),
                    partitions: vec![of.partition.0],
                }),
            }
        }
        let metadata =
            self.members.get(id).and_then(|member| member.classic.as_ref()?.protocols.first().cloned());
        let version =
            metadata.and_then(|(_, metadata)| ConsumerProtocolSubscription::from_bytes(metadata).ok());
        let version = version.map_or(0, |(version, _)| version.clamp(0, NEWEST));
        let assignment = ConsumerProtocolAssignment { assigned_partitions: topics, user_data: None };
        assignment.to_bytes(version).unwrap_or_default()
    }
}

/// What a classic member subscribes to: all its protocols say the same of that.
pub(super) fn subscription(protocols: &[(Arc<str>, Bytes)]) -> Option<ConsumerProtocolSubscription> {
    let (_, metadata) = protocols.first()?;
    ConsumerProtocolSubscription::from_bytes(metadata.clone()).ok().map(|(_, subscription)| subscription)
}

/// In order and each once.
pub(super) fn topics(subscription: &ConsumerProtocolSubscription) -> Arc<[Arc<str>]> {
    let names: BTreeSet<Arc<str>> = subscription.topics.iter().map(|name| Arc::from(&**name)).collect();
    names.into_iter().collect()
}

/// Those whose topics exist.
pub(super) fn known(partitions: &[TopicPartitions], image: &ClusterImage) -> Partitions {
    let known = partitions.iter().filter_map(|of| Some((image.topic_by_name(&of.topic)?.id, &of.partitions)));
    let known = known.flat_map(|(topic, partitions)| {
        partitions.iter().map(move |index| TopicPartition { topic, partition: PartitionIndex(*index) })
    });
    known.collect()
}
