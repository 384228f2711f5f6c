//! One request of a known caller: read the topic, decide, and store the decision.

use std::{sync::Arc, time::Duration};

use semel_env::{Clock as _, RealClock};
use semel_node::access::Authorizer;
use semel_runtime::{
    audit,
    budget::{Budget, buffer_bytes},
};
use semel_schema::subjects::{Context, Decision, Request, Response, decide};
use tokio::{
    sync::Semaphore,
    time::{Instant, timeout},
};

use crate::{
    logins::Caller,
    rights::CallerRights,
    store::{AppendOutcome, Contention, Snapshot, Store},
    workers,
};

/// How long a request waits for the topic's end if it can also do without.
const REFRESH_TIMEOUT: Duration = Duration::from_millis(500);
/// One principal's requests that are being decided or stored. Each may hold a large response or batch.
const CONCURRENT_MAX: usize = 8;

pub(crate) struct Service {
    pub(crate) store: Store,
    authorizer: Authorizer,
    pub(crate) response_bytes: Budget,
    decisions: Budget,
    changes: Budget,
    /// An instance's own changes would only conflict with each other, so they go one at a time.
    writer: Semaphore,
    clock: RealClock,
}

/// A request with its sender.
pub(crate) struct Call {
    pub(crate) caller: Caller,
    pub(crate) request: Request,
    /// The method and the URL, for the audit log.
    pub(crate) summary: String,
}

impl Service {
    pub(crate) fn new(store: Store, authorizer: Authorizer) -> Self {
        Self {
            store,
            authorizer,
            response_bytes: Budget::new("registry_response_bytes", buffer_bytes()),
            decisions: Budget::new("registry_requests", CONCURRENT_MAX),
            changes: Budget::new("registry_changes", CONCURRENT_MAX),
            writer: Semaphore::new(1),
            clock: RealClock::new(),
        }
    }

    pub(crate) async fn serve(&self, call: &Arc<Call>) -> Result<Response, Response> {
        if call.request.is_by_id() {
            let current = self.refresh().await;
            if let Some(snapshot) = current.clone().or_else(|| self.store.cached()) {
                let response = self.decide(call, &snapshot).await?.response;
                if current.is_some() || response.status == 200 {
                    return Ok(response);
                }
            }
        }
        let snapshot = self.store.current().await?;
        let decision = self.decide(call, &snapshot).await?;
        if decision.records.is_empty() {
            return Ok(decision.response);
        }
        self.change(call, snapshot, decision).await
    }

    async fn change(
        &self,
        call: &Arc<Call>,
        decided_on: Arc<Snapshot>,
        decision: Decision,
    ) -> Result<Response, Response> {
        let share = self.changes.of(call.caller.principal());
        // Behind a full queue it would only hold memory and become outdated.
        let mut first = (!share.is_exhausted()).then_some(decision);
        let _queued = share.acquire(1).await;
        let _writing = self.writer.acquire().await;
        let mut contention = Contention::default();
        loop {
            let (snapshot, started) = (self.store.next_attempt(&contention).await?, Instant::now());
            let Decision { records, response } = match first.take().filter(|_| snapshot.is_same(&decided_on))
            {
                Some(decision) => decision,
                None => self.decide_now(call, &snapshot).await?,
            };
            if records.is_empty() {
                return Ok(response);
            }
            if self.store.append(&snapshot, records).await? == AppendOutcome::Stored {
                let result = &response.body[..response.body.floor_char_boundary(100)];
                let action = format!("registry_{}", call.request.name());
                audit::change(
                    &call.caller,
                    &action,
                    format_args!("{}: {}", call.summary, semel_model::input::escaped(result)),
                );
                // The next change builds on this one, and the new id must be served if the cluster fails now.
                self.refresh().await;
                return Ok(response);
            }
            contention.lost_after(started.elapsed());
        }
    }

    /// The current snapshot, if the cluster responds promptly.
    async fn refresh(&self) -> Option<Arc<Snapshot>> {
        if self.store.is_failing() {
            return None;
        }
        timeout(REFRESH_TIMEOUT, self.store.current()).await.ok()?.ok()
    }

    /// Waits while the caller has too many unread responses.
    async fn decide(&self, call: &Arc<Call>, snapshot: &Arc<Snapshot>) -> Result<Decision, Response> {
        let _deciding = self.decisions.of(call.caller.principal()).acquire(1).await;
        self.response_bytes.of(call.caller.principal()).acquire(0).await;
        self.decide_now(call, snapshot).await
    }

    async fn decide_now(&self, call: &Arc<Call>, snapshot: &Arc<Snapshot>) -> Result<Decision, Response> {
        let (image, now_ms) = (self.store.cluster.image(), self.clock.now().get());
        let is_listing =
            !call.request.writes() && call.request.subject().is_none() && !call.request.is_by_id();
        let rights = CallerRights::new(&self.authorizer, &image, &call.caller, is_listing);
        let (call, snapshot) = (call.clone(), snapshot.clone());
        workers::run(&call.caller.principal(), move || {
            let context =
                Context { rights: &rights, now_ms, cluster_id: image.cluster_id().unwrap_or_default() };
            let decision = decide(&snapshot.state, &call.request, &context);
            decision.response.denied.iter().for_each(|denial| rights.report(denial));
            decision
        })
        .await
    }
}
