//! What became of a record.
//!
//! The records of a batch share one [`Verdicts`], so a receipt costs no allocation.

use std::{
    collections::BTreeMap,
    fmt,
    future::{Future, poll_fn},
    ops::Range,
    pin::Pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Context, Poll, Waker},
    time::Duration,
};

use semel_client_core::producer::Acknowledged;
use semel_model::{Offset, PartitionIndex, Timestamp};
use semel_proto::v1;

use super::sender::guarded;
use crate::Error;

/// Where a record went.
///
/// ```no_run
/// # async fn example(receipt: semel_client::Receipt) -> Result<(), Box<dyn std::error::Error>> {
/// # use semel_client::Appended;
/// let Appended { partition, offset, .. } = receipt.await?;
/// # Ok(()) }
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Appended {
    /// Asked for, chosen by key, or sticky.
    pub partition: PartitionIndex,
    /// For a duplicate, the offset of the record that was stored first. `None`: a retry found the record in the log already,
    /// too far back for the broker to say where, or the first is in another partition.
    pub offset: Option<Offset>,
    /// The broker's time, if the topic stamps records; else the record's own.
    pub timestamp: Timestamp,
}

/// Where a record went, and whether it was there before.
///
/// ```no_run
/// # async fn example(receipt: semel_client::Receipt) -> Result<(), semel_client::Error> {
/// let semel_client::Confirmation { appended, is_duplicate, .. } = receipt.confirmation().await?;
/// # Ok(()) }
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Confirmation {
    /// The partition and offset of the record, or of the first one with its idempotency key.
    pub appended: Appended,
    /// Whether the broker dropped it, because a record with its idempotency key and content is stored.
    pub is_duplicate: bool,
}

/// Resolves when the record's fate is known. Dropping it leaves the record on its way.
///
/// ```no_run
/// # async fn example(producer: semel_client::Producer) -> Result<(), semel_client::Error> {
/// use semel_client::ProducerRecord;
///
/// let receipt = producer.send(ProducerRecord::to("orders").value("paid")).await?;
/// // Other records may be sent meanwhile.
/// println!("stored at {:?}", receipt.await?.offset);
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
#[must_use = "only the receipt says whether the record arrived"]
pub struct Receipt {
    pub(super) verdicts: Arc<Verdicts>,
    pub(super) index: u32,
    pub(super) timestamp: Timestamp,
}

/// Called once with the record's fate, in the producer's own task: it should be quick and must not block.
pub(super) type Callback = Box<dyn FnOnce(Result<Appended, Error>) + Send>;

/// What is known of a batch's records, and who wants to know it.
pub(super) struct Verdicts {
    pub(super) topic: Arc<str>,
    pub(super) partition: PartitionIndex,
    /// When its first record came.
    pub(super) opened_at: Duration,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Runs of records with one outcome: usually one run.
    decided: Vec<Run>,
    /// The first offsets of the records that were dropped as duplicates.
    duplicates: BTreeMap<u32, Option<Offset>>,
    wakers: BTreeMap<u32, Waker>,
    callbacks: BTreeMap<u32, (Timestamp, Callback)>,
}

struct Run {
    first: u32,
    count: u32,
    outcome: Result<Acknowledged, Error>,
}

impl Run {
    fn has(&self, index: u32) -> bool {
        index.checked_sub(self.first).is_some_and(|at| at < self.count)
    }

    fn offset(&self, acknowledged: &Acknowledged, index: u32) -> Option<Offset> {
        acknowledged.offset.map(|base| base.plus(i64::from(index - self.first)))
    }
}

impl State {
    /// `None`: the record is not decided.
    fn outcome(
        &self,
        index: u32,
        partition: PartitionIndex,
        own: Timestamp,
    ) -> Option<Result<Confirmation, Error>> {
        let run = self.decided.iter().find(|run| run.has(index))?;
        Some(run.outcome.clone().map(|acknowledged| {
            let first = self.duplicates.get(&index).copied();
            let offset = first.unwrap_or_else(|| run.offset(&acknowledged, index));
            let appended = Appended { partition, offset, timestamp: acknowledged.append_time.unwrap_or(own) };
            Confirmation { appended, is_duplicate: first.is_some() }
        }))
    }
}

impl Verdicts {
    pub(super) fn new(topic: Arc<str>, partition: PartitionIndex, opened_at: Duration) -> Self {
        Self { topic, partition, opened_at, state: Mutex::default() }
    }

    /// Takes note of the duplicates in the answer for `records`, before they are decided.
    pub(super) fn note_duplicates(&self, records: Range<u32>, duplicates: &[v1::Duplicate]) {
        let known = |duplicate: &v1::Duplicate| {
            let index = records.start.checked_add(u32::try_from(duplicate.index).ok()?)?;
            let first = (duplicate.first_offset >= 0).then_some(Offset(duplicate.first_offset));
            records.contains(&index).then_some((index, first))
        };
        self.state().duplicates.extend(duplicates.iter().filter_map(known));
    }

    /// Acknowledged records as runs whose offsets follow each other, each with its length: a duplicate is a run of its own.
    pub(super) fn runs(&self, first: u32, count: u32, whole: Acknowledged) -> Vec<(u32, Acknowledged)> {
        let stored = |from: u32, to: u32| {
            let offset = whole.offset.map(|base| base.plus(i64::from(from - first)));
            (from < to).then(|| (to - from, Acknowledged { offset, ..whole }))
        };
        let (mut runs, mut next) = (Vec::new(), first);
        for (&index, &offset) in self.state().duplicates.range(first..first + count) {
            runs.extend(stored(next, index));
            runs.push((1, Acknowledged { offset, ..whole }));
            next = index + 1;
        }
        runs.extend(stored(next, first + count));
        runs
    }

    /// Tells everybody who waits for these records.
    pub(super) fn decide(&self, first: u32, count: u32, outcome: Result<Acknowledged, Error>) {
        let run = Run { first, count, outcome };
        let mut state = self.state();
        let callbacks = std::mem::take(&mut state.callbacks);
        let (ours, others): (BTreeMap<_, _>, _) =
            callbacks.into_iter().partition(|(index, _)| run.has(*index));
        state.callbacks = others;
        let (wakers, others): (BTreeMap<_, _>, _) =
            std::mem::take(&mut state.wakers).into_iter().partition(|(index, _)| run.has(*index));
        state.wakers = others;
        state.decided.push(run);
        let told: Vec<_> = ours
            .into_iter()
            .filter_map(|(index, (own, callback))| {
                Some((callback, state.outcome(index, self.partition, own)?))
            })
            .collect();
        drop(state);
        wakers.into_values().for_each(Waker::wake);
        for (callback, outcome) in told {
            guarded("a record's callback", || callback(outcome.map(|one| one.appended)));
        }
    }

    /// Calls back once the record is decided: now, if it is.
    pub(super) fn call(&self, index: u32, own: Timestamp, callback: Callback) {
        let mut state = self.state();
        match state.outcome(index, self.partition, own) {
            None => {
                state.callbacks.insert(index, (own, callback));
            }
            Some(outcome) => {
                drop(state);
                callback(outcome.map(|one| one.appended));
            }
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Receipt {
    /// Waits as the receipt itself does, and also tells whether the record was a duplicate.
    ///
    /// ```no_run
    /// # async fn example(receipt: semel_client::Receipt) -> Result<(), semel_client::Error> {
    /// let was_sent_before = receipt.confirmation().await?.is_duplicate;
    /// # Ok(()) }
    /// ```
    pub async fn confirmation(self) -> Result<Confirmation, Error> {
        poll_fn(|context| self.poll_confirmation(context)).await
    }

    /// Calls back instead of being awaited, as [`Producer::send_then`](crate::Producer::send_then) does.
    ///
    /// ```no_run
    /// # fn example(receipt: semel_client::Receipt) {
    /// receipt.on_decided(|outcome| println!("{outcome:?}"));
    /// # }
    /// ```
    pub fn on_decided(self, told: impl FnOnce(Result<Appended, Error>) + Send + 'static) {
        self.verdicts.call(self.index, self.timestamp, Box::new(told));
    }

    fn poll_confirmation(&self, context: &Context<'_>) -> Poll<Result<Confirmation, Error>> {
        let mut state = self.verdicts.state();
        if let Some(outcome) = state.outcome(self.index, self.verdicts.partition, self.timestamp) {
            return Poll::Ready(outcome);
        }
        state.wakers.insert(self.index, context.waker().clone());
        Poll::Pending
    }
}

impl Future for Receipt {
    type Output = Result<Appended, Error>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        self.poll_confirmation(context).map_ok(|confirmation| confirmation.appended)
    }
}

impl fmt::Debug for Verdicts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Verdicts")
            .field("topic", &self.topic)
            .field("partition", &self.partition)
            .finish_non_exhaustive()
    }
}
