//! A member of a share group: it takes records of the source, accepts most, releases some and forgets a few.

use std::sync::Arc;

use semel_group::share::{self, progress::Request};
use semel_model::{LeaderEpoch, Offset, PartitionIndex, TopicPartition};
use semel_partition::share::{Acknowledgement, Verdict};

use super::{TURN, asking::Asking, calls::Calls, leader};
use crate::{
    message::{Ask, Message, Question},
    world::{NodeId, StreamId, Timer, World},
};

const GROUP: &str = "queue";

/// A request about the share group's progress.
pub(crate) fn share_question(request: Request) -> Question {
    let request = semel_group::Request::Share(share::Request::Progress(GROUP.into(), request));
    Question { key: GROUP.into(), ask: Ask::Group(request) }
}

/// An offset makes the group. In a partition that the topic never has, it moves the group nowhere however often it is set.
fn make_group(beside: TopicPartition) -> Question {
    let unread = TopicPartition { partition: PartitionIndex(i32::MAX), ..beside };
    share_question(Request::Reset(vec![(unread, Offset(0))]))
}

pub(super) struct Sharer {
    me: NodeId,
    member: Arc<str>,
    partitions: Vec<TopicPartition>,
    asking: Asking,
    /// The partition of a request for records; `None` for an acknowledgement.
    calls: Calls<Option<TopicPartition>>,
    is_fetching: bool,
}

impl Sharer {
    pub(super) fn new(me: NodeId, partitions: &[TopicPartition], world: &mut World) -> Self {
        let (member, mut asking) = (format!("{me}-{}", world.number()).into(), Asking::new(me));
        asking.ask(make_group(partitions[0]), world);
        Self {
            me,
            member,
            partitions: partitions.to_vec(),
            asking,
            calls: Calls::new(me),
            is_fetching: false,
        }
    }

    pub(super) fn turn(&mut self, world: &mut World) {
        world.timer(self.me, (world.settings.pace / 4).max(TURN), Timer::Client);
        self.asking.tend(world);
        self.is_fetching &= self.calls.late(world).iter().all(|(fetched, _)| fetched.is_none());
        let id = world.random.pick(&self.partitions);
        if let Some((to, _)) = leader(id, LeaderEpoch::NONE, world).filter(|_| !self.is_fetching) {
            self.is_fetching = true;
            let acquire = |call| Message::Acquire(call, id, self.member.clone());
            self.calls.make(to, Some(id), world.settings.request_timeout, acquire, world);
        }
    }

    pub(super) fn receive(&mut self, message: Message, world: &mut World) {
        match message {
            Message::Answer(call, answer) => {
                if let Some(Err(_)) = self.asking.answered(call, *answer, world) {
                    self.asking.ask(make_group(self.partitions[0]), world);
                }
            }
            Message::Acquired(call, acquired) => {
                let Some((Some(id), to)) = self.calls.answered(call) else { return };
                self.is_fetching = false;
                let mut said = Vec::new();
                for run in acquired {
                    let verdict = match world.random.below(20) {
                        0 => continue,
                        1 | 2 => Verdict::Release,
                        _ => Verdict::Done,
                    };
                    let last = run
                        .first
                        .plus(world.random.pick(&[0, 3, i64::from(i32::MAX), i64::from(i32::MAX)]))
                        .min(run.last);
                    said.push(Acknowledgement { first: run.first, last, verdict });
                    said.extend((last < run.last).then(|| Acknowledgement {
                        first: last.next(),
                        last: run.last,
                        verdict: Verdict::Done,
                    }));
                }
                if !said.is_empty() {
                    world.truth.member_said(id, &said);
                    let acknowledge = |_| Message::Acknowledge(id, self.member.clone(), said);
                    self.calls.make(to, None, world.settings.request_timeout, acknowledge, world);
                }
            }
            _ => {}
        }
    }

    pub(super) fn broken(&mut self, stream: StreamId, world: &World) {
        self.asking.broken(stream, world);
        self.is_fetching &= self.calls.broken(stream).iter().all(|(fetched, _)| fetched.is_none());
    }

    /// Errors: what is missing.
    pub(super) fn is_done(&self, world: &World) -> Result<(), String> {
        self.partitions.iter().try_for_each(|id| {
            let (start, end) = (world.truth.share_group_start(*id), world.truth.end(*id));
            if start == end {
                Ok(())
            } else {
                Err(format!("the share group is at {start} of {id}, which ends at {end}"))
            }
        })
    }
}
