//! Giving up on a node that has stopped responding, as soon as the cluster has.
//!
//! A frozen host keeps its connections open. Silence alone does not end a call, since a long poll or a slow link looks the same.
//! Another broker must also say that the cluster goes on without that node.

use std::{
    collections::{BTreeMap, BTreeSet},
    future::poll_fn,
    pin::pin,
    sync::Arc,
    time::Duration,
};

use futures::future::BoxFuture;
use semel_model::BrokerId;
use semel_proto::v1::{self, CoordinatorType, ErrorCode};
use tokio::{
    sync::OnceCell,
    time::{Instant, sleep, timeout},
};
use tonic::{
    body::Body,
    codegen::{Service as _, StdError, http::Request},
};

use crate::{
    Cluster,
    error::{Failed, Fate},
};

/// How long a call waits before its node is probed.
const PATIENCE: Duration = Duration::from_secs(2);
/// For a probe, for the questions to another broker, and for how long their verdict holds.
const BRIEF: Duration = Duration::from_secs(1);
/// How long a silent node is not asked what any broker can answer. The controller has fenced it by then.
const AVOIDED: Duration = Duration::from_secs(10);
/// A broker that is given up leaves the ISRs of all topics, so a few tell.
const TOPICS_ASKED: usize = 2;

/// The nodes that calls have lately waited for, by address.
#[derive(Default)]
pub(crate) struct Suspects {
    by_address: BTreeMap<String, Suspect>,
    /// The kinds of coordinator that this client uses. The cluster may have no others.
    pub(crate) kinds: BTreeSet<CoordinatorType>,
}

struct Suspect {
    /// Whether the node is given up, and when that was found. All waiting calls share one inquiry.
    verdict: Arc<OnceCell<(bool, Instant)>>,
    asked_at: Instant,
    silent_at: Option<Instant>,
}

impl Suspects {
    pub(crate) fn is_silent(&self, address: &str) -> bool {
        self.by_address.get(address).and_then(|one| one.silent_at).is_some_and(|at| at.elapsed() < AVOIDED)
    }

    fn verdict(&mut self, address: &str) -> Arc<OnceCell<(bool, Instant)>> {
        self.by_address.retain(|_, one| one.asked_at.elapsed() < AVOIDED);
        let new = || Suspect { verdict: Arc::default(), asked_at: Instant::now(), silent_at: None };
        let suspect = self.by_address.entry(address.to_owned()).or_insert_with(new);
        if suspect.verdict.get().is_some_and(|(_, at)| at.elapsed() >= BRIEF) {
            *suspect = Suspect { silent_at: suspect.silent_at, ..new() };
        }
        Arc::clone(&suspect.verdict)
    }

    fn probed(&mut self, address: &str, is_silent: bool) {
        if let Some(suspect) = self.by_address.get_mut(address) {
            suspect.silent_at = is_silent.then(Instant::now);
        }
    }
}

impl Cluster {
    /// Waits for a response from `address`. Errors: the node is given up, and what it was sent may have taken effect.
    pub(crate) async fn unless_given_up<T>(
        &self,
        address: &str,
        response: impl Future<Output = T>,
    ) -> Result<T, Failed> {
        let mut response = pin!(response);
        if let Ok(response) = timeout(PATIENCE, &mut response).await {
            return Ok(response);
        }
        tokio::select! {
            biased;
            response = response => Ok(response),
            failed = self.given_up(address) => Err(failed),
        }
    }

    fn given_up<'a>(&'a self, address: &'a str) -> BoxFuture<'a, Failed> {
        Box::pin(async move {
            loop {
                let verdict = self.suspects(|all| all.verdict(address));
                let inquiry = || async { (self.is_given_up(address).await, Instant::now()) };
                if verdict.get_or_init(inquiry).await.0 {
                    let text = "it does not respond, and the cluster goes on without it";
                    let error = Box::new(v1::Error::new(ErrorCode::NetworkException, text));
                    return Failed { address: address.to_owned(), error, fate: Fate::Unknown };
                }
                sleep(if self.suspects(|all| all.is_silent(address)) { BRIEF } else { PATIENCE }).await;
            }
        })
    }

    async fn is_given_up(&self, address: &str) -> bool {
        let is_silent = timeout(BRIEF, self.probe(address)).await.is_err();
        self.suspects(|all| all.probed(address, is_silent));
        let other = self.any();
        if !is_silent || other == address {
            return false;
        }
        let said = timeout(BRIEF, self.is_spared(&other, address)).await;
        said.ok().and_then(Result::ok).unwrap_or_else(|| {
            self.look_elsewhere(&other);
            false
        })
    }

    /// The standard health check, which needs no login. Any response will do.
    async fn probe(&self, address: &str) -> Result<(), StdError> {
        let Ok(mut transport) = self.transport(address) else { return Ok(()) };
        let request = Request::post("/grpc.health.v1.Health/Check")
            .header("content-type", "application/grpc")
            .header("te", "trailers")
            // One empty message.
            .body(Body::new("\0".repeat(5)))?;
        poll_fn(|cx| transport.poll_ready(cx)).await?;
        transport.call(request).await?;
        Ok(())
    }

    /// Whether the broker at `other` says that the cluster does without the node at `address`.
    async fn is_spared(&self, other: &str, address: &str) -> Result<bool, Failed> {
        if !self.is_broker(address) {
            let kinds = self.suspects(|all| all.kinds.clone());
            for kind in kinds.iter().copied() {
                if self.coordinators_at(other, kind, "").await?.iter().any(|one| one == address) {
                    return Ok(false);
                }
            }
            return Ok(!kinds.is_empty());
        }
        let brokers = self.brokers_at(other).await?.brokers;
        let Some(broker) = brokers.iter().find(|one| one.grpc_address == address) else { return Ok(false) };
        if broker.fenced {
            return Ok(true);
        }
        let mut topics = self.topics_known();
        topics
            .sort_by_key(|topic| topic.partitions.iter().all(|one| one.leader != Some(BrokerId(broker.id))));
        let has_left =
            |one: &v1::Partition| one.replicas.contains(&broker.id) && !one.isr.contains(&broker.id);
        for topic in topics.iter().take(TOPICS_ASKED) {
            if self
                .topic_at(other, &topic.name)
                .await
                .is_ok_and(|topic| topic.partitions.iter().any(has_left))
            {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
