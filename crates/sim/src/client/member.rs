//! A member of a group by KIP-848: heartbeats, and what it works on.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use semel_group::{
    Error, Reply, Request,
    consumer::{self, heartbeat::Heartbeat},
    offsets::commit::Committer,
};
use semel_model::{Millis, TopicId, TopicPartition};

use super::{BACKOFF, asking::Asking};
use crate::{
    message::{Answer, Ask, Failure, Question, Told},
    world::{NodeId, StreamId, World},
};

/// `max.poll.interval.ms`: how long it may take to give partitions up.
const REBALANCE_TIMEOUT: Millis = Millis(30_000);

pub(super) struct Member {
    me: NodeId,
    pub(super) group: Arc<str>,
    topic: Arc<str>,
    id: Arc<str>,
    epoch: i32,
    asking: Asking,
    beat_at: Duration,
    /// What it works on.
    pub(super) owned: BTreeSet<TopicPartition>,
    /// What the coordinator wants it to work on.
    assigned: BTreeSet<TopicPartition>,
    /// What it works on has changed, and the coordinator is to know.
    has_news: bool,
}

impl Member {
    pub(super) fn new(me: NodeId, group: &str, topic: &str) -> Self {
        Self {
            me,
            group: group.into(),
            topic: topic.into(),
            id: "".into(),
            epoch: 0,
            asking: Asking::new(me),
            beat_at: Duration::ZERO,
            owned: BTreeSet::new(),
            assigned: BTreeSet::new(),
            has_news: false,
        }
    }

    /// A new life: the earlier one's session ends by itself.
    pub(super) fn restart(&mut self, world: &mut World) {
        self.id = format!("m{}-{}", self.me.0, world.number()).into();
        self.epoch = 0;
        self.asking.give_up();
        self.lose();
    }

    fn lose(&mut self) {
        self.owned.clear();
        self.assigned.clear();
        self.has_news = false;
    }

    pub(super) fn committer(&self) -> Committer {
        Committer { member_id: (&*self.id).into(), instance_id: None, epoch: self.epoch }
    }

    /// `is_busy`: nothing can be given up just now.
    pub(super) fn tend(&mut self, is_busy: bool, world: &mut World) {
        if !is_busy && self.owned != self.assigned {
            self.owned.clone_from(&self.assigned);
            self.has_news = true;
        }
        self.asking.tend(world);
        if self.asking.is_idle() && (self.has_news || world.now >= self.beat_at) {
            self.beat(world);
        }
    }

    fn beat(&mut self, world: &mut World) {
        let is_full = self.epoch == 0 || std::mem::take(&mut self.asking.is_in_doubt);
        let owned = (is_full || self.has_news).then(|| {
            let mut owned: Vec<(TopicId, Vec<i32>)> = Vec::new();
            for id in &self.owned {
                match owned.last_mut() {
                    Some((topic, indexes)) if *topic == id.topic => indexes.push(id.partition.get()),
                    _ => owned.push((id.topic, vec![id.partition.get()])),
                }
            }
            owned
        });
        self.has_news = false;
        let heartbeat = Heartbeat {
            group_id: (&*self.group).into(),
            member_id: Some((&*self.id).into()),
            epoch: self.epoch,
            instance_id: None,
            rack_id: None,
            rebalance_timeout: is_full.then_some(REBALANCE_TIMEOUT),
            topics: is_full.then(|| vec![self.topic.clone()]),
            regex: None,
            assignor: None,
            owned,
            client_id: "c".into(),
            viewer: semel_metadata::access::Viewer::Node,
            client_host: "h".into(),
        };
        let request = Request::Consumer(consumer::Request::Heartbeat(heartbeat));
        self.asking.ask(Question { key: self.group.clone(), ask: Ask::Group(request) }, world);
    }

    /// Takes an answer, if it is one to a heartbeat.
    pub(super) fn answered(&mut self, call: u64, answer: &Answer, world: &mut World) {
        let Some(answer) = self.asking.answered(call, answer.clone(), world) else { return };
        self.beat_at = world.now + BACKOFF;
        match answer {
            Ok(Told::Group(Reply::Consumer(consumer::Reply::Heartbeat(beaten)))) => {
                self.epoch = beaten.epoch;
                self.beat_at = world.now + beaten.interval.duration();
                if let Some(assignment) = beaten.assignment {
                    self.assigned = assignment.iter().copied().collect();
                    self.has_news |= world.settings.recovers_like_kafka && self.assigned == self.owned;
                    world.history.note(world.now, Some(self.me), None, || {
                        let partitions: Vec<i32> =
                            self.assigned.iter().map(|id| id.partition.get()).collect();
                        format!("{} of {} in epoch {} has {partitions:?}", self.id, self.group, self.epoch)
                    });
                    world.truth.assigned(&self.group, (&self.id, self.epoch), &self.assigned);
                }
            }
            Err(Failure::Group(error)) => {
                world.history.note(world.now, Some(self.me), None, || format!("{} is out: {error}", self.id));
                if matches!(
                    error,
                    Error::FencedMemberEpoch { .. } | Error::UnknownMemberId | Error::GroupIdNotFound(_)
                ) {
                    self.epoch = 0;
                    self.lose();
                }
            }
            _ => {}
        }
    }

    pub(super) fn broken(&mut self, stream: StreamId, world: &World) {
        self.asking.broken(stream, world);
    }
}
