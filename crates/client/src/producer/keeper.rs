//! Records that can't be delivered: to a dead-letter topic, else to a local file, and only then their receipts fail.

use std::sync::Arc;

use futures::future::join_all;
use semel_client_core::producer::Reason;
use semel_model::Timestamp;
use semel_record::{Batch, BatchBuilder, BatchError, Codec, Compression, DecodeLimits};
use tokio::sync::{OnceCell, mpsc};

use super::{
    FailureLog, FailureLogError, Inner, Kept, Producer, Undelivered, receipt::Verdicts, sender::tell,
};
use crate::{DeadLetter, Error, NewRecord};

/// Batches that are taken care of at once.
const AT_ONCE: usize = 64;

/// A run of records that failed.
pub(super) struct Lost {
    pub(super) inner: Arc<Inner>,
    pub(super) verdicts: Arc<Verdicts>,
    pub(super) first: u32,
    pub(super) count: u32,
    pub(super) size: usize,
    pub(super) error: Undelivered,
    pub(super) records: Option<Batch>,
    /// Whoever waits for them knows.
    pub(super) is_told: bool,
}

/// When the runtime ends there is still time for the file.
impl Drop for Lost {
    fn drop(&mut self) {
        if !self.is_told {
            keep_now(&self.inner, &mut self.error, self.records.as_ref());
            self.verdicts.decide(self.first, self.count, Err(Arc::new(self.error.clone()).into()));
        }
    }
}

/// Takes care of lost records until the sender ends.
pub(super) async fn run(mut inbox: mpsc::UnboundedReceiver<Lost>) {
    let producer = OnceCell::new();
    let mut lost = Vec::new();
    while inbox.recv_many(&mut lost, AT_ONCE).await > 0 {
        join_all(lost.drain(..).map(|lost| keep(&producer, lost))).await;
    }
}

async fn keep(producer: &OnceCell<Producer>, mut lost: Lost) {
    let inner = Arc::clone(&lost.inner);
    match lost.records.as_ref().map(|batch| letters(batch, &lost.error)).transpose() {
        Ok(letters) => {
            lost.error.kept = put(&inner, producer, &lost.error, &letters.unwrap_or_default()).await;
        }
        Err(cause) => unreadable(&cause, &lost.error),
    }
    lost.is_told = true;
    let (first, count, size) = (lost.first, lost.count, lost.size);
    let error = Arc::new(lost.error.clone()).into();
    tell(&inner, inner.now(), &lost.verdicts, first, count, size, Err(error));
    inner.state().core.release(size);
    inner.room.notify_one();
    inner.keeping.send_modify(|keeping| *keeping -= 1);
    inner.wake.notify_one();
}

fn unreadable(cause: &BatchError, error: &Undelivered) {
    tracing::error!(%cause, %error, "cannot decode a failed batch, so its records are not saved");
}

/// Writes records to the failure log, if there is one, without leaving the thread: for when nothing else runs any more.
pub(super) fn keep_now(inner: &Inner, error: &mut Undelivered, records: Option<&Batch>) {
    let (Some(log), Some(batch)) = (&inner.config.failure_log, records) else { return };
    match letters(batch, error) {
        Ok(letters) => error.kept = written(log, log.append_now(&letters), error, letters.len()),
        Err(cause) => unreadable(&cause, error),
    }
}

/// Where the failure log has records, if it does.
fn written(
    log: &FailureLog,
    result: Result<(), FailureLogError>,
    error: &Undelivered,
    records: usize,
) -> Option<Kept> {
    match result {
        Ok(()) => Some(Kept::File(log.path().to_owned())),
        Err(cause) => {
            tracing::error!(cause = &cause as &dyn std::error::Error, %error, records, "cannot save failed records");
            None
        }
    }
}

/// Puts records where they are safe; `None`: there is no such place.
async fn put(
    inner: &Inner,
    producer: &OnceCell<Producer>,
    error: &Undelivered,
    letters: &[NewRecord],
) -> Option<Kept> {
    let log = inner.config.failure_log.as_ref();
    // A cluster that can't be reached takes no dead letters either.
    let reachable = error.reason != Reason::Unreachable || log.is_none();
    let mut hurries = inner.hurries.subscribe();
    let may_try = reachable && error.reason != Reason::Closed && !*hurries.borrow();
    let topic = inner.config.dead_letter_topic.as_deref().filter(|topic| may_try && **topic != *error.topic);
    if let Some(topic) = topic {
        let hurried = async { hurries.wait_for(|hurries| *hurries).await.is_ok() };
        let sent = tokio::select! {
            sent = send(inner, producer, topic, letters) => sent,
            // It may arrive all the same, and is then in both places.
            _ = hurried => Err(Error::Closed),
        };
        match sent {
            Ok(()) => return Some(Kept::Topic(topic.into())),
            Err(cause) => tracing::warn!(%cause, topic, "cannot write records to the dead-letter topic"),
        }
    }
    let Some(log) = log else {
        tracing::error!(%error, records = letters.len(), "cannot save failed records");
        return None;
    };
    written(log, log.append(letters).await, error, letters.len())
}

async fn send(
    inner: &Inner,
    producer: &OnceCell<Producer>,
    topic: &str,
    letters: &[NewRecord],
) -> Result<(), Error> {
    // A producer of its own, as the other's buffer may be full of what waits here.
    let start = || -> std::pin::Pin<Box<dyn Future<Output = Result<Producer, Error>> + Send>> {
        let (cluster, config) = (inner.cluster.clone(), inner.config.bare());
        Box::pin(async move { cluster.producer(config).await })
    };
    let producer = producer.get_or_try_init(start).await?;
    let mut receipts = Vec::with_capacity(letters.len());
    for letter in letters {
        receipts.push(producer.send(letter.to(topic)).await?);
    }
    for receipt in receipts {
        receipt.await?;
    }
    Ok(())
}

/// The records of a batch with headers that say whence they come and why.
fn letters(batch: &Batch, error: &Undelivered) -> Result<Vec<NewRecord>, BatchError> {
    let common = common(error);
    // These are the producer's own records, so they fit.
    let records = batch.records(&DecodeLimits { decompressed_bytes_max: i32::MAX as usize })?;
    records
        .map(|record| {
            let semel_record::Record { key, value, headers, timestamp, .. } = record?;
            let record = NewRecord { key, value, headers, timestamp: Some(timestamp) };
            Ok(DeadLetter { record, ..common.clone() }.write())
        })
        .collect()
}

/// A record that was sent again from the failure log, as it goes back there.
pub(super) fn letter(record: NewRecord, error: &Undelivered) -> NewRecord {
    DeadLetter { record, ..common(error) }.write()
}

/// What one failure says of all its records.
fn common(error: &Undelivered) -> DeadLetter {
    let common = DeadLetter {
        topic: error.topic.to_string(),
        partition: Some(error.partition),
        attempts: error.attempts,
        is_uncertain: error.uncertain,
        ..DeadLetter::default()
    };
    common.because(error)
}

/// Records as one batch, for a file.
pub(super) fn encode(records: &[NewRecord]) -> Result<Batch, BatchError> {
    let mut builder = BatchBuilder::new().compression(Compression::of(Codec::None));
    for record in records {
        let timestamp = record.timestamp.unwrap_or(Timestamp::NONE);
        builder.push(timestamp, record.key.as_deref(), record.value.as_deref(), &record.headers);
    }
    builder.build()
}
