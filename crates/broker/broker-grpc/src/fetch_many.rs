//! Many partitions over one fetch stream: each request is answered once, when its partition has something to read.
//!
//! A consumer of a thousand partitions would need as many streams otherwise, and those that it reads slowly would fill the
//! window that all streams of its connection share. Here it asks for no more than it has room for, and always reads.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{Arc, LazyLock},
    time::Duration,
};

use futures::{
    FutureExt as _, StreamExt as _, TryStreamExt as _,
    future::{AbortHandle, Abortable, BoxFuture},
    stream::{BoxStream, FuturesUnordered},
};
use semel_broker_ops::{CLIENT_THREADS, Failure, RequestContext};
use semel_kafka_wire::ErrorCode;
use semel_node::transport::grpc::ResponseShare;
use semel_proto::v1::{self, fetch_many_response::Outcome};
use semel_runtime::budget::{Budget, Permit, memory};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::Status;

use crate::{
    fetch::{Queued, Reading},
    gate::{OperationsGate, stopping},
};

/// Requests of one stream that wait for their answers.
const WAITING_MAX: usize = 250_000;
/// Those of all streams.
static WAITING: LazyLock<Budget> = LazyLock::new(|| {
    let bytes = memory::FETCH_PARTITIONS.bytes(2 * WAITING_MAX * WAITING_BYTES);
    Budget::new("grpc_fetch_partitions", bytes / WAITING_BYTES)
});
/// What one takes.
const WAITING_BYTES: usize = 2 << 10;

/// Answers that one stream may hold: read, and not sent yet.
const HELD_MAX: usize = 4;

/// An answer gives its room back once it is sent.
type Answer = (u64, Result<(Option<Permit>, v1::FetchResponse, OwnedSemaphorePermit), Failure>);

type Requests = BoxStream<'static, Result<v1::FetchManyRequest, Status>>;

/// The requests of one stream.
pub(crate) struct Fetches {
    gate: OperationsGate,
    memory: Option<ResponseShare>,
    context: RequestContext,
    closed: CancellationToken,
    /// What takes a request back, by its number.
    waiting: BTreeMap<u64, AbortHandle>,
    reads: FuturesUnordered<Abortable<BoxFuture<'static, Answer>>>,
    room: Arc<Semaphore>,
}

impl Fetches {
    pub(crate) fn new(gate: OperationsGate, memory: Option<ResponseShare>, context: RequestContext) -> Self {
        Self {
            closed: gate.closed(),
            gate,
            memory,
            context,
            waiting: BTreeMap::new(),
            reads: FuturesUnordered::new(),
            room: Arc::new(Semaphore::new(HELD_MAX)),
        }
    }

    /// Serves the requests in a task of their own.
    pub(crate) fn spawn(self, requests: Requests) -> ReceiverStream<Queued<v1::FetchManyResponse>> {
        let (sender, receiver) = mpsc::channel(1);
        tokio::spawn(CLIENT_THREADS.run((&self.context).into(), self.run(requests, sender)));
        ReceiverStream::new(receiver)
    }

    /// Until the client closes the stream or the broker stops. While the client does not read, only [`HELD_MAX`] answers are read for it.
    async fn run(mut self, mut requests: Requests, to: mpsc::Sender<Queued<v1::FetchManyResponse>>) {
        let mut unsent = VecDeque::<Answer>::new();
        loop {
            tokio::select! {
                // A request may take back an answer, so none is taken while one waits.
                request = requests.try_next(), if unsent.is_empty() => match request {
                    Ok(Some(request)) => {
                        unsent.extend(self.take(request).err().map(|(number, failure)| (number, Err(failure))));
                    }
                    Ok(None) => return,
                    Err(status) => {
                        self.reads.clear();
                        return drop(to.send((Err(status), None)).await);
                    }
                },
                // Also while the client does not read: a read that has begun holds turns that others wait for.
                Some(read) = self.reads.next() => unsent.extend(read.ok()),
                place = to.reserve(), if !unsent.is_empty() => {
                    let (Ok(place), Some((number, outcome))) = (place, unsent.pop_front()) else { return };
                    self.waiting.remove(&number);
                    let (outcome, memory) = match outcome {
                        Ok((memory, response, _room)) => (Outcome::Response(response), memory),
                        Err(failure) => (Outcome::Error(failure.to_grpc()), None),
                    };
                    place.send((Ok(v1::FetchManyResponse { number, outcome: Some(outcome) }), memory));
                }
                () = self.closed.cancelled() => {
                    self.reads.clear();
                    // A reader that has left doesn't want to know.
                    return drop(to.send((Err(stopping().into()), None)).await);
                }
                () = to.closed() => return,
            }
        }
    }

    fn take(&mut self, request: v1::FetchManyRequest) -> Result<(), (u64, Failure)> {
        let v1::FetchManyRequest { number, request, wait_ms } = request;
        if let Some(earlier) = self.waiting.remove(&number) {
            earlier.abort();
        }
        let Some(request) = request else { return Ok(()) };
        if self.waiting.len() >= WAITING_MAX {
            let text = format!("more than {WAITING_MAX} partitions are being read over one stream");
            return Err((number, Failure::new(ErrorCode::InvalidRequest, text)));
        }
        let Some(place) = WAITING.of(&self.context).try_acquire(self.memory.is_some().into()) else {
            let text = "the user reads too many partitions at this broker";
            return Err((number, Failure::new(ErrorCode::ThrottlingQuotaExceeded, text)));
        };
        let reading = Reading::new(&self.gate, self.memory.clone(), &self.context, request)
            .map_err(|failure| (number, failure))?;
        let wait = u64::try_from(wait_ms).ok().filter(|wait| *wait > 0).map(Duration::from_millis);
        let (handle, registration) = AbortHandle::new_pair();
        let room = self.room.clone();
        let read = async move {
            let _place = place;
            (number, reading.once(wait, room).await)
        };
        self.reads.push(Abortable::new(read.boxed(), registration));
        self.waiting.insert(number, handle);
        Ok(())
    }
}
