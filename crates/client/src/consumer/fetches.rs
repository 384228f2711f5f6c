//! Fetches: one stream to each broker, for all partitions that it leads.

use std::collections::{BTreeMap, BTreeSet};

use semel_client_core::consumer::{Reason, Refused, RequestId, Response, TopicPartition};
use semel_model::{Millis, Offset, TopicId};
use semel_proto::v1::{self, ErrorCode, fetch_many_response::Outcome, fetch_request::Encoding};
use tokio::{sync::mpsc, task::JoinSet};
use tokio_stream::wrappers::UnboundedReceiverStream;

use super::calls::{Calls, fetched, refused};
use crate::{
    cluster::Route,
    error::{Failed, Fate},
};

/// Answers on their way to the consumer. What they hold was allowed for when they were asked for.
const ANSWERS: usize = 64;

/// What comes from streams and look-ups.
#[derive(Debug)]
pub(super) enum News {
    /// Where a partition's leader is.
    Route(RequestId, Result<Route, Failed>),
    Answer(RequestId, Outcome),
    /// A stream has ended; all that it was asked is open again.
    Broken(u64, Failed),
}

/// A fetch that is under way.
#[derive(Debug)]
struct Fetch {
    partition: TopicPartition,
    request: v1::FetchManyRequest,
    /// Where it was sent, and what was known of the topic then.
    sent: Option<(u64, Route)>,
}

/// A stream to a broker.
#[derive(Debug)]
struct Link {
    number: u64,
    /// Not bounded here: the core has one request for each partition.
    to: mpsc::UnboundedSender<v1::FetchManyRequest>,
}

#[derive(Debug)]
pub(super) struct Fetches {
    calls: Calls,
    links: BTreeMap<String, Link>,
    last_link: u64,
    open: BTreeMap<RequestId, Fetch>,
    /// The version of a topic's view that proved wrong for a partition.
    stale: BTreeMap<TopicPartition, u64>,
    tasks: JoinSet<()>,
    news: (mpsc::Sender<News>, mpsc::Receiver<News>),
}

impl Fetches {
    pub(super) fn new(calls: Calls) -> Self {
        Self {
            calls,
            links: BTreeMap::new(),
            last_link: 0,
            open: BTreeMap::new(),
            stale: BTreeMap::new(),
            tasks: JoinSet::new(),
            news: mpsc::channel(ANSWERS),
        }
    }

    /// Sends a fetch to the partition's leader, once that is known.
    pub(super) fn begin(
        &mut self,
        id: RequestId,
        partition: TopicPartition,
        offset: Offset,
        log_id: Option<TopicId>,
        max_bytes: usize,
        wait: Millis,
    ) {
        let request = v1::FetchRequest {
            topic: partition.topic.to_string(),
            partition: partition.partition.get(),
            offset: offset.get(),
            log_id: log_id.map(|id| id.to_string()).unwrap_or_default(),
            isolation: self.calls.isolation.to_proto().into(),
            encoding: Encoding::Batches.into(),
            max_bytes: i32::try_from(max_bytes).unwrap_or(i32::MAX),
            ..Default::default()
        };
        let wait_ms = i32::try_from(wait.get()).unwrap_or(i32::MAX);
        let request = v1::FetchManyRequest { number: id.0, request: Some(request), wait_ms };
        let stale = self.stale.get(&partition).copied().unwrap_or(0);
        let known = self.calls.cluster.route_known(&partition.topic, partition.partition, stale);
        self.open.insert(id, Fetch { partition: partition.clone(), request, sent: None });
        match known {
            Some(route) => self.send(id, route),
            None => {
                let (cluster, to) = (self.calls.cluster.clone(), self.news.0.clone());
                self.tasks.spawn(async move {
                    let route = cluster.route(&partition.topic, partition.partition, stale).await;
                    // Whoever is gone needs no route.
                    let _ = to.send(News::Route(id, route)).await;
                });
            }
        }
    }

    pub(super) fn cancel(&mut self, id: RequestId) {
        if let Some(Fetch { sent: Some((number, route)), .. }) = self.open.remove(&id)
            && let Some(link) = self.links.get(&route.address).filter(|link| link.number == number)
        {
            // A stream that has just broken has nothing to take back.
            let _ = link.to.send(v1::FetchManyRequest { number: id.0, request: None, wait_ms: 0 });
        }
    }

    /// Waits for what comes next; the core's answers, if it is any.
    pub(super) async fn next(&mut self) -> Vec<(RequestId, Result<Response, Refused>)> {
        // Ended ones make room; there is always a sender, so this waits for news.
        while self.tasks.try_join_next().is_some() {}
        let Some(news) = self.news.1.recv().await else { return Vec::new() };
        let mut answers = Vec::new();
        self.take(news, &mut answers);
        // What has come meanwhile goes with it.
        while let Ok(news) = self.news.1.try_recv() {
            self.take(news, &mut answers);
        }
        answers
    }

    fn take(&mut self, news: News, answers: &mut Vec<(RequestId, Result<Response, Refused>)>) {
        match news {
            News::Route(id, Ok(route)) => self.send(id, route),
            News::Route(id, Err(failed)) => {
                if self.open.remove(&id).is_some() {
                    answers.push((id, Err(refused(&failed))));
                }
            }
            News::Answer(id, outcome) => {
                let Some(fetch) = self.open.remove(&id) else { return };
                let answer = match outcome {
                    Outcome::Response(answer) => Ok(Response::Fetched(fetched(answer, self.calls.isolation))),
                    Outcome::Error(error) => {
                        let route = fetch.sent.map(|(_, route)| route);
                        let address = route.as_ref().map(|route| &*route.address).unwrap_or_default();
                        let refused = refused(&Failed::answered(address, error));
                        if !matches!(refused.reason, Reason::OutOfRange | Reason::Restored | Reason::Final) {
                            self.stale.insert(fetch.partition, route.map_or(0, |route| route.version));
                        }
                        Err(refused)
                    }
                };
                answers.push((id, answer));
            }
            News::Broken(number, failed) => {
                self.links.retain(|_, link| link.number != number);
                let is_its = |fetch: &Fetch| fetch.sent.as_ref().is_some_and(|(link, _)| *link == number);
                let lost: BTreeSet<RequestId> =
                    self.open.iter().filter(|(_, fetch)| is_its(fetch)).map(|(id, _)| *id).collect();
                for id in lost {
                    if let Some(Fetch { partition, sent: Some((_, route)), .. }) = self.open.remove(&id) {
                        self.stale.insert(partition, route.version);
                        answers.push((id, Err(refused(&failed))));
                    }
                }
            }
        }
    }

    fn send(&mut self, id: RequestId, route: Route) {
        let Some(fetch) = self.open.get_mut(&id) else { return };
        let link = match self.links.get(&route.address) {
            Some(link) if !link.to.is_closed() => link,
            _ => {
                self.last_link += 1;
                let (to, requests) = mpsc::unbounded_channel();
                let link = Link { number: self.last_link, to };
                let stream = read(
                    self.calls.clone(),
                    route.address.clone(),
                    link.number,
                    requests,
                    self.news.0.clone(),
                );
                self.tasks.spawn(stream);
                self.links.entry(route.address.clone()).insert_entry(link).into_mut()
            }
        };
        // One that breaks now says so, and then this is sent again.
        let _ = link.to.send(fetch.request.clone());
        fetch.sent = Some((link.number, route));
    }
}

/// Carries one stream's answers until it breaks or nobody listens.
async fn read(
    calls: Calls,
    address: String,
    number: u64,
    requests: mpsc::UnboundedReceiver<v1::FetchManyRequest>,
    to: mpsc::Sender<News>,
) {
    let failed = match open(&calls, &address, requests).await {
        Err(failed) => failed,
        Ok(mut answers) => loop {
            let answer = match calls.cluster.unless_given_up(&address, answers.message()).await {
                Ok(answer) => answer,
                Err(failed) => break failed,
            };
            match answer {
                Ok(Some(v1::FetchManyResponse { number, outcome: Some(outcome) })) => {
                    if to.send(News::Answer(RequestId(number), outcome)).await.is_err() {
                        return;
                    }
                }
                Ok(Some(_)) => {}
                Ok(None) => {
                    let error = v1::Error::new(ErrorCode::NetworkException, "the broker ended the stream");
                    break Failed { address, error: Box::new(error), fate: Fate::Unknown };
                }
                Err(status) => break Failed::status(&address, &status),
            }
        },
    };
    let _ = to.send(News::Broken(number, failed)).await;
}

async fn open(
    calls: &Calls,
    address: &str,
    requests: mpsc::UnboundedReceiver<v1::FetchManyRequest>,
) -> Result<tonic::Streaming<v1::FetchManyResponse>, Failed> {
    let mut client = calls.cluster.log_client(address)?;
    calls.cluster.settle(address, client.fetch_many(UnboundedReceiverStream::new(requests))).await
}
