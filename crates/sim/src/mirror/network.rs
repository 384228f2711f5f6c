//! Calls into a cluster. They take its network, and can also be late or lose their response on the way between the clusters.

use std::time::Duration;

use semel_mirror::Fault;
use semel_model::{CoordinatorEpoch, LeaderEpoch, Offset, ProducerEpoch, ProducerId, TopicPartition};
use semel_partition::{Error, Isolation, TransactionVersion};
use semel_record::{Batch, EndTransactionMarker, Outcome};
use semel_store::Ending;

use super::{Side, Simulation};
use crate::{
    message::{Fetch, Fetched, Find, Library, Message, Produce},
    world::NodeId,
};

const TIMEOUT: Duration = Duration::from_secs(3);

/// A partition's leader, as the caller knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Route {
    side: Side,
    partition: TopicPartition,
    node: NodeId,
    pub(super) leader_epoch: LeaderEpoch,
    is_source_replaced: bool,
}

pub(super) fn retry(why: impl std::fmt::Debug) -> Fault {
    Fault::Retry(format!("{why:?}"))
}

impl Simulation {
    pub(super) fn route(&self, side: Side, id: TopicPartition) -> Result<Route, Fault> {
        let route = self.with(|state| {
            let partition = if side == Side::Source { state.partitions[&id] } else { id };
            let (is_source_replaced, site) = (state.is_source_replaced, state.site(side));
            let known = site.image.partition(partition)?;
            let node = site.cluster.world.broker(known.leader?);
            Some(Route { side, partition, node, leader_epoch: known.leader_epoch, is_source_replaced })
        });
        route.ok_or_else(|| retry("no leader"))
    }

    /// `None` if the offset is out of range.
    pub(super) async fn fetch(
        &self,
        route: Route,
        offset: Offset,
        isolation: Isolation,
    ) -> Result<Option<Fetched>, Fault> {
        let fetch = self.fetch_request((route.partition, route.leader_epoch), offset, isolation);
        match self.call(route, vec![Message::Fetch(fetch)]).await?.pop() {
            Some(Message::Fetched(_, Ok(fetched))) => Ok(Some(fetched)),
            Some(Message::Fetched(_, Err(Error::OffsetOutOfRange { .. }))) => Ok(None),
            other => Err(retry(other)),
        }
    }

    pub(super) fn fetch_request(
        &self,
        (partition, epoch): (TopicPartition, LeaderEpoch),
        offset: Offset,
        isolation: Isolation,
    ) -> Fetch {
        let max_bytes = self.with(|state| state.plan.fetch_bytes);
        Fetch {
            call: 0,
            partition,
            offset,
            leader_epoch: Some(epoch),
            isolation,
            max_bytes,
            wait: Duration::ZERO,
        }
    }

    /// Two offsets, one after the other: the end for an isolation, or the start for `None`.
    pub(super) async fn list_offsets(
        &self,
        route: Route,
        which: [Option<Isolation>; 2],
    ) -> Result<(Offset, Offset), Fault> {
        let requests = which.map(|end| {
            let isolation = end.unwrap_or(Isolation::ReadUncommitted);
            Message::Find(Find { call: 0, partition: route.partition, is_end: end.is_some(), isolation })
        });
        match &self.call(route, requests.into()).await?[..] {
            [Message::Found(_, Ok(first)), Message::Found(_, Ok(second))] => Ok((*first, *second)),
            other => Err(retry(other)),
        }
    }

    pub(super) async fn produce(&self, route: Route, batch: &Batch) -> Result<Offset, Fault> {
        let produce = Produce {
            call: 0,
            partition: route.partition,
            claim: None,
            batch: batch.bytes.clone(),
            timeout: TIMEOUT,
        };
        match self.call(route, vec![Message::KafkaProduce(produce, Library::Java)]).await?.pop() {
            Some(Message::Produced(_, Ok(offset))) => Ok(offset),
            other => Err(retry(other)),
        }
    }

    pub(super) async fn write_markers(
        &self,
        route: Route,
        (outcome, version): (Outcome, TransactionVersion),
        markers: &[(ProducerId, ProducerEpoch, CoordinatorEpoch)],
    ) -> Result<(), Fault> {
        let requests = markers.iter().map(|&(producer_id, producer_epoch, coordinator_epoch)| {
            let marker = EndTransactionMarker { outcome, coordinator_epoch };
            let ending = Ending {
                producer_id,
                producer_epoch,
                marker,
                version,
                started: None,
                leader_epoch: None,
                last_abort: None,
                deleted_in: None,
            };
            Message::Mark(0, route.partition, Box::new(ending))
        });
        let responses = self.call(route, requests.collect()).await?;
        responses
            .iter()
            .find(|one| !matches!(one, Message::Marked(_, Ok(()))))
            .map_or(Ok(()), |other| Err(retry(other)))
    }

    /// Sends the requests over a new connection. They can still arrive after it has given up.
    async fn call(&self, route: Route, requests: Vec<Message>) -> Result<Vec<Message>, Fault> {
        let (count, is_current) =
            (requests.len(), || self.with(|state| state.is_source_replaced) == route.is_source_replaced);
        let delay = || {
            self.with(|state| match state.goes_wrong(state.plan.losses) {
                true => state.random.spread(Duration::from_millis(100), 4 * TIMEOUT),
                false => Duration::ZERO,
            })
        };
        if route.side == Side::Source
            && self.with(|state| (state.plan.outage.0..state.plan.outage.1).contains(&state.now()))
        {
            return Err(retry("unreachable"));
        }
        let (there, back) = (delay(), delay());
        let (gateway, stream) = self.with(|state| {
            let world = &mut state.site(route.side).cluster.world;
            let gateway = NodeId(world.settings.nodes() as u8);
            let stream = world.open(gateway, route.node);
            requests.into_iter().for_each(|request| world.send_late(gateway, stream, request, there));
            (gateway, stream)
        });
        let responses = self.wait(TIMEOUT, |state| {
            let inbox = &mut state.site(route.side).cluster.inbox;
            inbox
                .get(&stream)
                .filter(|all| all.len() >= count || matches!(all.last(), Some(Message::End)))?;
            inbox.remove(&stream)
        });
        let responses = responses.await;
        if !is_current() {
            return Err(retry("disconnected"));
        }
        self.with(|state| state.site(route.side).cluster.world.close(gateway, stream));
        self.sleep(back.min(TIMEOUT)).await;
        responses.filter(|_| back < TIMEOUT).ok_or_else(|| retry("timed out"))
    }
}
