//! Replaying: letters and the note that they were put back, in one transaction.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures::future::BoxFuture;
use semel_client::{
    Aborted, Cluster, Error, Fatal, Forwarder, ProducerRecord, Reason, Transaction, TransactionError,
    Transactional, TransactionalConfig,
};
use semel_model::Backoff;
use tokio::time::Instant;

use crate::dlq::{
    Filter, Found, GROUP, Letters, Progress, Report, Span, Summary, TooScattered, Unverified,
    names::progress_groups, origin::OriginCheck, summary::KINDS_MAX, target::TargetCheck,
};

/// Between two attempts.
const BACKOFF: Backoff = Backoff::fixed(Duration::from_millis(200));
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
    #[error("another replay of this topic has started and taken over")]
    Fenced,
    /// Its caller has stopped it.
    #[error("the replay was stopped")]
    Cancelled,
    /// The progress can't be noted.
    #[error(transparent)]
    TooScattered(#[from] TooScattered),
}

/// Why a pass ended early.
enum Stopped {
    /// Nothing of the last transaction counts, or nobody knows: the group does.
    Again(TransactionError),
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
            Stopped::Again(error)
        }
        TransactionError::Fenced(_) => Stopped::Failed(ReplayError::Fenced),
        TransactionError::Fatal(_) | TransactionError::Unavailable(_) => {
            Stopped::Failed(ReplayError::Transaction(error))
        }
    }
}

impl Replay {
    /// Puts back the chosen letters of `spans`. `tally` counts what was done, also if it fails. `is_cancelled` is asked before each
    /// transaction. Letters whose source cannot be verified are left out: they need [`Replay::to`]. So are those that would repeat or
    /// overwrite work, unless it `is_forced`.
    pub fn run<'a>(
        &'a self,
        cluster: &'a Cluster,
        spans: &'a [Span],
        is_forced: bool,
        is_cancelled: &'a (dyn Fn() -> bool + Sync),
        tally: &'a mut Tally,
    ) -> BoxFuture<'a, Result<Report, ReplayError>> {
        Box::pin(async move {
            let groups = Box::pin(progress_groups(cluster, &self.topic)).await?;
            let (mut heard, mut retries) = (Instant::now(), BACKOFF.for_at_least(self.timeout));
            let mut targets = TargetCheck::new(cluster, &self.topic, is_forced);
            loop {
                let before = tally.count();
                let attempt = self.attempt(cluster, &groups, spans, &mut targets, is_cancelled, tally);
                let error = match Box::pin(attempt).await {
                    Ok(unverified) => return Ok(Report { unverified, ..targets.report }),
                    Err(Stopped::Failed(cause)) => return Err(cause),
                    Err(Stopped::Again(error)) => error,
                };
                if tally.count() > before {
                    heard = Instant::now();
                }
                let delay = retries.next_delay(heard.elapsed()).ok_or(ReplayError::Transaction(error))?;
                tokio::time::sleep(delay).await;
            }
        })
    }

    async fn attempt(
        &self,
        cluster: &Cluster,
        groups: &[String],
        spans: &[Span],
        targets: &mut TargetCheck<'_>,
        is_cancelled: &(dyn Fn() -> bool + Sync),
        tally: &mut Tally,
    ) -> Result<Option<Unverified>, Stopped> {
        let mut producer = if self.dry_run {
            None
        } else {
            // One for each dead-letter topic: what an earlier run left open is decided first, and one that still runs is fenced.
            let id = &format!("{GROUP}-{}", self.topic);
            Some(cluster.transactional(id, TransactionalConfig::default()).await.map_err(stopped)?)
        };
        (tally.uncertain, tally.without_copy, targets.report.withheld) = (0, 0, 0);
        let mut progress = Progress::load(cluster, &self.topic, spans).await?;
        let forwarder = &Forwarder::new(cluster);
        let mut origins = OriginCheck::new(cluster, &self.topic);
        for span in spans {
            let Some(progress) = progress.remove(&span.partition) else { continue };
            let pass = Pass { cluster, forwarder, replay: self, is_cancelled, groups, span: *span, progress };
            pass.run(&mut origins, targets, producer.as_mut(), tally).await?;
        }
        Ok(origins.unverified)
    }
}

/// One partition, from its first letter that is not done to where it ended when the replay began.
struct Pass<'a> {
    cluster: &'a Cluster,
    forwarder: &'a Forwarder,
    replay: &'a Replay,
    is_cancelled: &'a (dyn Fn() -> bool + Sync),
    groups: &'a [String],
    span: Span,
    progress: Progress,
}

impl Pass<'_> {
    async fn run(
        mut self,
        origins: &mut OriginCheck<'_>,
        targets: &mut TargetCheck<'_>,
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
                } else if (self.replay.to.is_some() || origins.admits(&mut found).await?)
                    && targets.admits(&mut found.letter, self.replay.to.as_deref()).await?
                {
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
        &self,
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

    async fn commit(&self, letters: &[Found], producer: &mut Transactional) -> Result<(), Stopped> {
        let position =
            self.progress.commit(&self.replay.topic, self.span.partition).map_err(ReplayError::from)?;
        let mut transaction = producer.begin().await.map_err(stopped)?;
        for found in letters {
            if let Err(stop) = self.send(&transaction, found).await {
                // Left open, it would hold up the targets' consumers. If this fails, its timeout ends it.
                let _ = transaction.abort().await;
                return Err(stop);
            }
        }
        for group in self.groups {
            transaction.send_offsets(group.as_str(), [position.clone()]);
        }
        transaction.commit().await.map_err(stopped)
    }

    fn target<'a>(&'a self, found: &'a Found) -> &'a str {
        self.replay.to.as_deref().unwrap_or(&found.letter.topic)
    }

    async fn send(&self, transaction: &Transaction<'_>, found: &Found) -> Result<(), Stopped> {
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
        transaction.send(record).await.map_err(stopped)
    }
}

fn size(found: &Found) -> usize {
    let record = &found.letter.record;
    let length = |bytes: &Option<bytes::Bytes>| bytes.as_ref().map_or(0, bytes::Bytes::len);
    let headers = record.headers.iter().map(|header| header.key.len() + length(&header.value));
    length(&record.key) + length(&record.value) + headers.sum::<usize>()
}
