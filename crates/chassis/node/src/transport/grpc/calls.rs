//! Many small calls through one stream.
//!
//! A unary call costs a stream of HTTP/2 with its headers, spans and wake-ups, several times what a small request costs
//! itself. Here whatever is to be sent at the moment goes as one message, and so do the answers that are there. Calls are
//! begun in the order in which they were made, which unary ones are not.

use std::{
    collections::BTreeMap,
    future::Future,
    marker::PhantomData,
    panic::AssertUnwindSafe,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Waker},
};

use futures::{FutureExt as _, Stream, StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use opentelemetry::{context::FutureExt as _, trace::TraceContextExt as _};
use parking_lot::Mutex;
use prost::Message;
use semel_proto::{
    internal::v1::{
        CallsRequest, CallsResponse,
        calls_request::Call,
        calls_response::{Answer, answer::Result as Outcome},
    },
    v1::{Error, ErrorCode},
};
use semel_runtime::{shutdown::Watcher, telemetry::trace_context};
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;
use tonic::{Response, Status, Streaming};

/// Calls without an answer, of one stream; further ones wait. The same on both sides.
const UNDER_WAY_MAX: usize = 4096;
/// Calls that wait to be sent.
const QUEUED_MAX: usize = 256;
/// A message that has this many bytes gets no further call or answer.
const MESSAGE_BYTES: usize = 256 << 10;

/// Why a call has no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// It never left: there is no connection, or none any more.
    #[error("not sent, there is no connection")]
    NotSent,
    /// The stream broke with the call under way: it may have taken effect.
    #[error("the connection broke: {0}")]
    Broken(Error),
    /// The server refused it.
    #[error(transparent)]
    Refused(Error),
}

impl From<CallError> for Error {
    fn from(error: CallError) -> Self {
        match error {
            CallError::Refused(error) => error,
            CallError::NotSent | CallError::Broken(_) => {
                Self::new(ErrorCode::NetworkException, error.to_string())
            }
        }
    }
}

/// The calling side of one stream, for requests `Q` with answers `A`. Cheap to clone; the stream ends with the last clone.
pub struct Calls<Q, A> {
    queue: mpsc::Sender<Queued>,
    types: PhantomData<fn(Q) -> A>,
}

impl<Q, A> Clone for Calls<Q, A> {
    fn clone(&self) -> Self {
        Self { queue: self.queue.clone(), types: PhantomData }
    }
}

impl<Q, A> std::fmt::Debug for Calls<Q, A> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Calls").field("is_over", &self.queue.is_closed()).finish()
    }
}

struct Queued {
    call: Call,
    caller: Caller,
}

type Caller = oneshot::Sender<Result<bytes::Bytes, CallError>>;

impl<Q, A> Calls<Q, A> {
    /// Whether the stream has ended: another one is needed.
    #[must_use]
    pub fn is_over(&self) -> bool {
        self.queue.is_closed()
    }
}

impl<Q: Message, A: Message + Default> Calls<Q, A> {
    /// Opens the stream with `open`, a generated client's method. Returns at once; must be called within a runtime.
    pub fn new<F>(open: impl FnOnce(Outgoing) -> F + Send + 'static) -> Self
    where
        F: Future<Output = Result<Response<Streaming<CallsResponse>>, Status>> + Send,
    {
        let (queue, queued) = mpsc::channel(QUEUED_MAX);
        let unanswered = Arc::new(Mutex::new(Unanswered::default()));
        let outgoing = Outgoing { queued, unanswered: unanswered.clone() };
        tokio::spawn(async move {
            let why = match open(outgoing).await {
                Ok(answers) => receive(answers.into_inner(), &unanswered).await,
                Err(status) => status,
            };
            unanswered.lock().end(&Error::from_status(&why));
        });
        Self { queue, types: PhantomData }
    }

    /// Makes a call. It is in its place behind earlier ones as soon as this was polled, unless hundreds wait to be sent.
    ///
    /// Dropping the future withdraws the wait, not the call. Errors: [`CallError`].
    pub async fn call(&self, request: &Q) -> Result<A, CallError> {
        let (caller, answer) = oneshot::channel();
        let context = trace_context::current();
        let call =
            Call { number: 0, request: request.encode_to_vec().into(), traceparent: traceparent(&context) };
        self.queue.send(Queued { call, caller }).await.map_err(|_| CallError::NotSent)?;
        // Whatever left is answered or failed by name: dropped is what was still in the queue.
        let answer = answer.await.map_err(|_| CallError::NotSent)??;
        A::decode(answer).map_err(|cause| {
            CallError::Refused(Error::new(
                ErrorCode::UnknownServerError,
                format!("malformed response: {cause}"),
            ))
        })
    }
}

fn traceparent(context: &opentelemetry::Context) -> String {
    if context.span().span_context().is_valid() { trace_context::to_text(context) } else { String::new() }
}

#[derive(Default)]
struct Unanswered {
    last: u64,
    callers: BTreeMap<u64, Caller>,
    /// No answer will come any more.
    is_over: bool,
    /// Of the sending side, which waits for calls, for room here, or for the end.
    waiting: Option<Waker>,
}

impl Unanswered {
    fn end(&mut self, why: &Error) {
        self.is_over = true;
        self.waiting.take().into_iter().for_each(Waker::wake);
        for caller in std::mem::take(&mut self.callers).into_values() {
            // Who has gone needs no answer.
            let _ = caller.send(Err(CallError::Broken(why.clone())));
        }
    }
}

async fn receive(mut answers: Streaming<CallsResponse>, unanswered: &Mutex<Unanswered>) -> Status {
    loop {
        let message = match answers.message().await {
            Ok(Some(message)) => message,
            Ok(None) => return Status::unavailable("the server ended the stream"),
            Err(status) => return status,
        };
        let mut unanswered = unanswered.lock();
        let was_full = unanswered.callers.len() >= UNDER_WAY_MAX;
        for Answer { number, result } in message.answers {
            let Some(caller) = unanswered.callers.remove(&number) else { continue };
            let _ = caller.send(match result {
                Some(Outcome::Response(response)) => Ok(response),
                Some(Outcome::Error(error)) => Err(CallError::Refused(error)),
                None => {
                    Err(CallError::Refused(Error::new(ErrorCode::UnknownServerError, "an empty response")))
                }
            });
        }
        if was_full && let Some(waker) = unanswered.waiting.take() {
            waker.wake();
        }
    }
}

/// What is sent: the connection takes it as it has room.
pub struct Outgoing {
    queued: mpsc::Receiver<Queued>,
    unanswered: Arc<Mutex<Unanswered>>,
}

impl Stream for Outgoing {
    type Item = CallsRequest;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<CallsRequest>> {
        let this = self.get_mut();
        let (mut calls, mut size) = (Vec::new(), 0);
        while size < MESSAGE_BYTES {
            let mut unanswered = this.unanswered.lock();
            if unanswered.is_over {
                // What is still queued was never sent, and its callers learn it when this is dropped.
                return Poll::Ready(None);
            }
            unanswered.waiting.get_or_insert_with(|| cx.waker().clone()).clone_from(cx.waker());
            if unanswered.callers.len() >= UNDER_WAY_MAX {
                break;
            }
            match this.queued.poll_recv(cx) {
                Poll::Ready(Some(Queued { mut call, caller })) => {
                    unanswered.last += 1;
                    call.number = unanswered.last;
                    unanswered.callers.insert(call.number, caller);
                    size += call.request.len();
                    calls.push(call);
                }
                // The last one is sent before the end is said.
                Poll::Ready(None) if calls.is_empty() => return Poll::Ready(None),
                Poll::Ready(None) | Poll::Pending => break,
            }
        }
        if calls.is_empty() { Poll::Pending } else { Poll::Ready(Some(CallsRequest { calls })) }
    }
}

/// The answering side: a stream of answers to the calls of `incoming`, each by `answer`, which is begun in the order of the
/// calls and goes on beside the others.
///
/// Once `stop` is cancelled it takes no further calls, and ends when those under way are answered.
pub fn answer_calls<Q, A, F>(
    incoming: Streaming<CallsRequest>,
    stop: CancellationToken,
    answer: impl Fn(Q) -> F + Send + Unpin + 'static,
) -> impl Stream<Item = Result<CallsResponse, Status>> + Send + 'static
where
    Q: Message + Default,
    A: Message,
    F: Future<Output = Result<A, Status>> + Send + 'static,
{
    let begin = move |Call { number, request, traceparent }: Call| {
        let work = match Q::decode(request) {
            Ok(request) => AssertUnwindSafe(answer(request)).catch_unwind(),
            Err(cause) => {
                let error = Error::new(ErrorCode::InvalidRequest, cause.to_string());
                return std::future::ready(Answer { number, result: Some(Outcome::Error(error)) }).boxed();
            }
        };
        // Not an async block, which would hold `work` twice.
        let answer = work.map(move |ended| {
            // One that panics must not end the others' stream.
            let result = match ended.unwrap_or_else(|_| Err(Status::internal("the response was abandoned"))) {
                Ok(response) => Outcome::Response(response.encode_to_vec().into()),
                Err(status) => Outcome::Error(Error::from_status(&status)),
            };
            Answer { number, result: Some(result) }
        });
        match trace_context::from_text(&traceparent) {
            Some(parent) => answer.with_context(parent).boxed(),
            None => answer.boxed(),
        }
    };
    Answering {
        incoming: Some(incoming),
        stop: Watcher::new(stop),
        begin,
        under_way: FuturesUnordered::new(),
    }
}

struct Answering<B> {
    incoming: Option<Streaming<CallsRequest>>,
    stop: Watcher,
    begin: B,
    under_way: FuturesUnordered<BoxFuture<'static, Answer>>,
}

impl<B: Fn(Call) -> BoxFuture<'static, Answer> + Unpin> Stream for Answering<B> {
    type Item = Result<CallsResponse, Status>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        if this.stop.poll(cx) {
            this.incoming = None;
        }
        let mut answers = Vec::new();
        while let Some(incoming) = &mut this.incoming
            && this.under_way.len() + answers.len() < UNDER_WAY_MAX
        {
            match incoming.poll_next_unpin(cx) {
                Poll::Pending => break,
                Poll::Ready(Some(Ok(message))) => {
                    for call in message.calls {
                        let mut work = (this.begin)(call);
                        // Begun here and now: this is what keeps their order.
                        match work.as_mut().poll(cx) {
                            Poll::Ready(answer) => answers.push(answer),
                            Poll::Pending => this.under_way.push(work),
                        }
                    }
                }
                // The client has gone, or goes: what it is still owed is for it to take or leave.
                Poll::Ready(Some(Err(_)) | None) => this.incoming = None,
            }
        }
        let mut size = 0;
        while size < MESSAGE_BYTES
            && let Poll::Ready(Some(answer)) = this.under_way.poll_next_unpin(cx)
        {
            size += answer.encoded_len();
            answers.push(answer);
        }
        if !answers.is_empty() {
            return Poll::Ready(Some(Ok(CallsResponse { answers })));
        }
        if this.incoming.is_none() && this.under_way.is_empty() { Poll::Ready(None) } else { Poll::Pending }
    }
}

#[cfg(test)]
mod tests {
    use semel_proto::internal::v1::{
        CoordinatorCallRequest, CoordinatorCallResponse,
        group_coordinator_service_client::GroupCoordinatorServiceClient,
        group_coordinator_service_server::GroupCoordinatorServiceServer,
    };

    use super::*;
    use crate::transport::grpc::{
        ChannelConfig, channel,
        testing::{FakeGroupCoordinator, serve},
    };

    /// Notes which shards were asked, in the order in which the calls were begun, and answers odd ones before even ones.
    #[derive(Clone, Default)]
    struct Toy {
        begun: Arc<Mutex<Vec<i32>>>,
        odd_done: Arc<tokio::sync::Notify>,
        stop: CancellationToken,
    }

    impl Toy {
        async fn answer(self, call: CoordinatorCallRequest) -> Result<CoordinatorCallResponse, Status> {
            self.begun.lock().push(call.shard);
            match call.shard {
                -1 => panic!("as asked"),
                -2 => Err(Error::new(ErrorCode::NotCoordinator, "elsewhere").into_status()),
                -3 => std::future::pending().await,
                shard if shard % 2 == 0 => {
                    self.odd_done.notified().await;
                    Ok(CoordinatorCallResponse { body: call.body })
                }
                _ => Ok(CoordinatorCallResponse { body: call.body }),
            }
        }
    }

    type Stream = Calls<CoordinatorCallRequest, CoordinatorCallResponse>;

    fn connect(address: &str) -> Stream {
        let mut client =
            GroupCoordinatorServiceClient::new(channel(address, &ChannelConfig::default()).unwrap());
        Calls::new(move |calls| async move { client.calls(calls).await })
    }

    async fn start() -> (Toy, Stream) {
        let toy = Toy::default();
        let (served, stop) = (toy.clone(), toy.stop.clone());
        let answer = move |call| served.clone().answer(call);
        let service = GroupCoordinatorServiceServer::new(FakeGroupCoordinator { answer, stop });
        let address = serve(|server| server.add_service(service)).await;
        (toy, connect(&address))
    }

    fn of(shard: i32) -> CoordinatorCallRequest {
        CoordinatorCallRequest { shard, body: shard.to_string().into(), ..Default::default() }
    }

    #[tokio::test]
    async fn calls_are_begun_in_their_order_and_answered_as_they_are_ready() {
        let (toy, calls) = start().await;
        let all: Vec<_> = (0..1000).map(of).collect();
        // As the Kafka listener polls the requests of a connection: each time in their order.
        let mut answers: Vec<_> =
            all.iter().map(|request| Box::pin(futures::future::maybe_done(calls.call(request)))).collect();
        let answered = std::future::poll_fn(|cx| {
            let left =
                answers.iter_mut().filter_map(|answer| answer.as_mut().poll(cx).is_pending().then_some(()));
            if left.count() == 0 { Poll::Ready(()) } else { Poll::Pending }
        });
        let release = async {
            while toy.begun.lock().len() < all.len() {
                tokio::task::yield_now().await;
            }
            toy.odd_done.notify_waiters();
        };
        tokio::join!(answered, release);
        for (request, answer) in all.iter().zip(&mut answers) {
            assert_eq!(answer.as_mut().take_output().unwrap().unwrap().body, request.body);
        }
        assert_eq!(*toy.begun.lock(), (0..1000).collect::<Vec<_>>());
    }

    #[tokio::test]
    async fn a_call_that_fails_harms_no_other_and_the_end_of_the_stream_is_told() {
        let (toy, calls) = start().await;
        let code = |answer: Result<CoordinatorCallResponse, CallError>| match answer {
            Err(CallError::Refused(error)) => error.error_code(),
            other => panic!("{other:?}"),
        };
        assert_eq!(code(calls.call(&of(-1)).await), ErrorCode::UnknownServerError);
        assert_eq!(code(calls.call(&of(-2)).await), ErrorCode::NotCoordinator);
        // One that is under way when the server stops is waited for, and nothing new is begun.
        let (held, last) = (of(8), of(10));
        let held = calls.call(&held);
        let stop = async {
            while toy.begun.lock().last() != Some(&8) {
                tokio::task::yield_now().await;
            }
            toy.stop.cancel();
            let late = calls.call(&last).await;
            assert!(matches!(late, Err(CallError::Broken(_) | CallError::NotSent)), "{late:?}");
        };
        let release = async {
            while !toy.stop.is_cancelled() {
                tokio::task::yield_now().await;
            }
            toy.odd_done.notify_waiters();
        };
        let (held, (), ()) = tokio::join!(held, stop, release);
        assert_eq!(held.unwrap().body, "8");
        assert!(calls.is_over());
        assert_eq!(*toy.begun.lock(), [-1, -2, 8]);
        // Nobody is there: certainly nothing happened.
        assert_eq!(connect("127.0.0.1:1").call(&of(1)).await, Err(CallError::NotSent));
    }
}
