//! Reads the committed records of one partition for a stream, a page at a time.

use std::{
    collections::VecDeque,
    task::{Poll, ready},
};

use semel_messaging::start::StartAt;
use semel_model::{Offset, TopicPartition};
use semel_record::DecodeLimits;

use super::{
    member::Member,
    rpc::{Network, Polled, Request, Response, Rpc},
};
use crate::{client::reading::committed_batches, message::Fetched, truth::messaging::Input, world::World};

pub(super) struct Reader {
    pub(super) partition: TopicPartition,
    /// Fetched, and not yet delivered.
    pub(super) records: VecDeque<(Offset, Input)>,
    /// The next offset to fetch.
    end: Offset,
    rpc: Option<Rpc>,
    is_committing_start: bool,
}

impl Reader {
    pub(super) fn new(partition: TopicPartition, member: &Member, world: &World) -> Self {
        let rpc = Some(member.fetch_offset(partition, world));
        Self { partition, records: VecDeque::new(), end: Offset::ZERO, rpc, is_committing_start: false }
    }

    pub(super) fn position(&self) -> Offset {
        self.records.front().map_or(self.end, |(offset, _)| *offset)
    }

    /// Ready when there is a new page.
    pub(super) fn poll(
        &mut self,
        member: &mut Member,
        network: &mut Network,
        world: &mut World,
    ) -> Polled<()> {
        let partition = self.partition;
        while self.records.is_empty() {
            let rpc = self.rpc.get_or_insert_with(|| Rpc::new(Request::Fetch(partition, self.end), world));
            if self.is_committing_start {
                ready!(member.poll_plain_commit(rpc, network, world))?;
                (self.rpc, self.is_committing_start) = (None, false);
                continue;
            }
            let response = ready!(rpc.poll(network, world))?;
            self.rpc = None;
            let is_end = member.start.start(partition) == StartAt::Latest;
            match response {
                Response::Group(semel_group::Reply::Fetched(fetched)) => match &fetched.topics[0].1[0].offset
                {
                    Ok(Some(committed)) => {
                        self.end = committed.offset;
                        member.start.read_metadata(
                            partition.topic,
                            &committed.metadata,
                            network.image(world),
                        );
                    }
                    _ => self.rpc = Some(Rpc::new(Request::ListOffset { partition, is_end }, world)),
                },
                Response::Offset(next_offset) => {
                    (self.end, self.is_committing_start) = (next_offset, is_end);
                    let start = member.offsets(vec![(partition, next_offset)]);
                    self.rpc = is_end.then(|| member.plain_commit(start, world));
                }
                Response::Fetched(fetched) if fetched.next_offset > self.end => {
                    self.take_page(fetched);
                    return Poll::Ready(Ok(()));
                }
                _ => {}
            }
        }
        Poll::Pending
    }

    fn take_page(&mut self, fetched: Fetched) {
        for batch in committed_batches(fetched.batches, fetched.aborted) {
            let payload = batch.payload(&DecodeLimits::default());
            for view in payload.iter().flat_map(|payload| payload.views()).flatten() {
                let offset = batch.header.base_offset.plus(view.offset_delta.into());
                if offset >= self.end {
                    self.records.push_back((offset, Input::of(view.value)));
                }
            }
        }
        self.end = fetched.next_offset;
    }
}
