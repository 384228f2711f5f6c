//! A Process stream's [`Queue`], with a pool of handlers that answer in any order, late, twice or never.

use std::{collections::BTreeMap, ops::ControlFlow, time::Duration};

use semel_messaging::queue::{Blame, Config, Delivery, Outcome, Payload, Position, Queue, Retry};
use semel_model::TopicPartition;

use super::{
    mode::{Mode, sink_of},
    publish::Records,
    reader::Reader,
};
use crate::{
    Flaw,
    client::MESSAGE_BYTES,
    truth::messaging::{ATTEMPTS_MAX, Input, OutputKind, Poison},
    world::World,
};

const ACK_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) struct Process {
    queue: Queue<Input, Output>,
    orders_by_key: bool,
    /// By the time at which each ends, and its delivery id.
    handlers: BTreeMap<(Duration, u64), Input>,
}

struct Output(Vec<u8>);

impl Process {
    pub(super) fn new(world: &mut World) -> Self {
        let config = Config {
            max_in_flight: world.random.pick(&[2, 8, 100]),
            max_uncommitted: world.random.pick(&[4, 30, 1000]),
            ack_timeout: ACK_TIMEOUT,
            max_attempts: Some(ATTEMPTS_MAX),
        };
        let queue = Queue::new(config, world.random.next());
        Self { queue, orders_by_key: world.random.chance(500), handlers: BTreeMap::new() }
    }

    fn admit(&mut self, reader: &mut Reader, world: &World) {
        let of = reader.partition;
        while self.queue.wants_records()
            && self.queue.has_room(of)
            && let Some((offset, input)) = reader.records.pop_front()
        {
            let key = (self.orders_by_key && !world.has(Flaw::KeysUnordered)).then_some(input.key());
            self.queue.admit(world.now, (of, offset), key, input);
            self.queue.pass(of, reader.position());
        }
    }

    fn start_handler(&mut self, id: u64, input: Input, world: &mut World) {
        let takes = if world.goes_wrong(30) {
            world.random.between(ACK_TIMEOUT, 3 * ACK_TIMEOUT)
        } else {
            world.random.spread(Duration::from_millis(1), ACK_TIMEOUT / 2)
        };
        if world.random.chance(200) {
            // A second handler may extend a delivery that has ended.
            let _ = self.queue.extend(id, world.now + takes);
        }
        self.handlers.insert((world.now + takes, id), input);
    }

    /// Breaks if the handler crashes its process.
    fn end_handler(&mut self, id: u64, input: Input, world: &mut World) -> ControlFlow<()> {
        let now = world.now;
        // A late or repeated answer may be stale, which a handler ignores.
        let _ = match input.poison() {
            Some(Poison::Crashes) => return ControlFlow::Break(()),
            Some(Poison::Hangs) => Ok(()),
            Some(Poison::Fails) => self.queue.reject(now, id, Retry::Backoff, "failed"),
            Some(Poison::Invalid) => self.queue.reject(now, id, Retry::Never, "invalid"),
            None if world.goes_wrong(5) => return ControlFlow::Break(()),
            None if world.goes_wrong(50) => {
                let delay = world.random.pick(&[Duration::ZERO, ACK_TIMEOUT]);
                self.queue.reject(now, id, Retry::After(delay), "not now")
            }
            // The broker has no memory for the output.
            None if !self.queue.is_next(id) && world.goes_wrong(30) => self.queue.defer(id),
            poison @ (None | Some(Poison::OutputTooLarge)) => {
                let mut output = input.output(OutputKind::Process);
                if poison.is_some() {
                    output.resize(MESSAGE_BYTES, 0);
                }
                world.truth.messaging.acknowledged(input);
                self.queue.acknowledge(id, Output(output))
            }
        };
        if world.goes_wrong(30) {
            self.start_handler(id, input, world);
        }
        ControlFlow::Continue(())
    }

    fn end_handlers(&mut self, world: &mut World) -> ControlFlow<()> {
        while let Some(first) = self.handlers.first_entry().filter(|first| first.key().0 <= world.now) {
            let ((_, id), input) = first.remove_entry();
            self.end_handler(id, input, world)?;
        }
        ControlFlow::Continue(())
    }
}

impl Mode for Process {
    fn fetched(&mut self, reader: &Reader) {
        self.queue.open(reader.partition, reader.position(), &reader.metadata);
        if reader.records.is_empty() {
            self.queue.pass(reader.partition, reader.position());
        }
    }

    fn serve(&mut self, readers: &mut [Reader], world: &mut World) -> ControlFlow<()> {
        if self.end_handlers(world).is_break() || self.queue.expire(world.now).is_err() {
            self.queue.abandon();
            return ControlFlow::Break(());
        }
        self.queue.end_delays(world.now);
        if world.goes_wrong(20) {
            self.queue.resume_deferred();
        }
        readers.iter_mut().for_each(|reader| self.admit(reader, world));
        while let Some(Delivery { id, record: &input, count, .. }) = self.queue.deliver(world.now) {
            world.truth.check_messaging(|model| model.delivered(input, count, self.orders_by_key));
            self.start_handler(id, input, world);
        }
        ControlFlow::Continue(())
    }

    fn begin_commit(&mut self, world: &World) -> Option<(Vec<Position>, Records)> {
        let (positions, mut records) = (self.queue.begin_commit()?, Records::new());
        for (_, input, outcome) in self.queue.outcomes() {
            records.entry(sink_of(*input, world)).or_default().push(match outcome {
                Outcome::Outputs(Output(value)) => value.clone(),
                Outcome::DeadLetter { .. } => input.output(OutputKind::DeadLetter),
            });
        }
        Some((positions, records))
    }

    fn committed(&mut self) {
        self.queue.committed();
    }

    fn outputs_refused(&mut self, now: Duration) -> bool {
        !matches!(self.queue.outputs_refused(now, "too large"), Blame::DeadLetter(..))
    }

    fn revoke(&mut self, now: Duration, of: TopicPartition) {
        self.queue.revoke(now, of);
    }

    fn release(&mut self, of: TopicPartition) -> bool {
        self.queue.release(of)
    }
}

impl Payload for Input {
    fn bytes(&self) -> usize {
        size_of::<Self>()
    }
}

impl Payload for Output {
    fn bytes(&self) -> usize {
        self.0.len()
    }
}
