//! A Subscribe caller that acknowledges in order.

use std::{collections::VecDeque, ops::ControlFlow, time::Duration};

use semel_messaging::ledger::{Commit, Ledger};
use semel_model::{Offset, PartitionIndex, TopicPartition};

use super::{publish::Records, reader::Reader};
use crate::{truth::messaging::Input, world::World};

pub(super) struct Caller {
    ledger: Ledger,
    delivered: VecDeque<(TopicPartition, Offset, Input)>,
    busy_until: Duration,
    outputs: Records,
    running: Commit,
}

/// Where an input's outputs go.
fn sink_of(input: Input, world: &World) -> TopicPartition {
    TopicPartition {
        topic: world.truth.topics.sink,
        partition: PartitionIndex(input.key() as i32 % world.settings.partitions),
    }
}

impl Caller {
    pub(super) fn new(world: &mut World) -> Self {
        Self {
            ledger: Ledger::new(world.random.pick(&[2, 10, 100])),
            delivered: VecDeque::new(),
            busy_until: world.now,
            outputs: Records::new(),
            running: Commit::new(),
        }
    }

    pub(super) fn fetched(&mut self, reader: &Reader) {
        if reader.records.is_empty() {
            self.ledger.pass(reader.partition, reader.position());
        }
    }

    pub(super) fn serve(&mut self, readers: &mut [Reader], world: &mut World) -> ControlFlow<()> {
        for reader in readers {
            while self.ledger.credit() > 0
                && let Some((offset, input)) = reader.records.pop_front()
            {
                self.ledger.deliver(reader.partition, offset, reader.position());
                self.delivered.push_back((reader.partition, offset, input));
            }
        }
        if self.delivered.is_empty() || world.now < self.busy_until {
            return ControlFlow::Continue(());
        }
        if world.goes_wrong(50) {
            return ControlFlow::Break(());
        }
        let (mut positions, mut has_outputs) = (Vec::new(), false);
        for (of, offset, input) in self.delivered.drain(..=world.random.index(self.delivered.len())) {
            positions.push((of, offset));
            if !input.is_filtered() {
                has_outputs = true;
                self.outputs.entry(sink_of(input, world)).or_default().push(input.value());
            }
        }
        assert_eq!(self.ledger.acknowledge(&positions, has_outputs), Ok(true));
        self.busy_until =
            world.now + world.random.spread(Duration::from_millis(1), Duration::from_millis(500));
        ControlFlow::Continue(())
    }

    pub(super) fn begin_commit(&mut self) -> Option<(Vec<(TopicPartition, Offset)>, Records)> {
        self.running = self.ledger.begin_commit()?;
        let positions = self.running.iter().map(|(of, done)| (*of, done.next_offset));
        Some((positions.collect(), std::mem::take(&mut self.outputs)))
    }

    pub(super) fn committed(&mut self) {
        self.ledger.committed(&self.running);
    }

    pub(super) fn release(&mut self, of: TopicPartition) -> bool {
        self.ledger.is_settled(of)
    }
}
