//! Replaying: letters and the note that they were put back, in one transaction.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use semel_client::{
    Aborted, Cluster, Error, Fatal, Forwarder, ProducerRecord, Reason, Receipt, Transaction,
    TransactionError, Transactional, TransactionalConfig,
};
use tokio::time::Instant;

use crate::{
    Filter, Found, GROUP, Letters, Progress, Span, Summary, TooScattered, Unverified, names::NameChoice,
    origin::OriginCheck, summary::KINDS_MAX,
};

/// Between two attempts.
const PAUSE: Duration = Duration::from_millis(200);
/// Keys, values and headers in one transaction.
const BYTES_MAX: usize = 16 << 20;

/// What to put back, and how.
#[derive(Clone, Debug)]
pub struct Replay {
    /// The dead-letter topic.
    pub topic: String,
    /// Which letters.
    pub filter: Filter,
    /// The topic that they go to; `None`: each to its source, if that can be verified.
    pub to: Option<String>,
    /// Whether those that may have arrived go too.
    pub uncertain: bool,
    /// The most letters in one transaction.
    pub at_once: usize,
    /// Whether they are only counted.
    pub dry_run: bool,
    /// For how long failed transactions are repeated without progress.
    pub timeout: Duration,
}

/// What was done, or would be.
#[derive(Debug, Default)]
pub struct Tally {
    /// By the topic that they went to; beyond the first thousand, under `*`.
    pub topics: BTreeMap<String, i64>,
    /// The first thousand groups that could not handle them.
    pub groups: BTreeSet<String>,
    /// May have arrived, and were not asked for.
    pub uncertain: i64,
    /// Letters of share groups that have no record to put back.
    pub without_copy: i64,
    /// By source and cause.
    pub summary: Summary,
}

impl Tally {
    /// How many letters were put back.
    #[must_use]
    pub fn count(&self) -> i64 {
        self.topics.values().sum()
    }
}

/// Why not all letters were put back.
#[derive(Debug, thiserror::Error)]
pub enum ReplayError {
    /// A call failed, or a record was refused.
    #[error(transparent)]
    Client(#[from] Error),
    /// A transaction failed for good, or again and again.
    #[error(transparent)]
    Transaction(TransactionError),
    /// Only one replay of a topic runs at a time.
    #[error("another replay of this topic has begun, and goes on instead of this one")]
    Fenced,
    /// Its caller has stopped it.
    #[error("the replay was stopped")]
    Cancelled,
    /// The progress can't be noted.
    #[error(transparent)]
    TooScattered(#[from] TooScattered),
    /// All were put back but these, which need [`Replay::to`].
    #[doc(hidden)]
    #[error(transparent)]
    Unverified(Unverified),
}

/// Why a pass ended early.
enum Stopped {
    /// Nothing of the last transaction counts, or nobody knows: the group does.
    Again(ReplayError),
    /// A commit to both groups was refused. Any of its users can make the legacy group unusable, so the replay does without.
    WithoutLegacy,
    Failed(ReplayError),
}

impl From<ReplayError> for Stopped {
    fn from(error: ReplayError) -> Self {
        Self::Failed(error)
    }
}

impl From<Error> for Stopped {
    fn from(error: Error) -> Self {
        Self::Failed(error.into())
    }
}

fn stopped(error: TransactionError) -> Stopped {
    match error {
        TransactionError::Aborted(Aborted(Error::Undelivered(record)))
        | TransactionError::Fatal(Fatal(Error::Undelivered(record)))
            if record.reason == Reason::Refused =>
        {
            Stopped::Failed(Error::Undelivered(record).into())
        }
        TransactionError::Aborted(_) | TransactionError::Undecided(_) | TransactionError::Committed(_) => {
            Stopped::Again(ReplayError::Transaction(error))
        }
        TransactionError::Fenced(_) => Stopped::Failed(ReplayError::Fenced),
        TransactionError::Fatal(_) | TransactionError::Unavailable(_) => {
            Stopped::Failed(ReplayError::Transaction(error))
        }
    }
}

impl Replay {
    /// Puts back the chosen letters of `spans`. `tally` counts what was done, also if it fails. `is_cancelled` is asked before each
    /// transaction.
    pub async fn run(
        &self,
        cluster: &Cluster,
        spans: &[Span],
        is_cancelled: &(dyn Fn() -> bool + Sync),
        tally: &mut Tally,
    ) -> Result<(), ReplayError> {
        let mut names = Box::pin(NameChoice::by_rights(cluster, &self.topic)).await?;
        let mut heard = Instant::now();
        loop {
            let before = tally.count();
            let error = match Box::pin(self.attempt(cluster, &names, spans, is_cancelled, tally)).await {
                Ok(()) => return Ok(()),
                Err(Stopped::Failed(cause)) => return Err(cause),
                Err(Stopped::Again(error)) => error,
                Err(Stopped::WithoutLegacy) => {
                    names.has_both = false;
                    continue;
                }
            };
            if tally.count() > before {
                heard = Instant::now();
            }
            if heard.elapsed() >= self.timeout {
                return Err(error);
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    async fn attempt(
        &self,
        cluster: &Cluster,
        names: &NameChoice,
        spans: &[Span],
        is_cancelled: &(dyn Fn() -> bool + Sync),
        tally: &mut Tally,
    ) -> Result<(), Stopped> {
        let mut producer = if self.dry_run {
            None
        } else {
            // One for each dead-letter topic: what an earlier run left open is decided first, and one that still runs is fenced.
            if names.has_both {
                // Whoever else holds the legacy id must not be able to stop this replay.
                let _ = cluster
                    .transactional(&names.other.transactional_id, TransactionalConfig::default())
                    .await;
            }
            let id = &names.used.transactional_id;
            Some(cluster.transactional(id, TransactionalConfig::default()).await.map_err(stopped)?)
        };
        (tally.uncertain, tally.without_copy) = (0, 0);
        let mut progress = Progress::load(cluster, &self.topic, spans).await?;
        let forwarder = &Forwarder::new(cluster);
        let mut origins = OriginCheck::new(cluster, &self.topic);
        for span in spans {
            let Some(progress) = progress.remove(&span.partition) else { continue };
            let pass = Pass { cluster, forwarder, replay: self, is_cancelled, names, span: *span, progress };
            pass.run(&mut origins, producer.as_mut(), tally).await?;
        }
        origins.unverified.map_or(Ok(()), |letters| Err(ReplayError::Unverified(letters).into()))
    }
}

/// One partition, from its first letter that is not done to where it ended when the replay began.
struct Pass<'a> {
    cluster: &'a Cluster,
    forwarder: &'a Forwarder,
    replay: &'a Replay,
    is_cancelled: &'a (dyn Fn() -> bool + Sync),
    names: &'a NameChoice,
    span: Span,
    progress: Progress,
}

impl Pass<'_> {
    async fn run(
        mut self,
        origins: &mut OriginCheck<'_>,
        mut producer: Option<&mut Transactional>,
        tally: &mut Tally,
    ) -> Result<(), Stopped> {
        let span = self.span;
        let from = self.progress.position().max(span.from);
        if from >= span.until {
            return Ok(());
        }
        let mut letters = Letters::read(self.cluster, &self.replay.topic, Span { from, ..span });
        let (mut chosen, mut bytes, mut previous) = (Vec::new(), 0, from.get() - 1);
        while let Some(mut found) = letters.next().await? {
            let offset = found.place.offset;
            if !self.progress.has(offset) && self.replay.filter.has(found.place, &found.letter) {
                if found.lacks_copy {
                    tally.without_copy += 1;
                } else if found.letter.is_uncertain && !self.replay.uncertain {
                    tally.uncertain += 1;
                } else if self.replay.to.is_some() || origins.admits(&mut found).await? {
                    self.progress.add(offset);
                    bytes += size(&found);
                    chosen.push(found);
                }
            }
            self.progress.join(previous, offset);
            previous = offset;
            if chosen.len() >= self.replay.at_once || bytes >= BYTES_MAX {
                self.put_back(std::mem::take(&mut chosen), &mut producer, tally).await?;
                bytes = 0;
            }
        }
        if !chosen.is_empty() {
            self.put_back(chosen, &mut producer, tally).await?;
        }
        Ok(())
    }

    async fn put_back(
        &mut self,
        letters: Vec<Found>,
        producer: &mut Option<&mut Transactional>,
        tally: &mut Tally,
    ) -> Result<(), Stopped> {
        if (self.is_cancelled)() {
            return Err(ReplayError::Cancelled.into());
        }
        if let Some(producer) = producer {
            Box::pin(self.commit(&letters, producer)).await?;
        }
        for found in letters {
            tally.summary.add(&found, false);
            let topic = self.target(&found);
            let is_told_apart = tally.topics.len() < KINDS_MAX || tally.topics.contains_key(topic);
            *tally.topics.entry(if is_told_apart { topic } else { "*" }.to_owned()).or_default() += 1;
            if tally.groups.len() < KINDS_MAX {
                tally.groups.extend(found.letter.group);
            }
        }
        Ok(())
    }

    async fn commit(&mut self, letters: &[Found], producer: &mut Transactional) -> Result<(), Stopped> {
        let mut transaction = producer.begin().await.map_err(stopped)?;
        let has_both = match self.fill(&mut transaction, letters).await {
            Ok(has_both) => has_both,
            Err(stop) => {
                // Left open, it would hold up the targets' consumers. If this fails, its timeout ends it.
                let _ = transaction.abort().await;
                return Err(stop);
            }
        };
        transaction.commit().await.map_err(|error| match error {
            TransactionError::Aborted(Aborted(cause @ Error::Call { .. }))
            | TransactionError::Fatal(Fatal(cause @ Error::Call { .. }))
                if has_both && !cause.is_retriable() =>
            {
                Stopped::WithoutLegacy
            }
            error => stopped(error),
        })
    }

    /// Sends the letters and the progress. Returns whether that goes to both groups.
    async fn fill(&mut self, transaction: &mut Transaction<'_>, letters: &[Found]) -> Result<bool, Stopped> {
        let mut receipts = Vec::new();
        for found in letters {
            receipts.push(self.send(transaction, found).await?);
        }
        for receipt in receipts {
            if receipt.await.is_err() {
                // The commit fails, and reports the first cause.
                return Ok(false);
            }
        }
        let has_both = self.exclude_other(letters).await? && self.names.has_both;
        let position =
            self.progress.commit(&self.replay.topic, self.span.partition).map_err(ReplayError::from)?;
        if has_both {
            transaction.send_offsets(self.names.other.group.as_str(), [position.clone()]);
        }
        transaction.send_offsets(self.names.used.group.as_str(), [position]);
        Ok(has_both)
    }

    /// Fails if a replay under the other names may have these letters too. Returns whether its id is idle.
    ///
    /// Two ids do not fence each other. But each replay writes its records, then looks for the other's open transaction, and then at
    /// its committed progress, so at least one of two notices.
    async fn exclude_other(&mut self, letters: &[Found]) -> Result<bool, Stopped> {
        let other = &self.names.other;
        let open = other.open_topics(self.cluster).await?;
        if let Some(topics) = &open {
            // One of the two gives way for good, so that the other gets on.
            if self.names.used.group == GROUP {
                return Err(ReplayError::Fenced.into());
            }
            // Another tenant may hold the legacy id through a prefix, but cannot write to these topics.
            if letters.iter().any(|found| topics.iter().any(|topic| topic == self.target(found))) {
                return Err(Stopped::Again(ReplayError::Fenced));
            }
        }
        let known =
            Progress::load_group(self.cluster, &other.group, &self.replay.topic, &[self.span]).await?;
        for progress in known.values() {
            if letters.iter().any(|found| progress.has(found.place.offset)) {
                return Err(Stopped::Again(ReplayError::Fenced));
            }
            self.progress.merge(progress);
        }
        Ok(open.is_none())
    }

    fn target<'a>(&'a self, found: &'a Found) -> &'a str {
        self.replay.to.as_deref().unwrap_or(&found.letter.topic)
    }

    async fn send(&self, transaction: &Transaction<'_>, found: &Found) -> Result<Receipt, Stopped> {
        let topic = self.target(found);
        let count = self.cluster.topic(topic).await?.partitions.len();
        // Where it was, as its key may not decide that; but not in a topic that has no such partition.
        let partition = found.letter.partition.filter(|partition| {
            topic == found.letter.topic
                && usize::try_from(partition.get()).is_ok_and(|partition| partition < count)
        });
        let record = ProducerRecord { partition, ..found.letter.record.to(topic) };
        // A consumer's letter was in a log, where its key still stands. A producer's needs its key to be stored once.
        let was_stored = found.letter.offset.is_some();
        let record = if was_stored { self.forwarder.prepare(record).await? } else { record };
        transaction.send_with_receipt(record).await.map_err(stopped)
    }
}

fn size(found: &Found) -> usize {
    let record = &found.letter.record;
    let length = |bytes: &Option<bytes::Bytes>| bytes.as_ref().map_or(0, bytes::Bytes::len);
    let headers = record.headers.iter().map(|header| header.key.len() + length(&header.value));
    length(&record.key) + length(&record.value) + headers.sum::<usize>()
}
