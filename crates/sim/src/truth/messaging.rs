//! The promises of Publish and Subscribe, checked against the replicated logs and what callers saw.

use std::collections::BTreeMap;

use semel_group::{Group, Record};
use semel_messaging::start::StartAt;
use semel_model::{Offset, PartitionIndex, ProducerId, TopicPartition};
use semel_record::{Batch, ControlRecord, DecodeLimits, Outcome};
use semel_rsm::{Entry, Stored as _};

use super::{Topics, Truth};

/// The group that reads the inputs.
pub(crate) const GROUP: &str = "subscribe";

const STORED_ONCE: &str = "a Publish stores each record at most once";
const ACKNOWLEDGED: &str = "a successful Publish has stored its records";
const SAFE_TO_RETRY: &str = "a Publish that is safe to retry has stored nothing";
const ATOMIC: &str = "an atomic Publish stores all its records or none";
const ONE_OUTPUT: &str = "each input has exactly one output";
const OFFSETS_COUNT: &str = "8: offsets count exactly when their transaction's records do";

/// The error is the broken promise, and what was seen.
pub(super) type Checked = Result<(), (&'static str, String)>;

/// What the messaging workload has done.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MessagingCounts {
    /// Committed inputs.
    pub inputs: u64,
    /// Committed outputs.
    pub outputs: u64,
    /// Dead jobs of a queue that were redriven.
    pub redriven: u64,
    /// Publish calls that failed as safe to retry.
    pub safe_failures: u64,
    /// Requests to remove a member or abort a transaction of a departed broker.
    pub orphans: u64,
}

/// A published record: a random number, which also determines its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Input(pub(crate) u64);

#[derive(Debug, Default)]
pub(crate) struct MessagingModel {
    /// Where the Subscribe group starts; `None` in a run without this workload.
    pub(crate) subscribe_start: Option<StartAt>,
    pub(crate) counts: MessagingCounts,
    publishes: BTreeMap<u64, Publish>,
    inputs: BTreeMap<Input, InputHistory>,
    log: BTreeMap<PartitionIndex, BTreeMap<Offset, Input>>,
    /// The first and the highest committed offset.
    offsets: BTreeMap<PartitionIndex, (Offset, Offset)>,
    /// Without a marker yet.
    open: BTreeMap<(TopicPartition, ProducerId), Vec<Write>>,
}

#[derive(Debug)]
struct Publish {
    inputs: Vec<Input>,
    is_atomic: bool,
    /// What its caller was told; `None` if the outcome is unknown.
    is_stored: Option<bool>,
}

#[derive(Debug, Default)]
struct InputHistory {
    position: Option<(PartitionIndex, Offset)>,
    outputs: u32,
}

#[derive(Clone, Copy, Debug)]
enum Write {
    Input(Input, PartitionIndex, Offset),
    Output(Input),
    Offset(PartitionIndex, Offset),
    /// An offset in a transaction, after which a lower one was committed without a transaction. The later record wins.
    Overridden(Offset),
}

impl Input {
    /// From its own value, or that of an output.
    pub(crate) fn of(value: Option<&[u8]>) -> Self {
        Self(u64::from_be_bytes(*value.and_then(<[u8]>::first_chunk).expect("a value begins with its input")))
    }

    pub(crate) fn value(self) -> Vec<u8> {
        self.0.to_be_bytes().into()
    }

    pub(crate) const fn key(self) -> u32 {
        (self.0 % 5) as u32
    }

    /// Whether the Subscribe caller acknowledges it without an output.
    pub(crate) const fn is_filtered(self) -> bool {
        self.0.is_multiple_of(3)
    }
}

impl Truth {
    pub(crate) fn check_messaging(&mut self, check: impl FnOnce(&mut MessagingModel) -> Checked) {
        if let Err((invariant, seen)) = check(&mut self.messaging) {
            self.fail(invariant, None, seen);
        }
    }
}

impl MessagingModel {
    pub(crate) fn start(&self) -> StartAt {
        self.subscribe_start.unwrap_or(StartAt::Earliest)
    }

    pub(crate) fn publish_began(&mut self, number: u64, inputs: Vec<Input>, is_atomic: bool) {
        self.inputs.extend(inputs.iter().map(|input| (*input, InputHistory::default())));
        self.publishes.insert(number, Publish { inputs, is_atomic, is_stored: None });
    }

    /// The caller was told that everything is stored, or that nothing is.
    pub(crate) fn publish_ended(&mut self, number: u64, is_stored: bool) {
        self.counts.safe_failures += u64::from(!is_stored);
        self.publishes.entry(number).and_modify(|publish| publish.is_stored = Some(is_stored));
    }

    /// Whether all transactions have ended, and the group has committed past all inputs.
    pub(crate) fn is_settled(&self) -> Result<(), String> {
        if let Some(open) = self.open.first_key_value() {
            return Err(format!("a transaction is open: {open:?}"));
        }
        for (partition, inputs) in &self.log {
            let next = self.offsets.get(partition).map_or(Offset::ZERO, |(_, next)| *next);
            if let Some((offset, _)) = inputs.range(next..).next() {
                return Err(format!("the group has not committed {offset} of partition {partition}"));
            }
        }
        Ok(())
    }

    /// What must hold once everything has settled.
    pub(crate) fn check_end(&self) -> Checked {
        for (number, Publish { inputs, is_atomic, is_stored }) in &self.publishes {
            let stored = inputs.iter().filter(|input| self.inputs[input].position.is_some()).count();
            let seen = || format!("Publish {number} has stored {stored} of {} records", inputs.len());
            match is_stored {
                Some(true) => require(stored == inputs.len(), ACKNOWLEDGED, seen),
                Some(false) => require(stored == 0, SAFE_TO_RETRY, seen),
                None => require(!is_atomic || stored == 0 || stored == inputs.len(), ATOMIC, seen),
            }?;
        }
        for (input, history) in &self.inputs {
            let is_read = history.position.is_some_and(|(partition, offset)| {
                self.start() == StartAt::Earliest
                    || self.offsets.get(&partition).is_some_and(|(first, _)| offset >= *first)
            });
            let expected = u32::from(is_read && !input.is_filtered());
            require(history.outputs == expected, ONE_OUTPUT, || {
                format!("{history:?}, expected {expected:?}")
            })?;
        }
        Ok(())
    }

    /// Takes a batch that has just been replicated: of inputs, of outputs, or of the groups' topic.
    pub(super) fn replicated(&mut self, id: TopicPartition, batch: &Batch, topics: &Topics) -> Checked {
        let (header, limits) = (&batch.header, DecodeLimits::default());
        let writes = if header.attributes.is_control() {
            let Ok(Some(ControlRecord::EndTransaction(marker))) = ControlRecord::of(batch, &limits) else {
                return Ok(());
            };
            self.open
                .remove(&(id, header.producer_id))
                .filter(|_| marker.outcome == Outcome::Commit)
                .unwrap_or_default()
        } else if header.attributes.is_transactional() {
            self.open.entry((id, header.producer_id)).or_default().extend(writes_in(id, batch, topics));
            return Ok(());
        } else {
            let writes = writes_in(id, batch, topics);
            writes.iter().for_each(|write| self.override_open_offsets(*write));
            writes
        };
        writes.into_iter().try_for_each(|write| self.committed(write))
    }

    fn override_open_offsets(&mut self, plain: Write) {
        let Write::Offset(partition, offset) = plain else { return };
        for open in self.open.values_mut().flatten() {
            if let Write::Offset(of, pending) = *open
                && of == partition
                && offset < pending
            {
                *open = Write::Overridden(pending);
            }
        }
    }

    fn committed(&mut self, write: Write) -> Checked {
        match write {
            Write::Input(input, partition, offset) => {
                self.counts.inputs += 1;
                self.log.entry(partition).or_default().insert(offset, input);
                let before = self.inputs.entry(input).or_default().position.replace((partition, offset));
                require(before.is_none(), STORED_ONCE, || format!("{write:?} is also at {before:?}"))
            }
            Write::Output(input) => {
                self.counts.outputs += 1;
                let history = self.inputs.entry(input).or_default();
                history.outputs += 1;
                require(history.outputs == 1, ONE_OUTPUT, || format!("{write:?} for {history:?}"))
            }
            Write::Overridden(offset) => Err((OFFSETS_COUNT, format!("a late commit has undone {offset}"))),
            Write::Offset(partition, offset) => {
                let (_, highest) = self.offsets.entry(partition).or_insert((offset, offset));
                *highest = offset.max(*highest);
                Ok(())
            }
        }
    }
}

fn writes_in(id: TopicPartition, batch: &Batch, topics: &Topics) -> Vec<Write> {
    let payload = batch.payload(&DecodeLimits::default());
    let writes = payload.iter().flat_map(|payload| payload.views()).flatten().filter_map(|view| {
        if id.topic == topics.source {
            let offset = batch.header.base_offset.plus(view.offset_delta.into());
            return Some(Write::Input(Input::of(view.value), id.partition, offset));
        }
        if id.topic == topics.sink {
            return Some(Write::Output(Input::of(view.value)));
        }
        let entry = Entry::Plain { key: view.key?.to_vec(), value: view.value.map(<[u8]>::to_vec) };
        let Ok(Some(Record::Offset { key, offset })) = Group::decode(entry) else { return None };
        (*key.group_id == *GROUP).then_some(Write::Offset(key.partition, offset?.offset))
    });
    writes.collect()
}

pub(super) fn require(holds: bool, invariant: &'static str, seen: impl FnOnce() -> String) -> Checked {
    if holds { Ok(()) } else { Err((invariant, seen())) }
}
