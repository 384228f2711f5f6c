//! A role for tests: counters that can be added to, waited for, and owed something.

use imbl::OrdSet;
use semel_metadata::{Change, ClusterImage, CoordinatorKind};
use semel_model::{Millis, PartitionIndex, ProducerEpoch, ProducerId};
use semel_rsm::{
    Answer, Ctx, Entry, Malformed, Outcome, StateMachine, Stored, TimerOp,
    shard::{CallError, Role},
};

/// What is asked of a shard of counters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Ask {
    /// Adds, and wakes who waits for the counter. Answered with the sum.
    Add(String, i64),
    /// The same by a record of a user's transaction, which here counts at once.
    AddFor(ProducerId, String, i64),
    Get(String),
    /// The same, below zero: such a reply needs a proof that the shard is held here.
    Surely(String),
    /// Waits for the next change.
    Await(String),
    /// Adds 1 after a while.
    Later(String, Millis),
    /// Makes an effect owed that adds 100 when it is performed.
    Owe(String),
    Settled(String),
    /// Writes so many bytes.
    Large(usize),
    /// Is refused.
    Fail,
    /// Notes, as soft state, that the cluster was seen at this index.
    Seen(u64),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Record {
    /// The sum after the change, and who made it if that was a user's transaction.
    Count(Option<ProducerId>, String, i64),
    Owed(String, bool),
    Padding(usize),
    Soft(String),
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Counters {
    counts: imbl::OrdMap<String, i64>,
    owed: OrdSet<String>,
    pub(crate) soft: OrdSet<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Refused;

impl Counters {
    pub(crate) fn get(&self, name: &str) -> i64 {
        self.counts.get(name).copied().unwrap_or(0)
    }

    fn add(&self, by: Option<ProducerId>, name: String, amount: i64) -> Outcome<Self> {
        let sum = self.get(&name) + amount;
        Outcome::write(vec![Record::Count(by, name.clone(), sum)], sum).waking(name, sum)
    }
}

impl StateMachine for Counters {
    type Request = Ask;
    type Reply = i64;
    type Error = Refused;
    type Record = Record;
    type Wait = String;
    type Timer = String;
    type Effect = String;

    fn handle(&self, _: &Ctx, request: Ask) -> Result<Outcome<Self>, Refused> {
        Ok(match request {
            Ask::Add(name, amount) => self.add(None, name, amount),
            Ask::AddFor(producer, name, amount) => self.add(Some(producer), name, amount),
            Ask::Get(name) => Outcome::read(self.get(&name)),
            Ask::Surely(name) => Outcome::read(-1 - self.get(&name)),
            Ask::Await(name) => {
                Outcome { answer: Answer::Park(name.clone()), ..Outcome::write(vec![Record::Soft(name)], 0) }
            }
            Ask::Later(name, after) => Outcome::read(0).timing(TimerOp::Set(name, after)),
            Ask::Owe(name) => Outcome::write(vec![Record::Owed(name, true)], 0),
            Ask::Settled(name) => {
                let sum = self.get(&name) + 100;
                Outcome::write(vec![Record::Owed(name.clone(), false), Record::Count(None, name, sum)], sum)
            }
            Ask::Large(bytes) => Outcome::write(vec![Record::Padding(bytes)], 0),
            Ask::Fail => return Err(Refused),
            Ask::Seen(index) => Outcome::write(vec![Record::Soft(format!("image {index}"))], 0),
        })
    }

    fn apply(&mut self, record: &Record) {
        match record {
            Record::Count(_, name, sum) => drop(self.counts.insert(name.clone(), *sum)),
            Record::Owed(name, true) => drop(self.owed.insert(name.clone())),
            Record::Owed(name, false) => drop(self.owed.remove(name)),
            Record::Soft(name) => drop(self.soft.insert(name.clone())),
            Record::Padding(_) => {}
        }
    }

    fn effects(&self) -> OrdSet<String> {
        self.owed.clone()
    }
}

impl Stored for Counters {
    fn encode(record: &Record) -> Entry {
        let plain = |name: &str, value| Entry::Plain { key: name.as_bytes().to_vec(), value };
        match record {
            Record::Count(None, name, sum) => plain(name, Some(sum.to_be_bytes().to_vec())),
            Record::Count(Some(producer_id), name, sum) => Entry::InTransaction {
                producer_id: *producer_id,
                producer_epoch: ProducerEpoch(0),
                key: name.as_bytes().to_vec(),
                value: Some(sum.to_be_bytes().to_vec()),
            },
            Record::Owed(name, owed) => plain(&format!("owed {name}"), owed.then(Vec::new)),
            Record::Padding(bytes) => plain("padding", Some(vec![0; *bytes])),
            Record::Soft(_) => Entry::Soft,
        }
    }

    fn decode(entry: Entry) -> Result<Option<Record>, Malformed> {
        let (producer, key, value) = match entry {
            Entry::Plain { key, value } => (None, key, value),
            Entry::InTransaction { producer_id, key, value, .. } => (Some(producer_id), key, value),
            Entry::Soft | Entry::Marker { .. } => return Ok(None),
        };
        let name = String::from_utf8(key).map_err(|error| Malformed(error.to_string()))?;
        if name == "padding" {
            return Ok(None);
        }
        if let Some(name) = name.strip_prefix("owed ") {
            return Ok(Some(Record::Owed(name.to_owned(), value.is_some())));
        }
        let sum = value.and_then(|value| value.try_into().ok()).map(i64::from_be_bytes);
        sum.map(|sum| Some(Record::Count(producer, name, sum)))
            .ok_or_else(|| Malformed("a count is 8 bytes".to_owned()))
    }

    fn snapshot(&self) -> Vec<Record> {
        let counts = self.counts.iter().map(|(name, sum)| Record::Count(None, name.clone(), *sum));
        counts.chain(self.owed.iter().map(|name| Record::Owed(name.clone(), true))).collect()
    }
}

/// Holds the shards of the offsets' topic.
#[derive(Debug, Default)]
pub(crate) struct Counting;

impl Role for Counting {
    type Machine = Counters;

    const KIND: CoordinatorKind = CoordinatorKind::Group;

    fn empty(&self, _: PartitionIndex) -> Counters {
        Counters::default()
    }

    fn activated(&self, image: &ClusterImage) -> Ask {
        Ask::Seen(image.index().get())
    }

    fn results_linger(&self) -> std::time::Duration {
        std::time::Duration::from_millis(2)
    }

    fn fired(&self, timer: String) -> Ask {
        Ask::Add(timer, 1)
    }

    fn metadata(&self, image: &ClusterImage, _: &[Change]) -> Option<Ask> {
        Some(Ask::Seen(image.index().get()))
    }

    fn abandoned(&self, wait: String) -> Option<Ask> {
        Some(Ask::Add(format!("{wait} gone"), 1))
    }

    fn needs_proof(&self, answer: &Result<i64, CallError<Refused>>) -> bool {
        matches!(answer, Ok(reply) if *reply < 0)
    }
}
