//! What differs between Subscribe and Process, and a Subscribe caller that acknowledges in order.

use std::{collections::VecDeque, ops::ControlFlow, time::Duration};

use semel_messaging::{
    ledger::{Commit, Ledger},
    queue::Position,
};
use semel_model::{Offset, PartitionIndex, TopicPartition};

use super::{publish::Records, reader::Reader};
use crate::{
    truth::messaging::{Input, OutputKind},
    world::World,
};

/// A stream's records, together with its caller.
pub(super) trait Mode {
    /// Sees each page before its records are delivered.
    fn fetched(&mut self, reader: &Reader);
    /// Delivers records and takes the caller's answers. Breaks if the caller is gone.
    fn serve(&mut self, readers: &mut [Reader], world: &mut World) -> ControlFlow<()>;
    fn begin_commit(&mut self, world: &World) -> Option<(Vec<Position>, Records)>;
    fn committed(&mut self);
    /// Returns whether the stream goes on.
    fn outputs_refused(&mut self, _now: Duration) -> bool {
        false
    }
    fn revoke(&mut self, _now: Duration, _: TopicPartition) {}
    fn release(&mut self, of: TopicPartition) -> bool;
}

pub(super) struct Subscribe {
    ledger: Ledger,
    delivered: VecDeque<(TopicPartition, Offset, Input)>,
    busy_until: Duration,
    outputs: Records,
    running: Commit,
}

/// Where an input's outputs go.
pub(super) fn sink_of(input: Input, world: &World) -> TopicPartition {
    TopicPartition {
        topic: world.truth.topics.sink,
        partition: PartitionIndex(input.key() as i32 % world.settings.partitions),
    }
}

impl Subscribe {
    pub(super) fn new(world: &mut World) -> Self {
        Self {
            ledger: Ledger::new(world.random.pick(&[2, 10, 100])),
            delivered: VecDeque::new(),
            busy_until: world.now,
            outputs: Records::new(),
            running: Commit::new(),
        }
    }
}

impl Mode for Subscribe {
    fn fetched(&mut self, reader: &Reader) {
        if reader.records.is_empty() {
            self.ledger.pass(reader.partition, reader.position());
        }
    }

    fn serve(&mut self, readers: &mut [Reader], world: &mut World) -> ControlFlow<()> {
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
                self.outputs
                    .entry(sink_of(input, world))
                    .or_default()
                    .push(input.output(OutputKind::Subscribe));
            }
        }
        assert_eq!(self.ledger.acknowledge(&positions, has_outputs), Ok(true));
        self.busy_until =
            world.now + world.random.spread(Duration::from_millis(1), Duration::from_millis(500));
        ControlFlow::Continue(())
    }

    fn begin_commit(&mut self, _: &World) -> Option<(Vec<Position>, Records)> {
        self.running = self.ledger.begin_commit()?;
        let positions = self.running.iter().map(|(of, done)| Position {
            partition: *of,
            next_offset: done.next_offset,
            metadata: String::new(),
        });
        Some((positions.collect(), std::mem::take(&mut self.outputs)))
    }

    fn committed(&mut self) {
        self.ledger.committed(&self.running);
    }

    fn release(&mut self, of: TopicPartition) -> bool {
        self.ledger.is_settled(of)
    }
}
