//! One fetch stream: reads a partition, and sends batches as they lie in the log or the records in them.
//!
//! Between two messages a stream holds only its offset and, for a reader that keeps up, the one batch it stands in,
//! decompressed. A batch of tiny records that was a kilobyte on the wire can be a hundred megabytes: it leaves in
//! pieces, and a reader that stops reading costs nothing but the pieces that are on their way.

mod decoding;

use std::{
    sync::{Arc, LazyLock},
    time::Duration,
};

use semel_broker_ops::{
    CLIENT_THREADS, Failure, Fetch, FetchOptions, FetchPosition, Fetched, Isolation, Operations, Origin,
    QuotaKind, Quotas, RequestContext, ServedBy, TopicRef, storage_failure,
};
use semel_kafka_wire::ErrorCode;
use semel_metadata::CoordinatorKind;
use semel_model::{Offset, OffsetRange, TopicId};
use semel_node::transport::grpc::ResponseShare;
use semel_proto::v1;
use semel_record::{
    BatchError, DecodeLimits, Upcoming, VisibleRecords,
    memory::{UNRESERVED_BYTES, leave_thread},
};
use semel_runtime::budget::{Budget, Permit, decoding::is_contended};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio_util::sync::CancellationToken;
use tonic::Status;

use self::decoding::{Decoding, Piece};
use crate::gate::{Gate, stopping};

/// Bytes of log in one message where the caller gave no limit, and the most it may ask for.
const FETCH_BYTES: u32 = 1 << 20;
const FETCH_BYTES_MAX: u32 = 8 << 20;
/// Bytes of decoded records in one message, in memory: below the 4 MiB that gRPC clients take by default.
const RECORDS_BYTES: usize = 2 << 20;
/// So much log is read without a reservation, once others have held the user's memory for so long.
const SHORT_BYTES: usize = 16 << 10;
const SHORT_AFTER: Duration = Duration::from_millis(100);
/// Reads beyond this size may meet a disk: they leave the network's threads alone.
const READ_IN_PLACE: u32 = 256 << 10;
/// How long a decompressed batch is kept for a reader that doesn't read. After that it is read and decompressed again
/// from where the reader is.
const KEEP: Duration = Duration::from_secs(1);

/// Fetches that hold, or keep a thread while they wait for, a batch over [`UNRESERVED_BYTES`].
static LARGE_BATCHES: LazyLock<Budget> = LazyLock::new(|| Budget::new("large_batches", 4));

/// A message with its memory, which the server counts once it has taken the message.
pub(crate) type Queued<T> = (Result<T, Status>, Option<Permit>);

/// A fetch of one partition.
pub(crate) struct Reading {
    fetch: Fetch,
    context: RequestContext,
    quotas: Arc<Quotas>,
    /// The next to be read, inclusive.
    offset: Offset,
    /// The log that the reader's first offset is from.
    offset_from: Option<TopicId>,
    pub(crate) log_id: String,
    /// Exclusive.
    end: Offset,
    decoded: bool,
    stop_at_end: bool,
    memory: Option<ResponseShare>,
    max_bytes: usize,
    /// The most that a read takes of it, unless it meets one large batch or record.
    read_bytes: usize,
    /// What that takes, until it has been sent.
    large_bytes: usize,
    /// Whether this read has no reservation, and so keeps to [`SHORT_BYTES`].
    is_short: bool,
    closed: CancellationToken,
}

/// What was found at the reader's offset.
enum Found {
    /// Nothing to read yet; a message without records, which says where the log ends.
    End(v1::FetchResponse),
    /// The records are being downloaded from the object store. The same message, but `stop_at_end` does not apply.
    Loading(v1::FetchResponse),
    /// To be sent as it is.
    Batches(v1::FetchResponse),
    Records(Box<Decoding>),
    /// One batch that takes so many bytes, which are not reserved.
    Large(usize),
}

impl Reading {
    /// Errors: those of a partition that is not here.
    pub(crate) fn new(
        gate: &Gate<Operations>,
        mut memory: Option<ResponseShare>,
        context: &RequestContext,
        request: v1::FetchRequest,
    ) -> Result<Self, Failure> {
        let ops = gate.get()?;
        let mut context = context.clone();
        if &*context.principal == semel_model::ANONYMOUS
            && CoordinatorKind::of_topic(&request.topic).is_some()
        {
            // Where nodes have no identity this is how coordinators load their shards, and no client's quota may hold them up.
            (context.origin, memory) = (Origin::Broker, None);
        }
        let max_bytes = match request.max_bytes {
            ..=0 => FETCH_BYTES,
            asked => asked.unsigned_abs().min(FETCH_BYTES_MAX),
        };
        let options = FetchOptions {
            isolation: isolation(request.isolation()),
            served_by: ServedBy::Leader,
            rack: None,
            max_bytes,
            min_bytes: 1,
        };
        let (mut fetch, offset) = (ops.records.fetch(&context, options), Offset(request.offset));
        fetch.add(
            TopicRef::Name(&request.topic),
            request.partition,
            FetchPosition { offset, max_bytes, leader_epoch: None },
        );
        fetch.check()?;
        let decoded = request.encoding() != v1::fetch_request::Encoding::Batches;
        let malformed = || Failure::new(ErrorCode::InvalidRequest, "log_id must be that of a response");
        let offset_from =
            (!request.log_id.is_empty()).then(|| TopicId::parse(&request.log_id).ok_or_else(malformed));
        Ok(Self {
            offset_from: offset_from.transpose()?,
            log_id: fetch.log_id().map(|id| id.to_string()).unwrap_or_default(),
            fetch,
            context,
            quotas: ops.quotas.clone(),
            offset,
            end: request.end_offset.map_or(Offset(i64::MAX), Offset),
            decoded,
            stop_at_end: request.stop_at_end,
            memory,
            read_bytes: max_bytes as usize + RECORDS_BYTES + if decoded { UNRESERVED_BYTES } else { 0 },
            large_bytes: 0,
            is_short: false,
            max_bytes: max_bytes as usize,
            closed: gate.closed(),
        })
    }

    /// Sends until the end, the reader's leaving, an error, or the broker's stop.
    pub(crate) async fn run(mut self, to: mpsc::Sender<Queued<v1::FetchResponse>>) {
        let closed = self.closed.clone();
        let ended = tokio::select! {
            ended = self.send_all(&to) => ended,
            // Not as a stream that came to its end: the reader must know that there may be more.
            () = closed.cancelled() => Err(stopping()),
        };
        drop(self);
        if let Err(failure) = ended {
            // A reader that has left doesn't want to know.
            let _ = to.send((Err(failure.into()), None)).await;
        }
    }

    async fn send_all(&mut self, to: &mpsc::Sender<Queued<v1::FetchResponse>>) -> Result<(), Failure> {
        self.check_log().await?;
        let (mut decoding, mut reserved) = (None, None);
        while self.offset < self.end {
            // Waits for the reader before it reads on.
            let room = if decoding.is_none() {
                drop(reserved.take());
                to.reserve().await
            } else if let Ok(room) = tokio::time::timeout(KEEP, to.reserve()).await {
                room
            } else {
                decoding = None;
                continue;
            };
            let Ok(room) = room else { return Ok(()) };
            let next = match decoding.take() {
                Some(decoding) => self.piece(decoding, Rest::Kept).await?,
                None => {
                    tokio::select! {
                        biased;
                        memory = async { self.quotas.throttle(&self.context, QuotaKind::Fetch).await; self.reserve().await } => reserved = memory,
                        () = to.closed() => return Ok(()),
                    }
                    let changed = self.fetch.subscribe();
                    match self.read().await? {
                        Found::Batches(message) => Next::Piece(Piece::undecoded(message), None),
                        Found::Large(bytes) => Next::Large(bytes),
                        Found::Records(decoding) => self.piece(decoding, Rest::Kept).await?,
                        Found::End(_) if self.stop_at_end => return Ok(()),
                        Found::End(_) | Found::Loading(_) => {
                            drop((room, reserved.take()));
                            tokio::select! {
                                () = changed.notified() => continue,
                                () = to.closed() => return Ok(()),
                            }
                        }
                    }
                }
            };
            let (piece, rest) = match next {
                Next::Piece(piece, rest) => (piece, rest),
                Next::Large(bytes) => {
                    self.large_bytes = bytes;
                    continue;
                }
            };
            self.offset = Offset(piece.message.next_offset);
            self.fetch.seek(self.offset);
            // Others must not wait for as long as this reader takes.
            let is_wanted = |rest: &Decoding| {
                rest.large.as_ref().is_some_and(|turn| turn.share().has_waiters() || is_contended())
            };
            let was_large = std::mem::take(&mut self.large_bytes) > RECORDS_BYTES;
            decoding = rest.filter(|rest| !was_large && !self.is_short && !is_wanted(rest));
            let memory = self.charge(&piece);
            room.send((Ok(piece.message), memory));
        }
        Ok(())
    }

    async fn check_log(&self) -> Result<(), Failure> {
        let Some(log_id) = self.offset_from else { return Ok(()) };
        self.fetch.check_log(log_id).await
    }

    /// Waits for long only once a short read has met a large batch.
    async fn reserve(&mut self) -> Option<(Option<Permit>, Permit)> {
        let memory = self.memory.as_ref()?;
        if self.large_bytes == 0 {
            let reserved = tokio::time::timeout(SHORT_AFTER, memory.0.acquire(self.read_bytes)).await.ok();
            self.is_short = reserved.is_none();
            self.fetch
                .limit(if self.is_short { self.max_bytes.min(SHORT_BYTES) } else { self.max_bytes } as u32);
            return reserved.map(|permit| (None, permit));
        }
        self.is_short = false;
        self.fetch.limit(self.max_bytes as u32);
        Some(match memory.apart(self.large_bytes) {
            Some(large) => {
                (Some(large.acquire(self.large_bytes).await), memory.0.acquire(self.read_bytes).await)
            }
            None => (None, memory.0.acquire(self.read_bytes + self.large_bytes).await),
        })
    }

    /// The largest batch or record that is reserved for.
    fn room(&self) -> usize {
        match self.memory {
            None => usize::MAX,
            Some(_) if self.is_short => SHORT_BYTES,
            Some(_) => RECORDS_BYTES.max(self.large_bytes),
        }
    }

    fn charge(&self, piece: &Piece) -> Option<Permit> {
        let memory = self.memory.as_ref()?;
        Some(memory.apart(piece.bytes).as_ref().unwrap_or(&memory.0).charge(piece.bytes))
    }

    /// One message: as soon as there is something to read, or without records once `wait` is over or the end is where
    /// to stop. What is read takes room, which is given back with the permit.
    pub(crate) async fn once(
        mut self,
        wait: Option<Duration>,
        room: Arc<Semaphore>,
    ) -> Result<(Option<Permit>, v1::FetchResponse, OwnedSemaphorePermit), Failure> {
        self.check_log().await?;
        let waited = async {
            match wait {
                Some(wait) => tokio::time::sleep(wait).await,
                None => std::future::pending().await,
            }
        };
        tokio::pin!(waited);
        let mut is_over = self.offset >= self.end;
        loop {
            self.quotas.throttle(&self.context, QuotaKind::Fetch).await;
            let permit = room.clone().acquire_owned().await;
            let permit =
                permit.map_err(|error| Failure::new(ErrorCode::UnknownServerError, error.to_string()))?;
            let (reserved, changed) = (self.reserve().await, self.fetch.subscribe());
            let undecoded = |message| Next::Piece(Piece::undecoded(message), None);
            let next = match self.read().await? {
                Found::Batches(message) => Some(undecoded(message)),
                Found::Records(decoding) => Some(self.piece(decoding, Rest::Dropped).await?),
                Found::Large(bytes) => Some(Next::Large(bytes)),
                Found::End(message) if self.stop_at_end => Some(undecoded(message)),
                Found::End(message) | Found::Loading(message) => is_over.then(|| undecoded(message)),
            };
            match next {
                Some(Next::Piece(piece, _)) => return Ok((self.charge(&piece), piece.message, permit)),
                Some(Next::Large(bytes)) => {
                    self.large_bytes = bytes;
                    continue;
                }
                None => {}
            }
            drop((reserved, permit));
            tokio::select! {
                () = changed.notified() => {}
                () = &mut waited => is_over = true,
            }
        }
    }

    /// What is at the offset.
    async fn read(&self) -> Result<Found, Failure> {
        let read = self.fetch.read().await.pop().transpose()?;
        let Fetched { read, .. } =
            read.ok_or_else(|| Failure::new(ErrorCode::UnknownServerError, "a fetch without a partition"))?;
        let mut template = v1::FetchResponse {
            next_offset: self.offset.get(),
            high_watermark: read.high_watermark.get(),
            last_stable_offset: read.last_stable_offset.get(),
            log_start_offset: read.log_start_offset.get(),
            log_id: self.log_id.clone(),
            ..Default::default()
        };
        let Some(slice) = read.slice else {
            return Ok(if read.more_follows { Found::Loading(template) } else { Found::End(template) });
        };
        let max_bytes = if self.is_short { SHORT_BYTES } else { self.max_bytes };
        if slice.len as usize > max_bytes.max(self.room()) {
            return Ok(Found::Large(slice.len as usize));
        }
        // Before the read, so that the client's other fetches do not pass meanwhile.
        self.quotas.charge(&self.context, QuotaKind::Fetch, slice.len.into());
        let bytes = if slice.len > READ_IN_PLACE {
            CLIENT_THREADS.offload((&self.context).into(), move || slice.read()).await?
        } else {
            slice.read()
        };
        let bytes = bytes.map_err(|error| storage_failure(&error))?;
        let last = semel_record::BatchHeaders::new(&bytes).filter_map(Result::ok).last();
        template.next_offset = last.map_or(self.offset, |(_, header)| header.next_offset()).get();
        if self.decoded {
            let range = OffsetRange { start: self.offset, end: self.end };
            let limits = DecodeLimits { decompressed_bytes_max: UNRESERVED_BYTES };
            let aborted = read.aborted.iter().map(|one| (one.first_offset, one.producer_id));
            let records = VisibleRecords::new(bytes.clone(), aborted, range, limits);
            return Ok(Found::Records(Box::new(Decoding::new(bytes, records, template, max_bytes))));
        }
        let aborted = read
            .aborted
            .iter()
            .map(|one| v1::AbortedTransaction {
                producer_id: one.producer_id.get(),
                first_offset: one.first_offset.get(),
            })
            .collect();
        Ok(Found::Batches(v1::FetchResponse { batches: bytes, aborted, ..template }))
    }

    /// The next message of what is being decoded.
    async fn piece(&self, mut decoding: Box<Decoding>, rest: Rest) -> Result<Next, Failure> {
        let room = self.room();
        loop {
            // Decompression is bounded in memory, not in time: off the network's threads.
            let filled = CLIENT_THREADS.offload((&self.context).into(), move || {
                let piece = decoding.piece(room);
                if rest == Rest::Kept && matches!(piece, Ok(Ok(Piece { last: false, .. }))) {
                    leave_thread();
                } else {
                    // Not when the result is taken: its task may be waiting for a partition whose append waits for this memory.
                    decoding.records.close();
                }
                (decoding, piece)
            });
            let (back, piece) = filled.await?;
            decoding = back;
            match piece {
                Ok(Ok(piece @ Piece { last, .. })) => {
                    return Ok(Next::Piece(piece, (!last).then_some(decoding)));
                }
                Ok(Err(Upcoming { bytes, .. })) => return Ok(Next::Large(bytes)),
                Err(BatchError::DecompressedTooLarge { .. }) if decoding.large.is_none() => {
                    decoding.large = Some(LARGE_BATCHES.of(&self.context).acquire(1).await);
                    decoding.records.raise(DecodeLimits::default());
                }
                Err(error) => {
                    return Err(CLIENT_THREADS
                        .offload((&self.context).into(), move || decoding.failure(error))
                        .await?);
                }
            }
        }
    }
}

/// What becomes of a decompressed batch after a message. Only a task that does nothing else may keep it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Rest {
    Kept,
    Dropped,
}

/// What a reader gets next.
enum Next {
    /// A message, and the rest of its batches if there is one.
    Piece(Piece, Option<Box<Decoding>>),
    /// Nothing, until so many bytes are reserved. It reads again then, so that it holds nothing while it waits.
    Large(usize),
}

pub(crate) fn isolation(asked: v1::Isolation) -> Isolation {
    match asked {
        v1::Isolation::ReadUncommitted => Isolation::ReadUncommitted,
        v1::Isolation::Unspecified | v1::Isolation::ReadCommitted => Isolation::ReadCommitted,
    }
}
