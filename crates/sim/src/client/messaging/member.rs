//! The requests of a stream to its group's coordinator.

use semel_group::{
    MemberId,
    consumer::{self, heartbeat::Heartbeat},
    offsets::{
        commit::{Committer, NewOffset, OffsetCommit},
        fetch::OffsetFetch,
    },
};
use semel_messaging::{
    member::{LEAVE_EPOCH, Membership},
    start::StartPolicy,
};
use semel_model::{LeaderEpoch, Millis, TopicPartition};

use super::rpc::{Network, Polled, Request, Rpc};
use crate::{cluster::SOURCE, message::Ask, truth::messaging::GROUP, world::World};

const REBALANCE_TIMEOUT: Millis = Millis(20_000);

pub(super) struct Member {
    pub(super) id: MemberId,
    pub(super) core: Membership,
    pub(super) start: StartPolicy,
}

impl Member {
    pub(super) fn heartbeat(&self, owned: impl Iterator<Item = TopicPartition>, world: &World) -> Rpc {
        let owned: Vec<_> = owned.map(|of| of.partition.get()).collect();
        let owned = (!owned.is_empty()).then_some((world.truth.topics.source, owned));
        let heartbeat = Heartbeat {
            rebalance_timeout: Some(REBALANCE_TIMEOUT),
            topics: Some(std::iter::once(SOURCE.into()).collect()),
            owned: Some(owned.into_iter().collect()),
            ..empty_heartbeat(self.id.clone(), self.core.epoch())
        };
        self.rpc(semel_group::Request::Consumer(consumer::Request::Heartbeat(heartbeat)), world)
    }

    pub(super) fn fetch_offset(&self, of: TopicPartition, world: &World) -> Rpc {
        let topics = Some(vec![(SOURCE.into(), vec![of.partition])]);
        let fetch = OffsetFetch { group_id: GROUP.into(), member: None, topics, require_stable: true };
        self.rpc(semel_group::Request::Fetch(fetch), world)
    }

    pub(super) fn offsets(&self, positions: Vec<(TopicPartition, semel_model::Offset)>) -> OffsetCommit {
        let offsets = positions.into_iter().map(|(of, next_offset)| NewOffset {
            topic: SOURCE.into(),
            partition: of.partition,
            offset: next_offset,
            leader_epoch: LeaderEpoch::NONE,
            metadata: self.start.metadata(of.topic).into(),
        });
        OffsetCommit {
            group_id: GROUP.into(),
            committer: Committer { member_id: self.id.clone(), instance_id: None, epoch: self.core.epoch() },
            forward_only: false,
            knows_epochs: true,
            retention: None,
            offsets: offsets.collect(),
        }
    }

    pub(super) fn plain_commit(&self, commit: OffsetCommit, world: &World) -> Rpc {
        self.rpc(semel_group::Request::Commit(commit), world)
    }

    pub(super) fn poll_plain_commit(
        &mut self,
        rpc: &mut Rpc,
        network: &mut Network,
        world: &mut World,
    ) -> Polled<()> {
        let result = rpc.poll(network, world);
        rpc.errors.drain(..).for_each(|error| self.core.plain_commit_failed(error));
        result.map_ok(drop)
    }

    fn rpc(&self, request: semel_group::Request, world: &World) -> Rpc {
        Rpc::new(Request::coordinator(GROUP, Ask::Group(request)), world)
    }
}

pub(super) fn leave(id: MemberId) -> Request {
    let heartbeat = consumer::Request::Heartbeat(empty_heartbeat(id, LEAVE_EPOCH));
    Request::coordinator(GROUP, Ask::Group(semel_group::Request::Consumer(heartbeat)))
}

fn empty_heartbeat(id: MemberId, epoch: i32) -> Heartbeat {
    Heartbeat {
        group_id: GROUP.into(),
        member_id: Some(id),
        epoch,
        instance_id: None,
        rack_id: None,
        rebalance_timeout: None,
        topics: None,
        regex: None,
        assignor: None,
        owned: None,
        client_id: "c".into(),
        client_host: "h".into(),
        viewer: semel_metadata::access::Viewer::Node,
    }
}
