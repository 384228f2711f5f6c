//! The promises of Publish, Subscribe and Process, checked against the replicated logs and what callers saw.

use std::collections::BTreeMap;

use semel_group::{Group, Record};
use semel_messaging::start::StartAt;
use semel_model::{Offset, PartitionIndex, ProducerId, TopicPartition};
use semel_record::{Batch, ControlRecord, DecodeLimits, Outcome};
use semel_rsm::{Entry, Stored as _};

use super::{Topics, Truth};

/// Failed deliveries until a record is dead-lettered.
pub(crate) const ATTEMPTS_MAX: u32 = 3;

const STORED_ONCE: &str = "a Publish stores each record at most once";
const ACKNOWLEDGED: &str = "a successful Publish has stored its records";
const SAFE_TO_RETRY: &str = "a Publish that is safe to retry has stored nothing";
const ATOMIC: &str = "an atomic Publish stores all its records or none";
const ONE_OUTPUT: &str = "each input has exactly one output or dead-letter record";
const OFFSETS_COUNT: &str = "8: offsets count exactly when their transaction's records do";
const ATTEMPTS: &str = "only deliveries count as attempts";
const KEY_ORDER: &str = "records with the same key are processed in order";

/// The error is the broken promise, and what was seen.
pub(super) type Checked = Result<(), (&'static str, String)>;

/// What the messaging workload has done.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MessagingCounts {
    /// Committed inputs.
    pub inputs: u64,
    /// Committed outputs of both groups.
    pub outputs: u64,
    /// Committed dead-letter records.
    pub dead_letters: u64,
    /// Publish calls that failed as safe to retry.
    pub safe_failures: u64,
    /// Requests to remove a member or abort a transaction of a departed broker.
    pub orphans: u64,
}

/// How a group reads the inputs. There is one group for each.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Api {
    Subscribe,
    Process,
}

/// A published record: a random number, which also determines its key and what handlers do with it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Input(pub(crate) u64);

/// What goes wrong with every delivery of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Poison {
    Fails,
    /// The handler asks for a dead-letter record at once.
    Invalid,
    Hangs,
    Crashes,
    OutputTooLarge,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OutputKind {
    Subscribe,
    Process,
    DeadLetter,
}

#[derive(Debug, Default)]
pub(crate) struct MessagingModel {
    /// Where the Subscribe group starts; `None` in a run without this workload.
    pub(crate) subscribe_start: Option<StartAt>,
    pub(crate) counts: MessagingCounts,
    publishes: BTreeMap<u64, Publish>,
    inputs: BTreeMap<Input, InputHistory>,
    log: BTreeMap<PartitionIndex, BTreeMap<Offset, Input>>,
    /// The first and the highest committed offset.
    offsets: BTreeMap<(Api, PartitionIndex), (Offset, Offset)>,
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
    /// By [`Api`].
    outputs: [u32; 2],
    /// These two are of Process.
    deliveries: u32,
    was_acknowledged: bool,
}

#[derive(Clone, Copy, Debug)]
enum Write {
    Input(Input, PartitionIndex, Offset),
    Output(Input, OutputKind),
    Offset(Api, PartitionIndex, Offset),
    /// An offset in a transaction, after which a lower one was committed without a transaction. The later record wins.
    Overridden(Offset),
}

impl Api {
    pub(crate) const ALL: [Self; 2] = [Self::Subscribe, Self::Process];

    pub(crate) const fn group(self) -> &'static str {
        match self {
            Self::Subscribe => "subscribe",
            Self::Process => "process",
        }
    }
}

impl Input {
    /// From its own value, or that of an output.
    pub(crate) fn of(value: Option<&[u8]>) -> Self {
        Self(u64::from_be_bytes(*value.and_then(<[u8]>::first_chunk).expect("a value begins with its input")))
    }

    pub(crate) fn value(self) -> Vec<u8> {
        self.0.to_be_bytes().into()
    }

    pub(crate) fn output(self, kind: OutputKind) -> Vec<u8> {
        [self.value(), vec![kind as u8]].concat()
    }

    pub(crate) const fn key(self) -> u32 {
        (self.0 % 5) as u32
    }

    /// Whether the Subscribe caller acknowledges it without an output.
    pub(crate) const fn is_filtered(self) -> bool {
        self.0.is_multiple_of(3)
    }

    pub(crate) fn poison(self) -> Option<Poison> {
        let all = [Poison::Fails, Poison::Invalid, Poison::Hangs, Poison::Crashes, Poison::OutputTooLarge];
        all.get((self.0 % 128) as usize).copied()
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
    pub(crate) fn start(&self, api: Api) -> StartAt {
        self.subscribe_start.filter(|_| api == Api::Subscribe).unwrap_or(StartAt::Earliest)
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

    /// A Process handler got a record with this delivery count.
    pub(crate) fn delivered(&mut self, input: Input, count: u32, is_ordered: bool) -> Checked {
        let history = self.inputs.entry(input).or_default();
        history.deliveries += 1;
        // A delivery that expires, and whose late outputs are refused, fails twice.
        let failures_each = if input.poison() == Some(Poison::OutputTooLarge) { 2 } else { 1 };
        require(count - 1 <= (history.deliveries - 1) * failures_each, ATTEMPTS, || {
            format!("count {count} for {history:?}")
        })?;
        let Some((partition, offset)) = history.position else {
            return Err(("5: readers see what is committed and nothing else", format!("{input:?}")));
        };
        let mut earlier = self.log[&partition].range(..offset).map(|(_, earlier)| *earlier);
        let Some(previous) = earlier.rfind(|earlier| earlier.key() == input.key()) else { return Ok(()) };
        let may_be_done = self.inputs[&previous].was_acknowledged || self.may_be_dead_lettered(previous);
        require(may_be_done || !is_ordered, KEY_ORDER, || {
            format!("{offset} overtook {:?}", self.inputs[&previous])
        })
    }

    pub(crate) fn acknowledged(&mut self, input: Input) {
        self.inputs.entry(input).or_default().was_acknowledged = true;
    }

    /// Whether all transactions have ended, and both groups have committed past all inputs.
    pub(crate) fn is_settled(&self) -> Result<(), String> {
        if let Some(open) = self.open.first_key_value() {
            return Err(format!("a transaction is open: {open:?}"));
        }
        for (partition, inputs) in &self.log {
            for api in Api::ALL {
                let next = self.offsets.get(&(api, *partition)).map_or(Offset::ZERO, |(_, next)| *next);
                if let Some((offset, input)) = inputs.range(next..).next() {
                    return Err(format!(
                        "{api:?} has not committed {offset} of partition {partition} ({:?})",
                        input.poison()
                    ));
                }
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
            let expected = Api::ALL.map(|api| {
                let is_read = history.position.is_some_and(|(partition, offset)| {
                    self.start(api) == StartAt::Earliest
                        || self.offsets.get(&(api, partition)).is_some_and(|(first, _)| offset >= *first)
                });
                u32::from(is_read && (api == Api::Process || !input.is_filtered()))
            });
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
        let Write::Offset(api, partition, offset) = plain else { return };
        for open in self.open.values_mut().flatten() {
            if let Write::Offset(group, of, pending) = *open
                && (group, of) == (api, partition)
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
            Write::Output(input, kind) => {
                if kind == OutputKind::DeadLetter {
                    self.counts.dead_letters += 1;
                    require(self.may_be_dead_lettered(input), ATTEMPTS, || {
                        format!("{write:?} for {:?}", self.inputs[&input])
                    })?;
                } else {
                    self.counts.outputs += 1;
                }
                let api = if kind == OutputKind::Subscribe { Api::Subscribe } else { Api::Process };
                let history = self.inputs.entry(input).or_default();
                history.outputs[api as usize] += 1;
                require(history.outputs[api as usize] == 1, ONE_OUTPUT, || {
                    format!("{write:?} for {history:?}")
                })
            }
            Write::Overridden(offset) => Err((OFFSETS_COUNT, format!("a late commit has undone {offset}"))),
            Write::Offset(api, partition, offset) => {
                let (_, highest) = self.offsets.entry((api, partition)).or_insert((offset, offset));
                *highest = offset.max(*highest);
                Ok(())
            }
        }
    }

    fn may_be_dead_lettered(&self, input: Input) -> bool {
        self.inputs[&input].deliveries
            >= match input.poison() {
                Some(Poison::Invalid) => 1,
                Some(Poison::OutputTooLarge) => ATTEMPTS_MAX.div_ceil(2),
                _ => ATTEMPTS_MAX,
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
            let kinds = [OutputKind::Subscribe, OutputKind::Process, OutputKind::DeadLetter];
            return Some(Write::Output(Input::of(view.value), kinds[usize::from(*view.value?.last()?)]));
        }
        let entry = Entry::Plain { key: view.key?.to_vec(), value: view.value.map(<[u8]>::to_vec) };
        let Ok(Some(Record::Offset { key, offset })) = Group::decode(entry) else { return None };
        let api = Api::ALL.into_iter().find(|api| *key.group_id == *api.group())?;
        Some(Write::Offset(api, key.partition, offset?.offset))
    });
    writes.collect()
}

pub(super) fn require(holds: bool, invariant: &'static str, seen: impl FnOnce() -> String) -> Checked {
    if holds { Ok(()) } else { Err((invariant, seen())) }
}
