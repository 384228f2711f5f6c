//! One stream's fetches, over one FetchMany call for each leader.
//!
//! Responses are always read, so that no caller can stall the connection that all of them share.

use std::{collections::BTreeMap, sync::Arc};

use futures::{StreamExt as _, TryFutureExt as _, TryStreamExt as _, stream::BoxStream};
use opentelemetry::context::FutureExt as _;
use parking_lot::Mutex;
use semel_proto::v1::{
    self, Error, ErrorCode, fetch_many_response::Outcome, log_service_client::LogServiceClient,
};
use semel_runtime::telemetry::trace_context;
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tokio_util::task::AbortOnDropHandle;
use tonic::Status;

use crate::{call::Call, error::of_status, node::Traffic};

/// The largest response. A leader sends more than 2 MiB only for a single record.
const RESPONSE_BYTES_MAX: usize = 128 << 20;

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
    fetches: BTreeMap<u64, oneshot::Sender<Option<Outcome>>>,
    /// Why the call has ended.
    error: Option<Error>,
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
        let (link, (sender, outcome)) = (self.link(address)?, oneshot::channel());
        let pending = link.send(request, wait_ms, sender)?;
        match outcome.await {
            Ok(Some(Outcome::Response(response))) => Ok(response),
            Ok(Some(Outcome::Error(error))) => Err(error),
            Ok(None) | Err(_) => {
                let error = pending.link.waiting.lock().error.clone();
                Err(error.unwrap_or_else(|| Error::new(ErrorCode::NetworkException, "the response is empty")))
            }
        }
    }

    fn link(&self, address: Arc<str>) -> Result<Arc<Link>, Error> {
        let mut links = self.links.lock();
        links.retain(|_, link| link.waiting.lock().error.is_none());
        if let Some(link) = links.get(&address) {
            return Ok(link.clone());
        }
        let link = Arc::new(Link::open(&self.call, address.clone())?);
        links.insert(address, link.clone());
        Ok(link)
    }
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
        let mut responses = fetch_many(call, address, UnboundedReceiverStream::new(outgoing))?;
        let waiting = Arc::<Mutex<Waiting>>::default();
        let shared = waiting.clone();
        let receiving = async move {
            let receive = async {
                while let Some(v1::FetchManyResponse { number, outcome }) = responses.try_next().await? {
                    if let Some(fetch) = shared.lock().fetches.remove(&number) {
                        // A fetch that was dropped just now needs no response.
                        let _ = fetch.send(outcome);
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
        outcome: oneshot::Sender<Option<Outcome>>,
    ) -> Result<Pending<'_>, Error> {
        let mut waiting = self.waiting.lock();
        if let Some(error) = &waiting.error {
            return Err(error.clone());
        }
        waiting.last_number += 1;
        let number = waiting.last_number;
        waiting.fetches.insert(number, outcome);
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
