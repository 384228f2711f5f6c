//! One Subscribe stream, from joining its group to leaving it.

use std::{
    rc::Rc,
    task::{Poll, ready},
    time::Duration,
};

use semel_group::{MemberId, Reply, consumer, offsets::commit::OffsetCommit};
use semel_kafka_wire::ErrorCode;
use semel_messaging::{
    assignment::Assignment,
    error::RequestError,
    incarnation::Incarnation,
    member::{CommitRoute, Membership},
    start::StartPolicy,
};

use super::{
    Node,
    caller::Caller,
    member::{Member, leave},
    reader::Reader,
    rpc::{Network, Polled, REQUEST_TIMEOUT, Response, Rpc},
    transaction::Transaction,
};
use crate::{Flaw, world::World};

pub(super) struct Stream {
    member: Member,
    caller: Caller,
    partitions: Assignment,
    readers: Vec<Reader>,
    commit: Option<Commit>,
    heartbeat: Option<Rpc>,
    next_heartbeat: Duration,
    /// It only commits what was acknowledged.
    is_flushing: bool,
    leave: Option<Rpc>,
}

enum Commit {
    Plain(Rpc),
    Transaction(Box<Transaction>),
}

impl Stream {
    pub(super) fn new(incarnation: Incarnation, world: &mut World) -> Self {
        let id = MemberId(incarnation.name(world.number()).into());
        let partition_counts = [(world.truth.topics.source, world.settings.partitions)].into();
        let start = StartPolicy::new(world.truth.messaging.start(), partition_counts);
        Self {
            member: Member { id, core: Membership::default(), start },
            caller: Caller::new(world),
            partitions: Assignment::default(),
            readers: Vec::new(),
            commit: None,
            heartbeat: None,
            next_heartbeat: world.now,
            is_flushing: false,
            leave: None,
        }
    }

    /// Ready when it has ended.
    pub(super) fn poll(&mut self, node: &mut Node, world: &mut World) -> Poll<()> {
        if let Some(leave) = &mut self.leave {
            return leave.poll(&mut node.network, world).map(drop);
        }
        let result = ready!(self.run(node, world));
        self.note(&node.network, world, || format!("ends: {result:?}"));
        if let Some(Commit::Transaction(transaction)) = &mut self.commit {
            transaction.release(node, world);
        }
        self.leave = Some(Rpc::new(leave(self.member.id.clone()), world));
        Poll::Pending
    }

    fn run(&mut self, node: &mut Node, world: &mut World) -> Polled<()> {
        if !self.is_flushing {
            self.poll_heartbeat(&mut node.network, world)?;
            self.is_flushing = self.read(&mut node.network, world).is_err()
                || self.caller.serve(&mut self.readers, world).is_break();
        }
        let is_committed = self.poll_commits(node, world)?.is_ready();
        if self.partitions.release(|of| self.caller.release(of)) {
            self.next_heartbeat = world.now;
        }
        if self.is_flushing && is_committed { Poll::Ready(Ok(())) } else { Poll::Pending }
    }

    fn poll_heartbeat(&mut self, network: &mut Network, world: &mut World) -> Result<(), RequestError> {
        if self.heartbeat.is_none() && world.now >= self.next_heartbeat {
            self.heartbeat = Some(self.member.heartbeat(self.partitions.owned(), world));
            self.next_heartbeat = Duration::MAX;
        }
        let Some(Poll::Ready(result)) = self.heartbeat.as_mut().map(|rpc| rpc.poll(network, world)) else {
            return Ok(());
        };
        let Response::Group(Reply::Consumer(consumer::Reply::Heartbeat(response))) = result? else {
            unreachable!("a heartbeat was sent")
        };
        self.heartbeat = None;
        self.member.core.heartbeat_succeeded(response.epoch);
        let interval = Duration::from_millis(response.interval.0.unsigned_abs());
        self.next_heartbeat = self.next_heartbeat.min(world.now + interval);
        let Some(assigned) = response.assignment else { return Ok(()) };
        let change = self.partitions.assign(&assigned.iter().copied().collect());
        self.note(network, world, || format!("{change:?}"));
        self.readers.retain(|reader| !change.revoked.contains(&reader.partition));
        self.readers.extend(change.added.iter().map(|of| Reader::new(*of, &self.member, world)));
        Ok(())
    }

    fn read(&mut self, network: &mut Network, world: &mut World) -> Result<(), RequestError> {
        for reader in &mut self.readers {
            if reader.poll(&mut self.member, network, world)?.is_ready() {
                self.caller.fetched(reader);
            }
        }
        Ok(())
    }

    /// Ready when nothing is left to commit.
    fn poll_commits(&mut self, node: &mut Node, world: &mut World) -> Polled<()> {
        loop {
            if self.commit.is_none() {
                self.commit = self.begin_commit(&node.network, world)?;
            }
            let result = match &mut self.commit {
                None => return Poll::Ready(Ok(())),
                Some(Commit::Plain(rpc)) => {
                    ready!(self.member.poll_plain_commit(rpc, &mut node.network, world))
                }
                Some(Commit::Transaction(transaction)) => ready!(transaction.poll(node, world)),
            };
            self.commit = None;
            self.note(&node.network, world, || format!("commit: {result:?}"));
            match result {
                Ok(()) => self.caller.committed(),
                Err(_) if world.has(Flaw::FailedCommitSkipped) => self.caller.committed(),
                Err(error) => return Poll::Ready(Err(error)),
            }
        }
    }

    fn begin_commit(&mut self, network: &Network, world: &mut World) -> Result<Option<Commit>, ErrorCode> {
        let Some((positions, outputs)) = self.caller.begin_commit() else { return Ok(None) };
        if world.has(Flaw::StrayCommitIgnored) {
            let epoch = std::mem::take(&mut self.member.core).epoch();
            self.member.core.heartbeat_succeeded(epoch);
        }
        let route = self.member.core.route(!outputs.is_empty()).map_err(|_| ErrorCode::StaleMemberEpoch)?;
        self.note(network, world, || format!("commits by {route:?}: {positions:?}"));
        let offsets = self.member.offsets(positions);
        Ok(Some(match route {
            CommitRoute::ForwardOnly => {
                Commit::Plain(self.member.plain_commit(OffsetCommit { forward_only: true, ..offsets }, world))
            }
            CommitRoute::Transaction => {
                let deadline = world.now + REQUEST_TIMEOUT;
                Commit::Transaction(Box::new(Transaction::new(
                    outputs,
                    Some(offsets),
                    deadline,
                    Rc::default(),
                )))
            }
        }))
    }

    fn note(&self, network: &Network, world: &mut World, what: impl FnOnce() -> String) {
        let Member { id, core, .. } = &self.member;
        world.history.note(world.now, Some(network.me), None, || {
            format!("{} in epoch {}: {}", id.0, core.epoch(), what())
        });
    }
}
