//! A local file for records that could not be delivered, and sending them later.
//!
//! The file is a row of record batches, each a run of records that failed together, with the headers of a dead letter;
//! their checksums show where a crash cut the end off. A record with the key `replayed` and no headers is a mark: its value
//! is the position in the file (8 bytes, big-endian) before which everything was sent again. When nothing is left to send
//! the file is emptied.

use std::{
    collections::BTreeMap,
    io,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use bytes::Bytes;
use semel_client_core::producer::Reason;
use semel_env::{Disk, DiskFile, Open, RealDisk};
use semel_proto::v1::ErrorCode;
use semel_record::{Batch, BatchError, BatchHeader, DecodeLimits, LOG_OVERHEAD};

use super::{
    Producer,
    keeper::{self, encode},
};
use crate::{DeadLetter, Error, NewRecord, ProducerRecord};

/// The file grows no further than this.
const BYTES_MAX: u64 = 1 << 30;
/// A batch larger than a producer can make is no batch.
const BATCH_BYTES_MAX: usize = i32::MAX as usize;
/// Key of a mark.
const REPLAYED: &[u8] = b"replayed";

/// Why a failure log can't be used.
///
/// ```no_run
/// # async fn example(producer: semel_client::Producer, log: semel_client::FailureLog) -> Result<(), Box<dyn std::error::Error>> {
/// # use semel_client::{Doubtful, FailureLogError};
/// if let Err(FailureLogError::Send { cause, .. }) = log.replay(&producer, Doubtful::Skip).await {
///     println!("the rest stays for later: {cause}");
/// }
/// # Ok(()) }
/// ```
#[derive(Debug, thiserror::Error)]
pub enum FailureLogError {
    /// The disk refuses.
    #[error("cannot use failure log {}", path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// The reason.
        #[source]
        cause: io::Error,
    },
    /// It has reached its bound of 1 GiB.
    #[error("failure log {} is full: replay it", path.display())]
    Full {
        /// The file.
        path: PathBuf,
    },
    /// The records make no batch.
    #[error("cannot write records into a failure log")]
    Batch(#[from] BatchError),
    /// A record could not be sent again. It is still there, and so is what follows it.
    #[error("cannot send a record of failure log {} again: replay it later", path.display())]
    Send {
        /// The file.
        path: PathBuf,
        /// What happened to the record.
        #[source]
        cause: Error,
    },
}

/// What to do with records that may have arrived although their producer gave them up.
///
/// ```no_run
/// # async fn example(producer: semel_client::Producer, log: semel_client::FailureLog) -> Result<(), Box<dyn std::error::Error>> {
/// # use semel_client::Doubtful;
/// // Rather twice than never.
/// log.replay(&producer, Doubtful::Send).await?;
/// # Ok(()) }
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Doubtful {
    /// Send them: they may then be there twice.
    Send,
    /// Leave them out: they may then be missing.
    Skip,
}

/// What a replay did.
///
/// ```no_run
/// # async fn example(producer: semel_client::Producer, log: semel_client::FailureLog) -> Result<(), Box<dyn std::error::Error>> {
/// # use semel_client::{Doubtful, Replayed};
/// let Replayed { sent, skipped, refused } = log.replay(&producer, Doubtful::Skip).await?;
/// # Ok(()) }
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Replayed {
    /// Records that were sent and acknowledged.
    pub sent: u64,
    /// Doubtful records that were left out.
    pub skipped: u64,
    /// Records that a broker refused once more, or whose topic is gone. They stay in the log.
    pub refused: u64,
}

/// A file that keeps records which could not be delivered, on stable storage before their receipts fail. Cheap to clone.
///
/// ```no_run
/// # async fn example(cluster: semel_client::Cluster) -> Result<(), Box<dyn std::error::Error>> {
/// use semel_client::{Doubtful, FailureLog, ProducerConfig};
///
/// let log = FailureLog::open("orders.failed")?;
/// let config = ProducerConfig { failure_log: Some(log.clone()), ..ProducerConfig::default() };
/// let producer = cluster.producer(config).await?;
/// // What an earlier run, or an outage, left behind:
/// let replayed = log.replay(&producer, Doubtful::Skip).await?;
/// println!("{} records made good", replayed.sent);
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct FailureLog<D: Disk = RealDisk> {
    shared: Arc<Shared<D>>,
}

#[derive(Debug)]
struct Shared<D: Disk> {
    path: PathBuf,
    state: Mutex<State<D::File>>,
    /// Held by the one replay.
    replay: tokio::sync::Mutex<()>,
    /// Held by whoever appends, first come, first served: so runs lie in the order in which they failed.
    turn: tokio::sync::Mutex<()>,
}

#[derive(Debug)]
struct State<F> {
    file: F,
    /// Everything before is whole.
    end: u64,
    /// Everything before was sent again.
    replayed: u64,
    /// Bytes that were in the file before it was emptied, so that places can be told apart for ever.
    emptied: u64,
}

impl FailureLog {
    /// Opens or makes the file. What a crash left half written at its end is cut off: nobody was told that it is safe.
    ///
    /// Errors: [`FailureLogError::Io`].
    ///
    /// ```no_run
    /// let log = semel_client::FailureLog::open("orders.failed")?;
    /// # Ok::<(), semel_client::FailureLogError>(())
    /// ```
    pub fn open(path: impl Into<PathBuf>) -> Result<Self, FailureLogError> {
        Self::open_on(&RealDisk, path)
    }
}

impl<D: Disk> FailureLog<D> {
    /// The same on a disk of the caller's.
    pub(crate) fn open_on(disk: &D, path: impl Into<PathBuf>) -> Result<Self, FailureLogError> {
        let path = path.into();
        let failed = |cause| FailureLogError::Io { path: path.clone(), cause };
        let open = || {
            let file = disk.open(&path, Open::Create)?;
            let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
            disk.sync_dir(parent.unwrap_or(Path::new(".")))?;
            let mut state = State { file, end: 0, replayed: 0, emptied: 0 };
            while let Some(batch) = batch_at(&state.file, state.end)? {
                state.replayed = mark(&batch).unwrap_or(state.replayed).min(state.end);
                state.end += batch.bytes.len() as u64;
            }
            if state.file.len()? > state.end {
                state.file.set_len(state.end)?;
                state.file.sync_all()?;
            }
            state.skip_marks()?;
            Ok(state)
        };
        let state = Mutex::new(open().map_err(failed)?);
        Ok(Self {
            shared: Arc::new(Shared {
                path,
                state,
                replay: tokio::sync::Mutex::default(),
                turn: tokio::sync::Mutex::default(),
            }),
        })
    }

    /// The file's path.
    ///
    /// ```no_run
    /// # fn example(log: semel_client::FailureLog) {
    /// println!("see {}", log.path().display());
    /// # }
    /// ```
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.shared.path
    }

    /// Whether nothing waits to be sent again.
    ///
    /// ```no_run
    /// # fn example(log: semel_client::FailureLog) {
    /// assert!(log.is_empty(), "records of an earlier run are not delivered yet");
    /// # }
    /// ```
    #[must_use]
    pub fn is_empty(&self) -> bool {
        let state = self.shared.state();
        state.replayed == state.end
    }

    /// Keeps dead letters; on stable storage when this returns.
    pub(crate) async fn append(&self, letters: &[NewRecord]) -> Result<(), FailureLogError> {
        if letters.is_empty() {
            return Ok(());
        }
        let (shared, batch) = (Arc::clone(&self.shared), encode(letters)?);
        let _turn = self.shared.turn.lock().await;
        shared.run(move |shared| shared.append(&batch)).await
    }

    /// The same on this thread, which waits for the disk.
    pub(super) fn append_now(&self, letters: &[NewRecord]) -> Result<(), FailureLogError> {
        self.shared.append(&encode(letters)?)
    }

    /// Sends everything again that is kept here, in order, and takes out what was acknowledged.
    ///
    /// Records go to the partition that they were for. What a broker refuses again goes behind the others, for the next replay.
    /// `producer` says how records are sent; its interceptors have seen these already. If the process dies while a run of records
    /// that failed together is sent, that run is sent again by the next replay.
    ///
    /// Errors: [`FailureLogError::Send`] if the cluster does not take records just now; then the rest stays for the next replay.
    ///
    /// ```no_run
    /// # async fn example(log: semel_client::FailureLog, producer: semel_client::Producer)
    /// # -> Result<(), semel_client::FailureLogError> {
    /// log.replay(&producer, semel_client::Doubtful::Skip).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn replay(&self, producer: &Producer, doubtful: Doubtful) -> Result<Replayed, FailureLogError> {
        let _one = self.shared.replay.lock().await;
        let mut done = Replayed::default();
        // What fails while this goes on is for the next replay.
        let end = self.shared.state().end_ever();
        let mut own = None;
        while let Some(batch) = Arc::clone(&self.shared).run(move |shared| shared.next(end)).await? {
            let failed = |cause| FailureLogError::Send { path: self.shared.path.clone(), cause };
            // If these fail, this log has them already: nobody else is to keep them.
            let producer = match &own {
                Some(producer) => producer,
                None => own.insert(producer.bare().await.map_err(failed)?),
            };
            let run = send(&batch, producer, doubtful).await?;
            if run.is_as_before {
                // All of it stays where it is.
                return run.stopped.map_or(Ok(done), |cause| Err(failed(cause)));
            }
            let size = batch.bytes.len() as u64;
            self.append(&run.left.into_values().collect::<Vec<_>>()).await?;
            Arc::clone(&self.shared).run(move |shared| shared.replayed(size)).await?;
            done.sent += run.done.sent;
            done.skipped += run.done.skipped;
            done.refused += run.done.refused;
            if let Some(cause) = run.stopped {
                return Err(failed(cause));
            }
        }
        Ok(done)
    }
}

/// What became of a run of letters that was sent again.
#[derive(Default)]
struct Run {
    done: Replayed,
    /// Those that are to stay in the log, by number, with what is known of them now.
    left: BTreeMap<usize, NewRecord>,
    /// Why there is no use in going on.
    stopped: Option<Error>,
    /// Nothing is known of any of them that was not known before.
    is_as_before: bool,
}

async fn send(batch: &Batch, producer: &Producer, doubtful: Doubtful) -> Result<Run, BatchError> {
    let (mut run, mut underway) = (Run { is_as_before: true, ..Run::default() }, Vec::new());
    let records = batch.records(&DecodeLimits { decompressed_bytes_max: BATCH_BYTES_MAX })?;
    for (at, record) in records.enumerate() {
        let record = record?;
        let letter = NewRecord {
            key: record.key,
            value: record.value,
            headers: record.headers,
            timestamp: Some(record.timestamp),
        };
        let Some(dead) = DeadLetter::read(letter.clone()) else { continue };
        if dead.is_uncertain && doubtful == Doubtful::Skip {
            run.done.skipped += 1;
            continue;
        }
        let sent = if run.stopped.is_none() {
            // Its key may not decide where it goes, so it goes where it was to go.
            let record = ProducerRecord { partition: dead.partition, ..dead.record.to(&dead.topic) };
            Some(producer.send(record).await)
        } else {
            None
        };
        match sent {
            Some(Ok(receipt)) => underway.push((at, letter, dead, receipt)),
            Some(Err(error)) => run.keep(at, letter, error),
            None => drop(run.left.insert(at, letter)),
        }
    }
    for (at, letter, dead, receipt) in underway {
        match receipt.await {
            Ok(_) => {
                run.done.sent += 1;
                run.is_as_before = false;
            }
            Err(Error::Undelivered(error)) if error.uncertain && !dead.is_uncertain => {
                run.is_as_before = false;
                run.keep(at, keeper::letter(dead.record, &error), Error::Undelivered(error));
            }
            Err(error) => run.keep(at, letter, error),
        }
    }
    run.is_as_before &= run.done.refused == 0 && !run.left.is_empty();
    Ok(run)
}

impl Run {
    /// A letter could not be delivered this time either.
    fn keep(&mut self, at: usize, letter: NewRecord, why: Error) {
        self.left.insert(at, letter);
        let is_refused = match &why {
            Error::Undelivered(error) => error.reason == Reason::Refused,
            Error::BufferFull { .. } | Error::Closed => false,
            // Its topic, or its partition there, is gone.
            _ => why.code() == Some(ErrorCode::UnknownTopicOrPartition) || !why.is_retriable(),
        };
        if is_refused {
            tracing::warn!(
                error = &why as &dyn std::error::Error,
                "a record from the failure log was rejected again"
            );
            self.done.refused += 1;
        } else {
            self.stopped.get_or_insert(why);
        }
    }
}

impl<D: Disk> Shared<D> {
    fn state(&self) -> MutexGuard<'_, State<D::File>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs what may wait for the disk where that harms nobody.
    async fn run<T: Send + 'static>(
        self: Arc<Self>,
        work: impl FnOnce(&Self) -> Result<T, FailureLogError> + Send + 'static,
    ) -> Result<T, FailureLogError> {
        let path = self.path.clone();
        let ended = |cause| FailureLogError::Io { path, cause: io::Error::other(cause) };
        tokio::task::spawn_blocking(move || work(&self)).await.map_err(ended)?
    }

    fn failed(&self, cause: io::Error) -> FailureLogError {
        FailureLogError::Io { path: self.path.clone(), cause }
    }

    fn append(&self, batch: &Batch) -> Result<(), FailureLogError> {
        let mut state = self.state();
        if state.end + batch.bytes.len() as u64 > BYTES_MAX {
            return Err(FailureLogError::Full { path: self.path.clone() });
        }
        state.append(batch).map_err(|cause| self.failed(cause))
    }

    /// The first batch that was not sent again, if it lies before `end`.
    fn next(&self, end: u64) -> Result<Option<Batch>, FailureLogError> {
        let state = self.state();
        if state.replayed == state.end || state.emptied + state.replayed >= end {
            return Ok(None);
        }
        batch_at(&state.file, state.replayed).map_err(|cause| self.failed(cause))
    }

    /// The next `size` bytes were sent again.
    fn replayed(&self, size: u64) -> Result<(), FailureLogError> {
        let mut state = self.state();
        state.replayed += size;
        let position = Bytes::copy_from_slice(&state.replayed.to_be_bytes());
        let mark = NewRecord {
            key: Some(Bytes::from_static(REPLAYED)),
            value: Some(position),
            ..NewRecord::default()
        };
        let mark = encode(&[mark])?;
        let noted = state.skip_marks().and_then(|()| {
            // An empty file needs no mark.
            if state.replayed == state.end { Ok(()) } else { state.append(&mark) }
        });
        noted.map_err(|cause| self.failed(cause))
    }
}

impl<F: DiskFile> State<F> {
    /// All bytes that were ever written.
    const fn end_ever(&self) -> u64 {
        self.emptied + self.end
    }

    /// After a failed write the next one starts at the same place.
    fn append(&mut self, batch: &Batch) -> io::Result<()> {
        self.file.write_all_at(&batch.bytes, self.end)?;
        self.file.sync_data()?;
        self.end += batch.bytes.len() as u64;
        Ok(())
    }

    /// Moves on to the next batch that is to be sent again, and empties the file if there is none.
    fn skip_marks(&mut self) -> io::Result<()> {
        while let Some(batch) = batch_at(&self.file, self.replayed)?
            && mark(&batch).is_some()
        {
            self.replayed += batch.bytes.len() as u64;
        }
        if self.replayed == self.end && self.end > 0 {
            self.file.set_len(0)?;
            self.file.sync_all()?;
            self.emptied += self.end;
            (self.end, self.replayed) = (0, 0);
        }
        Ok(())
    }
}

/// What a mark says; `None`: it is no mark.
fn mark(batch: &Batch) -> Option<u64> {
    let record = batch.records(&DecodeLimits::default()).ok()?.next()?.ok()?;
    let position = record.value.as_deref().and_then(|value| value.try_into().ok())?;
    (record.headers.is_empty() && record.key.as_deref() == Some(REPLAYED))
        .then(|| u64::from_be_bytes(position))
}

/// The whole batch at `offset`; `None`: there is none, or not all of it.
fn batch_at(file: &impl DiskFile, offset: u64) -> io::Result<Option<Batch>> {
    let left = file.len()?.saturating_sub(offset);
    if left < BatchHeader::SIZE as u64 {
        return Ok(None);
    }
    let header = file.read_vec_at(BatchHeader::SIZE, offset)?;
    let Ok(header) = BatchHeader::parse(&header) else { return Ok(None) };
    let size = header.size_in_bytes();
    if size < LOG_OVERHEAD || size as u64 > left {
        return Ok(None);
    }
    let batch = Batch::parse(Bytes::from(file.read_vec_at(size, offset)?)).ok();
    Ok(batch.filter(|batch| batch.verify_crc().is_ok()))
}
