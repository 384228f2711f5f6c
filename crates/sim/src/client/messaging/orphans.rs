//! Aborts the transactions and removes the members of brokers that were fenced or replaced, whether they still run or not.

use std::task::Poll;

use semel_group::consumer;
use semel_messaging::incarnation::{LiveBrokers, is_orphan};
use semel_metadata::{ClusterImage, shard_of};
use semel_model::PartitionIndex;
use semel_txn::{AbortTransaction, List, State};

use super::{
    member::leave,
    rpc::{Network, Request, Response, Rpc},
};
use crate::{message::Ask, truth::messaging::GROUP, world::World};

#[derive(Default)]
pub(super) struct OrphanSweep {
    alive: LiveBrokers,
    requests: Vec<Rpc>,
}

impl OrphanSweep {
    /// Begins a search if a broker has departed.
    pub(super) fn watch(&mut self, network: &Network, world: &World) {
        if !self.alive.update(network.image(world)) {
            return;
        }
        let describe = semel_group::Request::Consumer(consumer::Request::Describe(GROUP.into()));
        self.requests.push(Rpc::new(Request::coordinator(GROUP, Ask::Group(describe)), world));
        let shards = world.settings.shards;
        let key_of = |shard| {
            (0..u8::MAX)
                .map(|key| key.to_string())
                .find(|key| shard_of(key, shards) == Some(PartitionIndex(shard)))
        };
        for key in (0..shards).filter_map(key_of) {
            let open = List { states: [State::Ongoing].into(), producer_ids: [].into(), open_for: None };
            let list = Request::coordinator(&key, Ask::Transaction(semel_txn::Request::List(open)));
            self.requests.push(Rpc::new(list, world));
        }
    }

    pub(super) fn poll(&mut self, network: &mut Network, world: &mut World) {
        for mut rpc in std::mem::take(&mut self.requests) {
            match rpc.poll(network, world) {
                Poll::Pending => self.requests.push(rpc),
                Poll::Ready(Ok(response)) => {
                    let removals = removals(response, network.image(world));
                    world.truth.messaging.counts.orphans += removals.len() as u64;
                    self.requests.extend(removals.into_iter().map(|request| Rpc::new(request, world)));
                }
                // They time out by themselves.
                Poll::Ready(Err(_)) => {}
            }
        }
    }
}

fn removals(response: Response, image: &ClusterImage) -> Vec<Request> {
    match response {
        Response::Group(semel_group::Reply::Consumer(consumer::Reply::Described(group))) => {
            let ids = group.members.into_iter().map(|member| member.id);
            ids.filter(|id| is_orphan(&id.0, image)).map(leave).collect()
        }
        Response::Transaction(semel_txn::Reply::Listed(open)) => {
            let abort = |id: &str| {
                let abort = semel_txn::Request::Abort(AbortTransaction { id: id.into() });
                Request::coordinator(id, Ask::Transaction(abort))
            };
            open.iter().map(|one| one.id.as_str()).filter(|id| is_orphan(id, image)).map(abort).collect()
        }
        _ => Vec::new(),
    }
}
