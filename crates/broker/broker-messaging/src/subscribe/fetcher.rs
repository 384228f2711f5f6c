//! One stream's fetches, over one FetchMany call for each leader.
//!
//! Responses are always read, so that no caller can stall the connection that all of them share.

use std::{
    collections::BTreeMap,
    sync::{Arc, LazyLock},
};

use bytes::Bytes;
use futures::{StreamExt as _, TryFutureExt as _, TryStreamExt as _, stream::BoxStream};
use opentelemetry::context::FutureExt as _;
use parking_lot::Mutex;
use prost::Message as _;
use semel_proto::v1::{
    self, Error, ErrorCode, fetch_many_response::Outcome, log_service_client::LogServiceClient,
};
use semel_runtime::{
    budget::{Budget, Permit, Share, memory},
    telemetry::trace_context,
};
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tokio_util::task::AbortOnDropHandle;
use tonic::Status;

use crate::{call::Call, error::of_status, node::Traffic, shares::principal};

/// The most that a leader decodes for one response, unless a single record has more.
pub(crate) const PAGE_BYTES: usize = 2 << 20;
/// The largest response.
const RESPONSE_BYTES_MAX: usize = 128 << 20;

/// Such records, from their arrival until they have been sent on. Callers reserve only a page for them.
static LARGE_RECORDS: LazyLock<Budget> =
    LazyLock::new(|| Budget::of_memory(memory::LARGE_RECORDS, 512 << 20));

/// Whether a read of the caller's user waits for the memory of a large record.
pub(super) fn are_large_records_awaited(call: &Call) -> bool {
    LARGE_RECORDS.of(principal(&call.context)).has_waiters()
}

pub(crate) struct Fetcher {
    call: Call,
    /// By the leader's address.
    links: Mutex<BTreeMap<Arc<str>, Arc<Link>>>,
}

/// One FetchMany call.
struct Link {
    /// A partition has one request at a time, and one more to withdraw it.
    requests: mpsc::UnboundedSender<v1::FetchManyRequest>,
    waiting: Arc<Mutex<Waiting>>,
    _receiving: AbortOnDropHandle<()>,
}

#[derive(Default)]
struct Waiting {
    last_number: u64,
    fetches: BTreeMap<u64, (oneshot::Sender<Arrival>, Option<Permit>)>,
    /// Its buffer has grown to the size of a large response, so later fetches use another call.
    is_worn: bool,
    /// Why the call has ended.
    error: Option<Error>,
}

enum Arrival {
    Outcome(Option<Outcome>),
    /// A large record of so many bytes, which was dropped.
    NoRoom(usize),
}

/// Bytes that hold their part of a budget.
struct Held(Bytes, #[expect(dead_code, reason = "it is only dropped")] Permit);

impl AsRef<[u8]> for Held {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

/// A request that the leader is told to forget unless it was answered.
struct Pending<'a> {
    link: &'a Link,
    number: u64,
}

impl Fetcher {
    pub(crate) fn new(call: Call) -> Self {
        Self { call, links: Mutex::default() }
    }

    /// One attempt. Without records the leader responds after `wait_ms`.
    pub(crate) async fn fetch(
        &self,
        address: Arc<str>,
        request: v1::FetchRequest,
        wait_ms: i32,
    ) -> Result<v1::FetchResponse, Error> {
        let mut reserved = None;
        loop {
            let (link, (sender, arrival)) = (self.link(address.clone())?, oneshot::channel());
            // Nothing is held while it waits for records.
            let wait_ms = if reserved.is_some() { 1 } else { wait_ms };
            let pending = link.send(request.clone(), wait_ms, (sender, reserved.take()))?;
            let bytes = match arrival.await {
                Ok(Arrival::Outcome(Some(Outcome::Response(response)))) => return Ok(response),
                Ok(Arrival::Outcome(Some(Outcome::Error(error)))) => return Err(error),
                Ok(Arrival::NoRoom(bytes)) => bytes,
                Ok(Arrival::Outcome(None)) | Err(_) => {
                    let error = pending.link.waiting.lock().error.clone();
                    return Err(error.unwrap_or_else(|| {
                        Error::new(ErrorCode::NetworkException, "the response is empty")
                    }));
                }
            };
            drop(pending);
            drop(link);
            reserved = Some(LARGE_RECORDS.of(principal(&self.call.context)).acquire(bytes).await);
        }
    }

    fn link(&self, address: Arc<str>) -> Result<Arc<Link>, Error> {
        let mut links = self.links.lock();
        links.retain(|_, link| link.waiting.lock().is_usable());
        if let Some(link) = links.get(&address) {
            return Ok(link.clone());
        }
        let link = Arc::new(Link::open(&self.call, address.clone())?);
        links.insert(address, link.clone());
        Ok(link)
    }
}

impl Waiting {
    const fn is_usable(&self) -> bool {
        self.error.is_none() && !self.is_worn
    }
}

/// The one record of a response that is larger than a page, and what it takes.
fn large_record(outcome: &mut Option<Outcome>) -> Option<(&mut v1::Record, usize)> {
    let Some(Outcome::Response(v1::FetchResponse { records: Some(v1::Records { records }), .. })) = outcome
    else {
        return None;
    };
    let [record] = &mut records[..] else { return None };
    let bytes = record.encoded_len() + record.headers.len() * size_of::<v1::Header>();
    (bytes > PAGE_BYTES).then_some((record, bytes))
}

/// Lets a large record pass only with its memory.
fn admit(mut outcome: Option<Outcome>, reserved: Option<Permit>, share: &Share) -> Arrival {
    if let Some((record, bytes)) = large_record(&mut outcome) {
        let Some(mut permit) = reserved.or_else(|| share.try_acquire(bytes)) else {
            return Arrival::NoRoom(bytes);
        };
        permit.resize(bytes);
        let headers = record.headers.iter_mut().filter_map(|header| header.value.as_mut());
        if let Some(field) = record.value.iter_mut().chain(&mut record.key).chain(headers).next() {
            *field = Bytes::from_owner(Held(std::mem::take(field), permit));
        }
    }
    Arrival::Outcome(outcome)
}

/// Calls a leader, which may be this broker.
fn fetch_many(
    call: &Call,
    address: Arc<str>,
    requests: UnboundedReceiverStream<v1::FetchManyRequest>,
) -> Result<BoxStream<'static, Result<v1::FetchManyResponse, Status>>, Error> {
    if let Some(log) = call.node.local_log(&address) {
        return Ok(log.fetch_many(
            call.context.clone(),
            call.response_share.clone(),
            requests.map(Ok).boxed(),
        ));
    }
    let (channel, request) =
        (call.node.channel(&call.context, address, Traffic::Other)?, call.request(requests));
    let mut leader = LogServiceClient::new(channel).max_decoding_message_size(RESPONSE_BYTES_MAX);
    let responses = async move { leader.fetch_many(request).await.map(tonic::Response::into_inner) };
    Ok(responses.try_flatten_stream().boxed())
}

impl Link {
    fn open(call: &Call, address: Arc<str>) -> Result<Self, Error> {
        let (requests, outgoing) = mpsc::unbounded_channel();
        let (share, is_remote) =
            (LARGE_RECORDS.of(principal(&call.context)), call.node.local_log(&address).is_none());
        let mut responses = fetch_many(call, address, UnboundedReceiverStream::new(outgoing))?;
        let waiting = Arc::<Mutex<Waiting>>::default();
        let shared = waiting.clone();
        let receiving = async move {
            let receive = async {
                while let Some(v1::FetchManyResponse { number, mut outcome }) = responses.try_next().await? {
                    let mut waiting = shared.lock();
                    waiting.is_worn |= is_remote && large_record(&mut outcome).is_some();
                    if let Some((fetch, reserved)) = waiting.fetches.remove(&number) {
                        // A fetch that was dropped just now needs no response.
                        let _ = fetch.send(admit(outcome, reserved, &share));
                    }
                }
                Ok(())
            };
            let status =
                receive.await.err().unwrap_or_else(|| Status::unavailable("the leader ended the fetch"));
            let mut waiting = shared.lock();
            waiting.error = Some(of_status(&status));
            waiting.fetches.clear();
        };
        let task = tokio::spawn(receiving.with_context(trace_context::current()));
        Ok(Self { requests, waiting, _receiving: AbortOnDropHandle::new(task) })
    }

    fn send(
        &self,
        request: v1::FetchRequest,
        wait_ms: i32,
        fetch: (oneshot::Sender<Arrival>, Option<Permit>),
    ) -> Result<Pending<'_>, Error> {
        let mut waiting = self.waiting.lock();
        if let Some(error) = &waiting.error {
            return Err(error.clone());
        }
        waiting.last_number += 1;
        let number = waiting.last_number;
        waiting.fetches.insert(number, fetch);
        // If the call is ending, its task fails this fetch with the others.
        let _ = self.requests.send(v1::FetchManyRequest { number, request: Some(request), wait_ms });
        Ok(Pending { link: self, number })
    }
}

impl Drop for Pending<'_> {
    fn drop(&mut self) {
        if self.link.waiting.lock().fetches.remove(&self.number).is_some() {
            let _ = self.link.requests.send(v1::FetchManyRequest {
                number: self.number,
                request: None,
                wait_ms: 0,
            });
        }
    }
}
